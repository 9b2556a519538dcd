"""The undo log: the before-images of each transaction of the index, for point-in-time restores (decision 148).

It is a table of its own, which earlier releases leave alone. If one of them has changed the index, the outbox has
advanced without it, and it begins anew.
"""

from __future__ import annotations

import sqlite3
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from enum import IntEnum
from itertools import compress
from typing import NamedTuple

import msgspec
import zstandard

from l2sync.modtree import Entry, Kind, TreePath
from l2sync.modtree.codec import KIND_AT, is_moved_away
from l2sync.modtree.packed_merge import Comparison

from .database import Database
from .database_format import read_only
from .deployment_marks import MARK_TABLE, Mark, read_marks, write_mark
from .outbox import Outbox

MAX_SIZE = 64 << 20
"""The most bytes in the log of one tree."""
MIN_AGE_MS = 7 * 86_400_000
"""Rows are kept at least so long, if they fit: other hosts may keep versions for longer than this one."""
ABSENT = b""
"""The before-image of a path without an entry."""
UNKNOWN = b"?"
"""The before-image of a file whose earlier images were thinned out."""
HEAD_SIZE = 56
"""The fields of a packed entry up to its dot."""
_ROW_SIZE = 32
_PAGE = 1024
_BUSY = 16
"""A path with so many images in one page is thinned out when the log is full."""
_TRIM_EACH_MS = 3_600_000
_FILLING = "undo_log_filling"
_PART = "undo_log_part"
_TABLE = """CREATE TABLE IF NOT EXISTS undo_log(number INTEGER PRIMARY KEY, at_ms INTEGER NOT NULL,
    outbox INTEGER NOT NULL, kind INTEGER NOT NULL, record BLOB NOT NULL)"""


class RowKind(IntEnum):
    """What a row stands for. Only `CHANGES` has a record."""

    CHANGES = 0
    BOUNDARY = 1
    """The start of the log, or of a restore."""
    STOPPED = 2
    """The agent stops, or the tree is paused."""
    STARTED = 3
    """The agent starts, perhaps after a crash, and has yet to catch up."""
    ALONE = 4
    """The host has caught up with no peer that is online."""
    PRESENT = 5


class After(IntEnum):
    """What a change has left at its path."""

    ALIVE = 0
    DELETED = 1
    MOVED_AWAY = 2
    SAME_DIRECTORY = 3
    """The same directory with another time."""


class Record(msgspec.Struct, array_like=True):
    """The changes of one transaction, in columns. ``before``: entries as the index stores them. ``after``: `After`.

    ``size``: the bytes of the new files. ``heads``: the first `HEAD_SIZE` bytes of each new entry. ``targets``: those
    of the new links. They tell who has made a change. The rows of 0.3.0 lack both.
    """

    paths: list[TreePath] = []
    before: list[bytes] = []
    after: bytearray = bytearray()
    hosts: list[str] = []
    size: int = 0
    heads: bytearray = bytearray()
    targets: dict[TreePath, bytes] = {}

    def add(self, entry: Entry, packed: bytes, before: bytes, after: After) -> None:
        self.paths.append(entry.path)
        self.before.append(before)
        self.after.append(after)
        self.hosts.append(entry.host)
        self.heads += packed[:HEAD_SIZE]
        if entry.target:
            self.targets[entry.path] = entry.target

    def add_packed(self, files: Comparison) -> None:
        self.paths += files.entries.paths
        self.before += [image or ABSENT for image in files.before]
        pairs, deleted = zip(files.entries.as_bytes(), files.entries.deleted, strict=True), int(After.DELETED)
        self.after += bytes([is_deleted and deleted + is_moved_away(item) for item, is_deleted in pairs])
        self.hosts += files.entries.hosts()
        self.heads += b"".join([item[:HEAD_SIZE] for item in files.entries.as_bytes()])

    def select(self, mask: list[bool]) -> Record:
        """The changes for which ``mask`` is true."""
        paths, before = list(compress(self.paths, mask)), list(compress(self.before, mask))
        after, hosts = bytearray(compress(self.after, mask)), list(compress(self.hosts, mask))
        heads = (self.heads[at * HEAD_SIZE : (at + 1) * HEAD_SIZE] for at in compress(range(len(mask)), mask))
        return Record(paths, before, after, hosts, self.size, bytearray().join(heads), self.targets)


class LogRow(NamedTuple):
    """A row. ``at_ms``: in ms since 1970, rounded down."""

    number: int
    at_ms: int
    kind: int
    packed: bytes

    def record(self) -> Record:
        """Its changes. Any thread. Raises ValueError if the row is damaged."""
        try:
            return _decode(zstandard.decompress(self.packed)) if self.kind == RowKind.CHANGES else Record()
        except (zstandard.ZstdError, msgspec.DecodeError, MemoryError, TypeError) as error:
            raise ValueError(f"its undo log is damaged: {error}") from None


_decode = msgspec.msgpack.Decoder(Record).decode


def existed(image: bytes) -> bool:
    """Whether a before-image may show anything but the absence of its path."""
    return image == UNKNOWN or (image != ABSENT and image[KIND_AT] != Kind.TOMBSTONE)


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


class Snapshot:
    """The log and the entries of an index at one moment. Methods raise sqlite3.Error."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection

    def rows(self) -> Iterator[LogRow]:
        """The rows, newest first."""
        query = "SELECT number, at_ms, kind, record FROM undo_log ORDER BY number DESC"
        return map(LogRow._make, self._connection.execute(query))

    def rows_since(self, at_ms: int) -> Iterator[LogRow]:
        """The rows with changes after the last row before a time, oldest first."""
        start = "SELECT number FROM undo_log WHERE at_ms<? ORDER BY number DESC LIMIT 1"
        query = f"SELECT number, at_ms, kind, record FROM undo_log WHERE number>coalesce(({start}), 0) AND kind=0"
        return map(LogRow._make, self._connection.execute(f"{query} ORDER BY number", (at_ms,)))

    def span(self) -> tuple[int, int]:
        """The times of the first row, and of the last with changes (ms)."""
        first = self._connection.execute("SELECT at_ms FROM undo_log ORDER BY number LIMIT 1").fetchone()
        last = self._connection.execute("SELECT at_ms FROM undo_log WHERE kind=0 ORDER BY number DESC").fetchone()
        return first[0], (last or first)[0]

    def marks(self) -> list[Mark]:
        """All marks, oldest first."""
        return read_marks(self._connection.execute)

    def image(self, path: TreePath) -> bytes:
        """The entry that a path has, in the form of a before-image."""
        row = self._connection.execute("SELECT packed FROM entry WHERE path=?", (path,)).fetchone()
        return ABSENT if row is None else bytes(row[0])


class UndoLog:
    """The undo log of one index. The thread that uses the index calls its methods. They raise sqlite3.Error.

    Invariant: it has every change since the time of its first row.
    """

    def __init__(self, database: Database, outbox: Outbox) -> None:
        self._database, self._outbox = database, outbox
        self._opened_ms = _now_ms()
        self._is_checked = False
        self.presence, self.may_be_filling = RowKind.STARTED, True
        """What `set_presence` and `set_filling` were last given. Any thread."""
        self._size = self._thinned = self._trimmed_ms = 0
        self._compress = zstandard.ZstdCompressor(level=1, write_checksum=True).compress
        self.committed_ms = 0
        """The time of the last changes that a commit has made. Any thread."""

    def check(self) -> None:
        """Make the table, and empty it if it has missed changes. This precedes the outbox's part of a transaction."""
        if self._is_checked:
            return
        execute = self._database.execute
        execute(_TABLE)
        execute(MARK_TABLE)
        last = execute("SELECT outbox FROM undo_log ORDER BY number DESC LIMIT 1").fetchone()
        if last is None or last[0] != self._outbox.last:
            execute("DELETE FROM undo_log")
        self._insert(self._opened_ms, self._outbox.last, RowKind.STARTED)
        self._measure()

    def committed(self) -> None:
        """A transaction that began with `check` has ended well."""
        self._is_checked = True

    def write(self, record: Record, outbox: int, by_commit: bool) -> None:
        """Add changes within the open transaction. ``outbox``: the number of the outbox's last batch after it."""
        self._insert(now := _now_ms(), outbox, RowKind.CHANGES, self._compress(msgspec.msgpack.encode(record)))
        if by_commit:
            self.committed_ms = now

    def restart(self, outbox: int) -> None:
        """Drop all rows within the open transaction, because the index didn't show the tree up to now."""
        self._database.execute("DELETE FROM undo_log")
        self._size = self.committed_ms = 0
        self._insert(_now_ms(), outbox, RowKind.BOUNDARY)

    def mark(self, kind: RowKind) -> int:
        """Add a row without changes. Returns its time."""
        with self._database.transaction():
            self.check()
            self._insert(now := _now_ms(), self._outbox.last, kind)
        self.committed()
        return now

    def put_mark(self, mark: Mark) -> None:
        """Store a deployment's mark, in place of its earlier form. It is durable with the next transaction."""
        self.prepare_reading()
        write_mark(self._database, mark)

    @property
    def is_filling(self) -> bool:
        """Whether paths that are new to the index may be old in the cluster. That ends when the tree is in sync."""
        return not self._database.meta("together") or bool(self._database.meta(_FILLING))

    def set_filling(self, is_filling: bool) -> None:
        """Record that the index has lost entries that will come back, or that the tree is in sync."""
        if is_filling != bool(self._database.meta(_FILLING)):
            self._database.set_meta(_FILLING, "1" * is_filling)
        self.may_be_filling = is_filling

    def set_part(self, part: str) -> None:
        """Begin anew if the index is to have another part of the tree than before. The whole is the empty text."""
        if part != (self._database.meta(_PART) or ""):
            with self._database.transaction():
                self.check()
                self.restart(self._outbox.last)
                self.set_filling(True)
                self._database.set_meta(_PART, part)
            self.committed()

    def set_presence(self, presence: RowKind) -> None:
        """Record how far the host follows the cluster's changes, if that has changed."""
        if presence != self.presence:
            self.mark(presence)
            self.presence = presence

    def _insert(self, at_ms: int, outbox: int, kind: RowKind, packed: bytes = b"") -> None:
        self._database.execute("INSERT INTO undo_log VALUES(NULL, ?, ?, ?, ?)", (at_ms, outbox, int(kind), packed))
        self._size += _ROW_SIZE + len(packed)

    def _measure(self) -> None:
        query = "SELECT coalesce(sum(length(record) + ?), 0) FROM undo_log"
        self._size = self._database.execute(query, (_ROW_SIZE,)).fetchone()[0]

    def prepare_reading(self) -> None:
        """This precedes `snapshot`."""
        if not self._is_checked:
            self.mark(RowKind.BOUNDARY)

    @contextmanager
    def snapshot(self) -> Iterator[Snapshot]:
        """Read by a connection of its own, which holds up no write. Any thread."""
        with read_only(self._database.path) as connection:
            connection.execute("BEGIN")
            yield Snapshot(connection)

    def trim(self, keep_ms: int, max_size: int = MAX_SIZE) -> None:
        """Drop expired rows. If the log is too large, thin out busy paths, and only then drop the oldest rows."""
        now = _now_ms()
        if not self._is_checked or (self._size <= max_size and abs(now - self._trimmed_ms) < _TRIM_EACH_MS):
            return
        self._trimmed_ms, goal = now, max_size if self._size <= max_size else max_size * 7 // 8
        with self._database.transaction():
            self._measure()
            while self._size > goal and self._thin_page():
                pass
            if dropped := list(self._dispensable(now - max(keep_ms, MIN_AGE_MS), self._size - goal)):
                self._database.execute("DELETE FROM undo_log WHERE number<?", (dropped[-1],))
                first = "UPDATE undo_log SET kind=?, record=x'', at_ms=at_ms+1 WHERE number=? AND kind=0"
                self._database.execute(first, (int(RowKind.BOUNDARY), dropped[-1]))
                self._measure()

    def _dispensable(self, oldest_ms: int, excess: int) -> Iterator[int]:
        query = "SELECT number, at_ms, length(record) FROM undo_log ORDER BY number"
        for number, at_ms, size in self._database.execute(query):
            if at_ms >= oldest_ms and excess <= 0:
                return
            excess -= size + _ROW_SIZE
            yield number

    def _thin_page(self) -> bool:
        """Thin out the next rows. Returns False if there are too few."""
        query = "SELECT number, at_ms, kind, record FROM undo_log WHERE number>? AND kind=0 ORDER BY number LIMIT ?"
        rows = list(map(LogRow._make, self._database.execute(query, (self._thinned, _PAGE))))
        if len(rows) < _BUSY:
            return False
        self._thinned = rows[-1].number
        try:
            for row, record in _thinned(rows):
                self._size -= len(row.packed) + _ROW_SIZE
                if record.paths:
                    packed = self._compress(msgspec.msgpack.encode(record))
                    self._database.execute("UPDATE undo_log SET record=? WHERE number=?", (packed, row.number))
                    self._size += len(packed) + _ROW_SIZE
                else:
                    self._database.execute("DELETE FROM undo_log WHERE number=?", (row.number,))
        except ValueError:
            pass  # it is raised before any row has changed. The damaged one goes when it is the oldest
        return True


def _thinned(rows: list[LogRow]) -> Iterator[tuple[LogRow, Record]]:
    """The rows that lose images. A busy path keeps its first and its last, which is `UNKNOWN` for a file.

    Links keep all, and so do directories but for their times. Raises ValueError.
    """
    counts, kept = Counter[TreePath](), set[TreePath]()
    for row in rows:
        record = row.record()
        if len(record.paths) > _PAGE:  # a bulk change: its paths would take much memory, and are hardly busy
            continue
        counts.update(record.paths)
        for path, image, after in zip(record.paths, record.before, record.after, strict=True):
            if after != After.SAME_DIRECTORY and len(image) > KIND_AT and image[KIND_AT] > Kind.FILE:
                kept.add(path)
    busy, seen = {path for path, count in counts.items() if count >= _BUSY} - kept, Counter[TreePath]()
    for row in rows if busy else ():
        if busy.isdisjoint((record := row.record()).paths):
            continue
        mask, is_bulk = [True] * len(record.paths), len(record.paths) > _PAGE
        for at, path in enumerate(record.paths):
            if path in busy:
                if 0 < seen[path] < counts[path]:
                    mask[at] = is_bulk or seen[path] == counts[path] - 1
                    record.before[at] = record.before[at] if record.after[at] == After.SAME_DIRECTORY else UNKNOWN
                seen[path] += not is_bulk
        yield row, record.select(mask)
