"""The numbers of a batch's chunks. The origin and every receiver come to the same ones."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from l2sync.modtree import CHUNK_RECORD, Chunk, Entry
from l2sync.modtree.packed_entries import PackedEntries


@dataclass(slots=True)
class ChunkTable:
    """The distinct chunks of a batch, in the order in which its entries first name them."""

    chunks: list[Chunk] = field(default_factory=list)
    index: dict[bytes, int] = field(default_factory=dict)
    places: list[tuple[int, int]] = field(default_factory=list)
    """A place of each chunk: the index of an entry in the batch, and the offset in its file in bytes."""
    withdrawn: set[int] = field(default_factory=set)
    """The chunks that the origin no longer sends, whoever asks."""

    def __len__(self) -> int:
        return len(self.chunks)


def chunk_table(entries: Iterable[Entry]) -> ChunkTable:
    """Number the chunks of a batch's entries."""
    table = ChunkTable()
    index, chunks, places = table.index, table.chunks, table.places
    entries, new = PackedEntries.of(entries), tuple.__new__
    for place, packed in enumerate(entries.chunks):
        if len(packed) == CHUNK_RECORD:
            if index.setdefault(only := packed[:-4], len(chunks)) == len(chunks):
                chunks.append(new(Chunk, (only, entries.sizes[place])))
                places.append((place, 0))
            continue
        offset = 0
        for chunk, times in entries[place].chunk_runs() if packed else ():
            if chunk.hash not in index:
                index[chunk.hash] = len(chunks)
                chunks.append(chunk)
                places.append((place, offset))
            offset += times * chunk.length
    return table


def ranges_of(indexes: Iterable[int]) -> list[tuple[int, int]]:
    """Ascending numbers as ranges (first, last), both included."""
    found: list[tuple[int, int]] = []
    for index in indexes:
        if found and found[-1][1] == index - 1:
            found[-1] = (found[-1][0], index)
        else:
            found.append((index, index))
    return found
