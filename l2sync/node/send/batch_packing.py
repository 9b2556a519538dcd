"""Packs a batch for sending: its entries, their messages, and the chunks that go unasked."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from l2sync.modtree import (
    MOST_ENTRY,
    SHORTEST_CHUNK,
    Entry,
    MalformedEntry,
    TreePath,
    excess,
    is_zeros,
    pack_entry,
)
from l2sync.node.base.size_limited import portions
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.transfer import ChunkTable

_PIECE_BYTES = 64 << 10
_PIECE_ENTRIES = 500


def pack_sendable(
    entries: Iterable[Entry], pack: Callable[[Entry], bytes] = pack_entry
) -> tuple[list[tuple[Entry, bytes]], dict[TreePath, str]]:
    """Pack entries for sending. Also returns, by path, why an entry can't be sent.

    Such an entry is left out, since it would hold up all others for ever. No entry within the bounds is one, and
    entries beyond the bounds should never get into a tree.
    """
    sendable, left_out = list[tuple[Entry, bytes]](), dict[TreePath, str]()
    for entry in entries:
        try:
            packed = pack(entry)
        except MalformedEntry as error:
            left_out[entry.path] = f"it cannot be sent to the other nodes: {error}"
            continue
        if len(packed) > MOST_ENTRY:
            left_out[entry.path] = f"it cannot be sent to the other nodes: {excess(entry) or 'its entry is too large'}"
        else:
            sendable.append((entry, packed))
    return sendable, left_out


def pieces(packed: Sequence[bytes]) -> list[tuple[int, bool, tuple[bytes, ...]]]:
    """Divide packed entries into messages: (index of the first entry, whether this is the last message, entries)."""
    cut, first = list[tuple[int, bool, tuple[bytes, ...]]](), 0
    for run in portions(packed, len, _PIECE_ENTRIES, _PIECE_BYTES):
        cut.append((first, first + len(run) == len(packed), run))
        first += len(run)
    return cut


def pushable(shared: SharedTree, table: ChunkTable, most: int) -> list[int]:
    """The chunks to send before anyone asks: new content of at most ``most`` bytes in all, else none."""
    fresh, size = list[int](), 0
    for i, chunk in enumerate(table.chunks):
        if shared.delta_bases.has(chunk.hash) or (chunk.length >= SHORTEST_CHUNK and is_zeros(chunk)):
            continue
        fresh.append(i)
        size += chunk.length
        if size > most:
            return []
    return fresh
