"""Describes changes of a tree as users see them, from each path's old and new entry. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple, TypeAlias

from l2sync.modtree import Entry, Kind, TreePath, only_time
from l2sync.modtree.entry import host_of
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.native.batch_loops import inspect_entries

Pairs: TypeAlias = Sequence[tuple[Entry, Entry | None]]
"""New entries, each with the entry that its path had before."""
Listener: TypeAlias = Callable[[Pairs, bool], None]
"""Called with changes as they become known; the flag tells if they were made on this node. Must not wait or raise."""
_TOMBSTONE = Kind.TOMBSTONE
_new = tuple.__new__
"""It saves the Python call in the constructor of a named tuple."""


class PackedPairs(Sequence[tuple[Entry, Entry | None]]):
    """`Pairs` whose entries may be packed. Those have replaced nothing."""

    def __init__(self, entries: PackedEntries, before: list[Entry | None]) -> None:
        self.entries, self.before = entries, before

    def __len__(self) -> int:
        return len(self.before)

    def __iter__(self) -> Iterator[tuple[Entry, Entry | None]]:
        return zip(self.entries, self.before, strict=True)

    def __getitem__(self, at: Any) -> Any:
        return list(self)[at] if isinstance(at, slice) else (self.entries[at], self.before[at])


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
    entries, before = pairs.entries, pairs.before
    moved = _moves(pairs) if any(entry.deleted for entry in entries.exceptions) else {}
    sources, authors = set(moved.values()), inspect_entries(entries.items)[3]
    hosts = {author: host_of(author) for author in set(authors) - {None}}
    found = []
    for entry, path, author, old in zip(entries.items, entries.paths, authors, before, strict=True):
        lived = old is not None and not old.deleted
        if isinstance(entry, bytes) or (entry.kind is not _TOMBSTONE and not lived):
            host, source = hosts[author] if isinstance(entry, bytes) else entry.host, moved.get(path)
            found.append(_new(Change, (path, "added" if source is None else "moved", host, source)))
        elif entry.kind is _TOMBSTONE:
            if lived and path not in sources:
                found.append(Change(path, "deleted", entry.host))
        elif old is not None and not only_time(old, entry):
            found.append(Change(path, "changed", entry.host))
    return found


def _moves(pairs: Pairs) -> dict[TreePath, TreePath]:
    """The source of each moved file."""
    gone = {old.chunks: old.path for entry, old in pairs if old is not None and entry.deleted and _is_full(old)}
    moved = dict[TreePath, TreePath]()
    for entry, old in pairs if gone else ():
        if _is_full(entry) and (old is None or old.deleted) and entry.chunks in gone:
            moved[entry.path] = gone.pop(entry.chunks)
    return moved


def _is_full(entry: Entry | None) -> bool:
    return entry is not None and not entry.deleted and entry.kind is Kind.FILE and entry.size > 0
