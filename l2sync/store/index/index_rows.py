"""Collects what a transaction of the index writes, table by table."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import dataclass, field

from l2sync.modtree import CHUNK_RECORD, Entry, TreePath

_SHORT_HASH = struct.Struct(">q").unpack_from


@dataclass(slots=True)
class Change:
    """The rows that a transaction adds and removes.

    ``gone`` and ``made`` are rows of the table ``chunk``, ``parted`` and ``linked`` those of ``link``.
    """

    rows: list[tuple[int, TreePath, int, bytes, bytes]] = field(default_factory=list)
    gone: list[tuple[int, int, int]] = field(default_factory=list)
    made: list[tuple[int, int, int]] = field(default_factory=list)
    parted: list[tuple[bytes, int]] = field(default_factory=list)
    linked: list[tuple[bytes, int]] = field(default_factory=list)

    def add(self, number: int, entry: Entry, before: Entry | None) -> None:
        """Add an entry's rows in the tables ``chunk`` and ``link``. ``before``: the entry that it replaces."""
        if entry.link_group:
            self.linked.append((entry.link_group, number))
        if before is None:
            self._make(number, entry)
            return
        if before.link_group and before.link_group != entry.link_group:
            self.parted.append((before.link_group, number))
        if before.chunks != entry.chunks:
            self.gone += chunk_rows(number, before)
            self._make(number, entry)

    def _make(self, number: int, entry: Entry) -> None:
        if len(entry.chunks) == CHUNK_RECORD:
            self.made.append((_SHORT_HASH(entry.chunks)[0], number, 0))
        elif entry.chunks:
            self.made += chunk_rows(number, entry)


def short_hash(digest: bytes) -> int:
    """The 64 bits of a chunk's hash by which the index finds it."""
    short: int = _SHORT_HASH(digest)[0]
    return short


def chunk_rows(number: int, entry: Entry) -> Iterator[tuple[int, int, int]]:
    """An entry's rows in the table ``chunk``. Equal chunks in a row, such as those of a hole, have one row."""
    offset = length = 0
    packed, before = entry.chunks, b""
    for at in range(0, len(packed), CHUNK_RECORD):
        record = packed[at : at + CHUNK_RECORD]
        if record != before:
            yield short_hash(record), number, offset
            before, length = record, int.from_bytes(record[32:], "big")
        offset += length
