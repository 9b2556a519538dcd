"""Describes changes of a tree as users see them, from each path's old and new entry. Pure."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple, TypeAlias

from l2sync.modtree import Entry, Kind, TreePath, only_time

Pairs: TypeAlias = Sequence[tuple[Entry, Entry | None]]
"""New entries, each with the entry that its path had before."""
Listener: TypeAlias = Callable[[Pairs, bool], None]
"""Called with changes as they become known; the flag tells if they were made on this node. Must not wait or raise."""
_TOMBSTONE = Kind.TOMBSTONE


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
    gone = {old.chunks: old.path for entry, old in pairs if old is not None and entry.deleted and _is_full(old)}
    moved = dict[TreePath, TreePath]()
    for entry, old in pairs if gone else ():
        if _is_full(entry) and (old is None or old.deleted) and entry.chunks in gone:
            moved[entry.path] = gone.pop(entry.chunks)
    sources = set(moved.values())
    told = []
    for entry, old in pairs:
        lived = old is not None and not old.deleted
        if entry.kind is _TOMBSTONE:
            if lived and entry.path not in sources:
                told.append(Change(entry.path, "deleted", entry.host))
        elif old is None or not lived:
            source = moved.get(entry.path)
            told.append(Change(entry.path, "moved" if source is not None else "added", entry.host, source))
        elif not only_time(old, entry):
            told.append(Change(entry.path, "changed", entry.host))
    return told


def _is_full(entry: Entry | None) -> bool:
    return entry is not None and not entry.deleted and entry.kind is Kind.FILE and entry.size > 0
