"""The durable log of a quorum's member, in a SQLite file of its own.

A member that forgets a vote may vote twice. So the store recognises a log that is damaged, missing or older than it
was, and raises `LogLost`. The host is then another member, without a vote until the quorum has added it again.
"""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterable
from hashlib import blake2b
from pathlib import Path

import msgspec
import structlog

from l2sync.consensus import Ballot, DurableState, Persist, Snapshot
from l2sync.consensus.messages import Entry
from l2sync.store import DatabaseFormat, file_identity, is_damage, put_aside

from .saved_states import save_state

NAME = "quorum.db"
COUNT_NAME = "quorum.count"
_LOG_SIZE = 1000 * (4096 + 24) + 32
"""SQLite begins its write-ahead log anew after 1000 pages. Each has a header, and so has the log (bytes)."""

_SCHEMA = """
CREATE TABLE IF NOT EXISTS state (name TEXT PRIMARY KEY, body BLOB NOT NULL, checksum BLOB NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS entries (sequence INTEGER PRIMARY KEY, body BLOB NOT NULL, checksum BLOB NOT NULL);
"""
# To compare a key of a WITHOUT ROWID table, SQLite reads the whole row, so each write of the ballot read the snapshot.
# The columns stay the same: releases without format versions still read and write the table.
_STATE_WITH_ROWID = """
ALTER TABLE state RENAME TO old_state;
CREATE TABLE state (name TEXT PRIMARY KEY NOT NULL, body BLOB NOT NULL, checksum BLOB NOT NULL);
INSERT INTO state SELECT * FROM old_state;
DROP TABLE old_state;
"""
FORMAT = DatabaseFormat("the log of the quorum", (_SCHEMA, _STATE_WITH_ROWID), ("state", "entries"))
"""It also covers the values in the tables, and the file `COUNT_NAME`."""
_pack = msgspec.msgpack.Encoder().encode
_ballot = msgspec.msgpack.Decoder(Ballot).decode
_snapshot = msgspec.msgpack.Decoder(Snapshot).decode
_entry = msgspec.msgpack.Decoder(Entry).decode
_origin = msgspec.msgpack.Decoder(tuple[int, int, int]).decode


class LogLost(Exception):
    """The log can't be trusted. The text is the reason."""


class LogStore:
    """Reads and writes the log. All methods but `exists` block. Only one may run at a time.

    The file notes its own inode and birth time, and the number of its durable writes. A copy of the file has another
    inode, or at least another birth time. The number
    is also noted in a second file, after each write. So a log that was replaced in place by an older copy shows fewer
    writes than that file.
    """

    def __init__(self, state_dir: Path) -> None:
        self.path = state_dir / NAME
        self._count_path = state_dir / COUNT_NAME
        self._db: sqlite3.Connection | None = None
        self._count_file = -1
        self._writes = 0
        self._identity = 0, 0
        """Inode and birth time of the open log."""
        self._saved: DurableState | None = None
        """What the current write discards, once it is saved. Retries must not push older copies out."""

    def exists(self) -> bool:
        """Whether this host has, or had, a log."""
        return self.path.exists() or self._count_path.exists()

    def load(self) -> DurableState | None:
        """Open the log, and read it. Returns None if this host was never asked to be a member of a quorum.

        Raises LogLost after the log was moved aside, OSError or sqlite3.Error if it can't be read now, and LaterFormat.
        """
        if not self.path.exists():
            if not self._count_path.exists():
                return None
            self._count_path.unlink()
            raise LogLost(f"{self.path} is missing")
        try:
            return self._load()
        except Exception as error:
            self.close()
            if not is_damage(error) and not isinstance(error, msgspec.MsgspecError):
                raise
            raise LogLost(f"{error}; the log was moved to {self.set_aside()}") from error

    def load_as(self, address: str) -> DurableState | None:
        """Read the log of the member with this address. Raises as `load` does, and LogLost if it is another one's."""
        kept = self.load()
        if kept is None or kept.ballot.me.address == address:
            return kept
        if not kept.ballot.group:
            return None  # this host has another name now, and was no member under the former one
        # The disk may be a copy of that host's. If both voted as the same member, there could be two masters.
        reason = f"it is the log of {kept.ballot.me.address}, and this host is {address}"
        raise LogLost(f"{reason}; the log was moved to {self.set_aside()}")

    def _load(self) -> DurableState | None:
        db = self._open()
        rows = {name: _checked(name.encode(), *row) for name, *row in db.execute("SELECT * FROM state")}
        if not rows:
            if self._counted():
                raise ValueError("the log is empty")
            return None  # the first write was cut short, so nothing was promised
        inode, birth, self._writes = _origin(rows["origin"])
        now_inode, now_birth = self._identity
        # a birth time of 0 is unknown
        if inode != now_inode or (birth and now_birth and birth != now_birth):
            raise ValueError("the log is a copy, as from a backup: it may lack votes")
        if self._writes < self._counted():
            raise ValueError("the log is older than it was: it may lack votes")
        ballot = _ballot(rows["ballot"])
        state = DurableState(ballot, _snapshot(rows["snapshot"]) if "snapshot" in rows else Snapshot())
        entries = tuple(self._entries(db))
        if entries and not entries[0].sequence <= state.snapshot.sequence + 1 <= entries[-1].sequence + 1:
            raise ValueError("entries between the snapshot and the log are missing")
        return msgspec.structs.replace(state, entries=entries)

    def _entries(self, db: sqlite3.Connection) -> Iterable[Entry]:
        expected = None
        for sequence, body, checksum in db.execute("SELECT * FROM entries ORDER BY sequence"):
            entry = _entry(_checked(b"%d" % sequence, body, checksum))
            if sequence != entry.sequence or expected not in (None, sequence):
                raise ValueError(f"entry {expected} is missing")
            expected = sequence + 1
            yield entry

    def _open(self) -> sqlite3.Connection:
        if self._db is None:
            created = not self.path.exists()
            if created:
                os.close(os.open(self.path, os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))
            self._db = FORMAT.connect(self.path)
            _reserve(self.path.with_name(f"{NAME}-wal"))
            self._identity = file_identity(self.path)
            self._count_file = os.open(self._count_path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            if created:
                os.pwrite(self._count_file, bytes(8), 0)
                _sync_directory(self.path.parent)
        return self._db

    def _counted(self) -> int:
        return int.from_bytes(os.pread(self._count_file, 8, 0), "big")

    def write(self, told: Persist) -> None:
        """Write this in one transaction. If it is ``durable``, it is on the disk afterwards, with all before it.

        Raises OSError or sqlite3.Error; then nothing of it is written.
        """
        if told.discarded is not None and told.discarded is not self._saved:
            path = save_state(self.path.parent, told.discarded)
            self._saved = told.discarded
            structlog.get_logger().warning("quorum_state_saved", path=str(path))
        db = self._open()
        if not told.durable:
            db.execute("PRAGMA synchronous=NORMAL")
        try:
            db.execute("BEGIN IMMEDIATE")
            try:
                self._write(db, told)
                db.execute("COMMIT")
            except BaseException:
                if db.in_transaction:
                    db.execute("ROLLBACK")
                raise
        finally:
            if not told.durable:
                db.execute("PRAGMA synchronous=FULL")
        self._saved = None
        if told.durable:
            self._writes += 1
            # after the write, so that the number is never larger than that of a healthy log
            os.pwrite(self._count_file, self._writes.to_bytes(8, "big"), 0)

    def _write(self, db: sqlite3.Connection, told: Persist) -> None:
        state = {"ballot": _pack(told.ballot)}
        if told.durable:
            state["origin"] = _pack((*self._identity, self._writes + 1))
        if told.snapshot is not None:
            state["snapshot"] = _pack(told.snapshot)
        rows = [(name, body, _checksum(name.encode(), body)) for name, body in state.items()]
        # An update stays in its page. REPLACE would move the row, and rebalance the pages around the snapshot.
        db.executemany(
            "INSERT INTO state VALUES (?, ?, ?) "
            "ON CONFLICT (name) DO UPDATE SET body = excluded.body, checksum = excluded.checksum",
            rows,
        )
        if told.replaces_log:
            db.execute("DELETE FROM entries")
        elif told.first:
            db.execute("DELETE FROM entries WHERE sequence < ?", (told.first,))
        packed = [(entry.sequence, _pack(entry)) for entry in told.entries if entry.sequence >= told.first]
        db.executemany(
            "INSERT OR REPLACE INTO entries VALUES (?, ?, ?)",
            [(sequence, body, _checksum(b"%d" % sequence, body)) for sequence, body in packed],
        )

    def set_aside(self) -> Path:
        """Close the log, and move it away. Returns its new path. Raises OSError."""
        self.close()
        aside = put_aside(self.path)
        self._count_path.unlink(missing_ok=True)
        return aside

    def close(self) -> None:
        """Close the file. The next call opens it again."""
        if self._db is not None:
            self._db.close()
            self._db = None
        if self._count_file >= 0:
            os.close(self._count_file)
            self._count_file = -1


def _checksum(place: bytes, body: bytes) -> bytes:
    return blake2b(body, digest_size=8, key=place).digest()


def _checked(place: bytes, body: bytes, checksum: bytes) -> bytes:
    if _checksum(place, body) != checksum:
        raise ValueError(f"{place.decode()} is damaged")
    return body


def _reserve(path: Path) -> None:
    """Give SQLite's write-ahead log the size that it reaches anyway.

    While a file grows, each fsync also waits for the file system's own journal, which all hosts of a disk share. SQLite
    takes what follows the last valid frame for the end.
    """
    with open(path, "r+b") as log:
        log.seek(0, os.SEEK_END)
        log.write(bytes(max(0, _LOG_SIZE - log.tell())))
        log.flush()
        os.fsync(log.fileno())


def _sync_directory(path: Path) -> None:
    directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
