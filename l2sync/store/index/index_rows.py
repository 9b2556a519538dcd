"""Collects what a transaction of the index writes, table by table."""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain, compress, repeat
from operator import not_
from typing import NamedTuple, cast

from l2sync.modtree import CHUNK_RECORD, Entry, TreePath
from l2sync.modtree.codec import KIND_AT
from l2sync.modtree.packed_entries import Item, PackedEntries
from l2sync.modtree.packed_merge import NEW_CONTENT, Comparison, Relation
from l2sync.native.batch_loops import inspect_small

_SHORT_HASH = struct.Struct(">q").unpack_from
_SHORT_HASHES = struct.Struct(f">q{CHUNK_RECORD - 8}x").iter_unpack


class SignedEntries(NamedTuple):
    """Entries, and the signature of each. That is empty if the file must be read to compare it."""

    entries: PackedEntries
    signatures: Sequence[bytes]

    @classmethod
    def of(cls, records: Sequence[tuple[Item, bytes]]) -> SignedEntries:
        return cls(PackedEntries.of([item for item, _ in records]), [sig for _, sig in records])

    def exceptions(self) -> list[tuple[Entry, bytes]]:
        """The entries that are not packed, with their signatures."""
        records = zip(self.entries.items, self.signatures, strict=True) if self.entries.exceptions else ()
        return [(item, sig) for item, sig in records if not isinstance(item, bytes)]

    def signed_paths(self) -> Iterator[TreePath]:
        """The paths that have a signature."""
        return compress(self.entries.paths, self.signatures)


@dataclass(slots=True)
class Change:
    """The rows that a transaction adds and removes.

    ``renamed``: rows that get another path, before ``rows`` are written. ``gone`` and ``made`` are rows of the
    table ``chunk``, ``parted`` and ``linked`` those of ``link``.
    """

    rows: list[tuple[int, TreePath, int, bytes, bytes]] = field(default_factory=list)
    renamed: list[tuple[int, TreePath, int, bytes, bytes]] = field(default_factory=list)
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

    def add_packed(self, numbers: list[int], files: Comparison, signatures: list[bytes], former: list[bytes]) -> None:
        """Add all rows of packed entries, which are new or supersede their rows.

        ``numbers``, ``former``: the numbers and the signatures of their rows. A moved file keeps its row, so the tables
        of chunks and inodes stay as they are. Its tombstone gets the new one.
        """
        entries, written = files.entries, files.having(NEW_CONTENT)
        lost, stays = files.having((Relation.EDIT, Relation.DELETE)), [True] * len(numbers)
        for new, old in _moved_files(files, signatures, former):
            numbers[new], numbers[old] = numbers[old], numbers[new]
            written[new] = lost[old] = stays[new] = False
        packed = entries.as_bytes()
        rows = list(zip(numbers, entries.paths, [one[KIND_AT] for one in packed], packed, signatures, strict=True))
        self.rows += compress(rows, stays)
        self.renamed += compress(rows, map(not_, stays))
        self.made += _small_chunk_rows(compress(numbers, written), list(compress(entries.chunks, written)))
        if True in lost:
            self.gone += _small_chunk_rows(compress(numbers, lost), inspect_small(compress(files.before, lost))[2])

    def _make(self, number: int, entry: Entry) -> None:
        if len(entry.chunks) == CHUNK_RECORD:
            self.made.append((_SHORT_HASH(entry.chunks)[0], number, 0))
        elif entry.chunks:
            self.made += chunk_rows(number, entry)


def _moved_files(files: Comparison, signatures: list[bytes], former: list[bytes]) -> list[tuple[int, int]]:
    """The positions of each new path and of the deletion whose file it has, by signature and content."""
    if Relation.NEW not in files.relations or Relation.DELETE not in files.relations:
        return []
    positions, chunks, before = range(len(former)), files.entries.chunks, cast(list[bytes], files.before)
    gone = {former[at]: at for at in compress(positions, files.having((Relation.DELETE,))) if former[at]}
    pairs = ((at, gone.pop(signatures[at], None)) for at in compress(positions, files.having((Relation.NEW,))))
    return [(new, old) for new, old in pairs if old is not None and chunks[new] and before[old].endswith(chunks[new])]


def _small_chunk_rows(numbers: Iterable[int], chunk_lists: list[bytes]) -> Iterator[tuple[int, int, int]]:
    """The `chunk_rows` of files with at most one chunk."""
    hashes = chain.from_iterable(_SHORT_HASHES(b"".join(chunk_lists)))
    return zip(hashes, compress(numbers, chunk_lists), repeat(0), strict=False)


def short_hash(digest: bytes) -> int:
    """The 64 bits of a chunk's hash by which the index finds it."""
    short: int = _SHORT_HASH(digest)[0]
    return short


def short_hashes(digests: Sequence[bytes]) -> tuple[int, ...]:
    """The `short_hash` of each."""
    return struct.unpack(f">{len(digests)}q", b"".join([digest[:8] for digest in digests]))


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
