"""Versioned SQLite files. The version is `PRAGMA user_version`, which releases without versions leave at 0."""

from __future__ import annotations

import contextlib
import os
import sqlite3
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from l2sync.base.formats import LaterFormat

MAX_VERSION = 255
"""Any other number in the file's header is damage, not a later format."""


@dataclass(frozen=True, slots=True)
class DatabaseFormat:
    """The format of an SQLite file, including that of the values in it. ``what``: its name in messages.

    ``migrations[n]`` is the SQL that turns version n into the next. A new file runs them all. So does a file of a
    release without versions: the migrations up to that release must skip what is there already.
    ``tables``: those of the current version.
    """

    what: str
    migrations: tuple[str, ...]
    tables: tuple[str, ...]

    @property
    def version(self) -> int:
        """The version that this release writes."""
        return len(self.migrations)

    def connect(self, path: Path) -> sqlite3.Connection:
        """Open the file in WAL mode with durable commits, and migrate it in one transaction. A missing one is made.

        Raises LaterFormat, sqlite3.Error.
        """
        db = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        try:
            found = self._version_of(db)
            db.execute("PRAGMA journal_mode=WAL")
            db.execute("PRAGMA synchronous=FULL")
            if found < self.version:
                steps = "".join(self.migrations[found:])
                db.executescript(f"BEGIN IMMEDIATE; {steps} PRAGMA user_version={self.version}; COMMIT;")
            present = {name for (name,) in db.execute("SELECT name FROM sqlite_master WHERE type='table'")}
            if missing := [table for table in self.tables if table not in present]:
                raise sqlite3.DatabaseError(f"no such table: {missing[0]}")
        except BaseException:
            db.close()
            raise
        return db

    def check_version(self, path: Path) -> None:
        """Raise LaterFormat if a later release wrote the file. Writes nothing. Other errors are left to `connect`."""
        with contextlib.suppress(sqlite3.Error, ValueError, MemoryError), read_only(path) as db:
            self._version_of(db)

    def _version_of(self, db: sqlite3.Connection) -> int:
        found: int = db.execute("PRAGMA user_version").fetchone()[0]
        if not 0 <= found <= MAX_VERSION:
            raise sqlite3.DatabaseError(f"there is no format {found}")
        if found > self.version:
            raise LaterFormat(self.what, found, self.version)
        return found


@contextlib.contextmanager
def read_only(path: Path) -> Iterator[sqlite3.Connection]:
    """Open an SQLite file without changing it or its write-ahead log. It may be in use. Raises sqlite3.Error."""
    # Without a log, nobody has the file open. A plain read-only connection would create one, and leave it behind.
    how = "mode=ro" if os.path.exists(f"{path}-wal") else "mode=ro&immutable=1"
    with contextlib.closing(sqlite3.connect(f"{path.absolute().as_uri()}?{how}", uri=True)) as db:
        yield db
