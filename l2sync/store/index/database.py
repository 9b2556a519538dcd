"""The SQLite file of an index: its tables, transactions, and a table of named values."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from itertools import chain
from pathlib import Path
from typing import Any, Literal

from .database_format import DatabaseFormat

FIRST_RELEASE = "first_release"
"""The key in the table ``meta`` that is set if the index was made in format 1, by release 0.1.0."""
_TO_1 = """
CREATE TABLE IF NOT EXISTS meta(key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS entry(id INTEGER PRIMARY KEY, path BLOB NOT NULL UNIQUE, kind INTEGER NOT NULL,
    packed BLOB NOT NULL, signature BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS chunk(hash INTEGER NOT NULL, entry INTEGER NOT NULL, offset INTEGER NOT NULL,
    PRIMARY KEY(hash, entry, offset)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS link(label BLOB NOT NULL, entry INTEGER NOT NULL, PRIMARY KEY(label, entry)) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS inode ON entry(substr(signature, 1, 8)) WHERE kind NOT IN (0, 2);
CREATE TABLE IF NOT EXISTS journal(batch TEXT NOT NULL, packed BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS leftover(batch TEXT NOT NULL, packed BLOB NOT NULL);
"""
# Format 1 stored no ignore patterns: `IgnoreFile` takes those of the file that was obeyed then.
_TO_2 = f"""
INSERT OR IGNORE INTO meta SELECT '{FIRST_RELEASE}', '1' FROM meta
    WHERE key='replica' AND NOT EXISTS (SELECT 1 FROM sqlite_master WHERE name='blind');
CREATE TABLE IF NOT EXISTS outbox(number INTEGER PRIMARY KEY, at_ms INTEGER NOT NULL, paths BLOB);
CREATE TABLE IF NOT EXISTS blind(path BLOB PRIMARY KEY) WITHOUT ROWID;
"""
INDEX_FORMAT = DatabaseFormat(
    "the index", (_TO_1, _TO_2), ("meta", "entry", "chunk", "link", "journal", "leftover", "outbox", "blind")
)
"""It also covers the packed entries and the values in ``meta``."""
_ROWS_OF_REST = 8
_ROWS_A_STEP = 64
_MAX_KEYS = 128


class Database:
    """An SQLite file in WAL mode, used by one thread at a time. Methods raise sqlite3.Error; opening, LaterFormat."""

    def __init__(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        self.path = path
        self._meta: dict[str, str] | None = None
        """The values of the table ``meta``; None before they are read. Nobody else writes to the file."""
        self._db = self._connect()

    def _connect(self) -> sqlite3.Connection:
        db = INDEX_FORMAT.connect(self.path)
        try:
            db.execute("PRAGMA temp_store=MEMORY")
            db.execute("PRAGMA cache_size=-8192")
        except BaseException:
            db.close()
            raise
        return db

    def reconnect(self) -> None:
        """Open the file again: a connection keeps some errors (locks, mapped memory) after their cause is gone."""
        self._db.close()
        self._meta = None
        self._db = self._connect()

    def close(self) -> None:
        """Close the file."""
        self._db.close()

    def execute(self, query: str, values: tuple[object, ...] = ()) -> sqlite3.Cursor:
        """Run one statement."""
        return self._db.execute(query, values)

    def lookup(self, query: str, keys: Iterable[object]) -> list[Any]:
        """The rows of a query in which ``wanted(key)`` is a table of these keys. It runs for some of them at a time."""
        keys, found = list(keys), []
        for at in range(0, len(keys), _MAX_KEYS):
            some = keys[at : at + _MAX_KEYS]
            count = 1 << (len(some) - 1).bit_length()  # so that there are few prepared statements
            found += self._db.execute(_with_keys(query, count), some + [None] * (count - len(some))).fetchall()
        return found

    # --- named values -----------------------------------------------------------------------------

    def meta(self, key: str) -> str | None:
        """The value of a key in the table ``meta``; None if it isn't set."""
        if self._meta is None:
            self._meta = dict(self._db.execute("SELECT key, value FROM meta"))
        return self._meta.get(key)

    def read_again(self) -> None:
        """Forget the values that were read from ``meta``.

        The next access reads the file, and so finds out whether it can be read.
        """
        self._meta = None

    def set_meta(self, key: str, value: str) -> None:
        """Store a value in the table ``meta``."""
        self._db.execute("INSERT OR REPLACE INTO meta VALUES(?, ?)", (key, value))
        if self._meta is not None:
            self._meta[key] = value

    # --- writing ----------------------------------------------------------------------------------

    def insert(self, into: str, rows: Sequence[tuple[object, ...]], then: str = "") -> None:
        """Insert many rows with each statement. ``then``: what follows the values.

        Each statement releases the interpreter lock, which has to be got back (decision 43).
        """
        at = 0
        for count in (_ROWS_A_STEP, _ROWS_OF_REST):
            while len(rows) - at >= count:
                some = rows[at : (at := at + count)]
                self._db.execute(_inserting(into, len(some[0]), count, then), [*chain.from_iterable(some)])
        if rows[at:]:
            self._db.executemany(_inserting(into, len(rows[0]), 1, then), rows[at:])

    @contextmanager
    def transaction(self, mode: Literal["IMMEDIATE", "DEFERRED"] = "IMMEDIATE") -> Iterator[None]:
        """Run the body as one transaction. On some errors, such as a full disk, SQLite itself rolls back."""
        self._db.execute(f"BEGIN {mode}")
        try:
            yield
            self._db.execute("COMMIT")
        except BaseException:
            self._meta = None
            if self._db.in_transaction:
                self._db.execute("ROLLBACK")
            raise

    def lazily(self, statement: str, rows: list[tuple[object, ...]]) -> None:
        """Run a statement for each row, without waiting for the disk: a power failure may undo it."""
        if not rows:
            return
        self._db.execute("PRAGMA synchronous=NORMAL")
        try:
            if len(rows) == 1:  # a statement by itself is a transaction
                self._db.execute(statement, rows[0])
                return
            with self.transaction():
                self._db.executemany(statement, rows)
        finally:
            self._db.execute("PRAGMA synchronous=FULL")


@cache
def _with_keys(query: str, count: int) -> str:
    return f"WITH wanted(key) AS (VALUES {', '.join(['(?)'] * count)}) {query}"


@cache
def _inserting(into: str, columns: int, rows: int, then: str) -> str:
    return f"{into} VALUES " + ", ".join(["(" + ", ".join("?" * columns) + ")"] * rows) + then
