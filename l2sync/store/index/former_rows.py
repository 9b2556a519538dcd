"""The rows of the files that have left the tree, until those are known to be unwritten (decision 142).

They are stored in a table of their own, which earlier releases leave alone.
"""

from __future__ import annotations

import sqlite3
import struct
from collections.abc import Callable, Container, Iterable, Mapping
from contextlib import suppress
from typing import TypeAlias

import msgspec

from l2sync.modtree import Kind, TreePath, expand, unpack_entry

from .index import Index, Row

Former: TypeAlias = tuple[TreePath, Row]

_TABLE = "CREATE TABLE IF NOT EXISTS former_rows(record BLOB NOT NULL)"
_RECORD = msgspec.msgpack.Decoder(list[tuple[TreePath, bytes, bytes]])
"""Path, packed entry and signature of each file. An origin has a place instead of the path, and no entry.

`FormerRows.trimmed_ns` has neither, and its digits instead of the signature.
"""
SLACK = 4 << 20
"""Bytes that may pile up before `trim` sorts the rows out."""
_SIGNATURE_SIZE = 52
_INODE_END = 8
"""A signature begins with the inode."""
_ROW_SIZE = 400
"""Bytes of memory, besides the packed entry."""


class FormerRows:
    """Those of one index, oldest first. Methods raise sqlite3.Error, but not for a full disk."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self._rows: list[Former] | None = None
        self._origins: dict[TreePath, bytes] = {}
        self._trimmed = 0
        """Their bytes after the last `trim`."""
        self._has_table = False
        self._trimmed_ns = 0

    @property
    def rows(self) -> list[Former]:
        """All of them. Do not change the list."""
        if self._rows is None:
            self._rows = self._load()
        return self._rows

    @property
    def origins(self) -> dict[TreePath, bytes]:
        """By the place of a kept version, the signature that finds its row. `tar x` changes the file's own."""
        if self._rows is None:
            self._rows = self._load()
        return self._origins

    @property
    def trimmed_ns(self) -> int:
        """Versions that were kept before this time need no rows, unless they have an origin. 0 if a record is lost."""
        if self._rows is None:
            self._rows = self._load()
        return self._trimmed_ns

    def lower_trimmed(self, time_ns: int) -> None:
        """Make `trimmed_ns` no later than this."""
        if self.trimmed_ns > time_ns:
            self._trimmed_ns = time_ns
            self._insert(_record([], {}, time_ns))

    def _load(self) -> list[Former]:
        is_damaged = False
        rows, query = list[Former](), "SELECT 1 FROM sqlite_master WHERE name='former_rows'"
        self._has_table = self._index.execute(query).fetchone() is not None
        for (record,) in self._index.execute("SELECT record FROM former_rows").fetchall() if self._has_table else ():
            try:
                for path, packed, signature in _RECORD.decode(record):
                    if packed:
                        unpack_entry(expand(packed))
                        rows.append((path, self.row_of(packed, signature)))
                    elif len(signature) == _SIGNATURE_SIZE:
                        self._origins[path] = signature
                    elif not path:
                        self._trimmed_ns = int(signature)
            except (ValueError, TypeError, struct.error):  # its files count as unknown
                is_damaged = True
        if is_damaged:
            self._trimmed_ns = 0
        with suppress(ValueError, struct.error):  # a full disk is relieved before a killed commit is recovered
            rows += (one for one in self._journaled() if one[1].kind is Kind.FILE)
        return rows

    def _journaled(self) -> Iterable[Former]:
        return self._index.rows({entry.path for entry in self._index.journal.entries()}).items()

    def row_of(self, packed: bytes, signature: bytes) -> Row:
        """A row of a regular file that is not in the index."""
        return Row(0, Kind.FILE, packed, signature, self._index.owners)

    def add(self, rows: Iterable[Former]) -> None:
        """Add those of regular files. They are durable with the index's next transaction."""
        if files := [one for one in rows if one[1].kind is Kind.FILE]:
            self.rows.extend(files)
            self._insert(_record(files, {}))

    def add_origins(self, origins: Mapping[TreePath, bytes]) -> None:
        """As `add`, for `origins`."""
        if origins:
            self.origins.update(origins)
            self._insert(_record([], origins))

    def _insert(self, record: bytes) -> None:
        with suppress(sqlite3.OperationalError):
            if not self._has_table:
                self._index.execute(_TABLE)
                self._has_table = True
            self._index.lazily("INSERT INTO former_rows VALUES(?)", [(record,)])

    def add_journaled(self) -> None:
        """Add the rows that a killed commit may have replaced. Call this before the index learns of that."""
        self.add(self._journaled())

    def clear(self) -> None:
        """Remove all."""
        if self.rows or self._origins:
            self._replace([], {}, 0)

    @property
    def has_piled_up(self) -> bool:
        """Whether so much has been added that a `trim` is worth its time."""
        return _size(self.rows) > 2 * self._trimmed + SLACK

    def trim(self, is_needed: Callable[[TreePath, Row], bool], places: Container[TreePath], time_ns: int) -> None:
        """Keep only the last row of each needed file, and the origins of these places. Sets `trimmed_ns`."""
        last = {(path, row.signature[:_INODE_END]): (path, row) for path, row in self.rows if is_needed(path, row)}
        origins = {place: one for place, one in self._origins.items() if place in places}
        self._replace(list(last.values()), origins, time_ns)

    def _replace(self, rows: list[Former], origins: dict[TreePath, bytes], trimmed_ns: int) -> None:
        self._rows, self._origins, self._trimmed, self._trimmed_ns = rows, origins, _size(rows), trimmed_ns
        with suppress(sqlite3.OperationalError):
            if not rows and not origins:
                self._index.lazily("DELETE FROM former_rows", [()])
                return
            with self._index.transaction():
                self._index.execute("DELETE FROM former_rows")
                self._index.execute("INSERT INTO former_rows VALUES(?)", (_record(rows, origins, trimmed_ns),))


def _size(rows: list[Former]) -> int:
    return sum(len(row.packed) + _ROW_SIZE for _, row in rows)


def _record(rows: list[Former], origins: Mapping[TreePath, bytes], trimmed_ns: int | None = None) -> bytes:
    items = [(path, row.packed, row.signature) for path, row in rows]
    if trimmed_ns is not None:
        items.append((TreePath(b""), b"", b"%d" % trimmed_ns))
    return msgspec.msgpack.encode(items + [(place, b"", signature) for place, signature in origins.items()])
