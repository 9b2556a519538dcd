"""Describes changes of a tree as users see them, from each path's old and new entry. Pure."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator, Sequence
from itertools import compress
from typing import Any, NamedTuple, TypeAlias

from l2sync.modtree import Entry, TreePath, only_time
from l2sync.modtree.codec import KIND_AT
from l2sync.modtree.packed_entries import Item, PackedEntries, as_entry, is_deletion
from l2sync.native.batch_loops import inspect_small

Pairs: TypeAlias = Sequence[tuple[Entry, Entry | None]]
"""New entries, each with the entry that its path had before."""
Listener: TypeAlias = Callable[[Pairs, bool], None]
"""Called with changes as they become known; the flag tells if they were made on this node. Must not wait or raise."""
_new = tuple.__new__
"""It saves the Python call in the constructor of a named tuple."""


class PackedPairs(Sequence[tuple[Entry, Entry | None]]):
    """`Pairs` whose entries may be packed. Those have replaced nothing, or a packed entry.

    ``same_state`` has the paths of those that look as before.
    """

    def __init__(
        self, entries: PackedEntries, before: Sequence[Item | None], same_state: Container[TreePath] = ()
    ) -> None:
        self.entries, self.before, self.same_state = entries, before, same_state

    def __len__(self) -> int:
        return len(self.before)

    def __iter__(self) -> Iterator[tuple[Entry, Entry | None]]:
        return zip(self.entries, (None if old is None else as_entry(old) for old in self.before), strict=True)

    def __getitem__(self, at: Any) -> Any:
        return list(self)[at]


class Change(NamedTuple):
    """One change. ``what``: added, changed, deleted or moved (from ``source``). ``author``: the node that made it."""

    path: TreePath
    what: str
    author: str
    source: TreePath | None = None


def changes(pairs: Pairs) -> list[Change]:
    """The changes that these entries amount to, if they were made together.

    A file that appears with the content of a deleted one was moved. A directory of which only the time differs is left
    out, since the changes in it are listed.
    """
    if not isinstance(pairs, PackedPairs):
        pairs = PackedPairs(PackedEntries.of(entry for entry, _ in pairs), [old for _, old in pairs])
    entries = pairs.entries
    moved = _moves(pairs) if True in entries.deleted and any(entries.chunks) else {}
    sources, found = set(moved.values()), []
    rows = zip(entries.items, entries.paths, entries.hosts(), entries.deleted, pairs.before, strict=True)
    for entry, path, host, deleted, old in rows:
        lived = old is not None and (old[KIND_AT] if isinstance(old, bytes) else not old.deleted)
        if deleted:
            if lived and path not in sources:
                found.append(_new(Change, (path, "deleted", host, None)))
        elif old is None or not lived:
            source = moved.get(path)
            found.append(_new(Change, (path, "added" if source is None else "moved", host, source)))
        elif path not in pairs.same_state and (isinstance(entry, bytes) or not only_time(as_entry(old), entry)):
            found.append(_new(Change, (path, "changed", host, None)))
    return found


def _moves(pairs: PackedPairs) -> dict[TreePath, TreePath]:
    """The source of each moved file."""
    entries, small = pairs.entries, inspect_small(pairs.before)
    former = [
        chunks if path is not None else old and as_entry(old).chunks
        for path, chunks, old in zip(small[0], small[2], pairs.before, strict=True)
    ]
    gone = {
        chunks: path for path, chunks in compress(zip(entries.paths, former, strict=True), entries.deleted) if chunks
    }
    rows = zip(entries.paths, entries.chunks, pairs.before, strict=True) if gone else ()
    return {
        path: gone.pop(chunks) for path, chunks, old in rows if chunks in gone and (old is None or is_deletion(old))
    }
