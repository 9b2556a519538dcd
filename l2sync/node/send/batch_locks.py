"""The paths that a batch locks."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from itertools import chain

from l2sync.modtree import (
    Entry,
    Kind,
    TreePath,
)
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.paths import parents

_MAX_LOCK_PATHS = 100
_MAX_EXACT_PATHS = 1000
_MAX_LOCK_BYTES = 64 << 10
"""Limit in bytes of the paths in one lock. Peers bound those in all locks of a node (`LockTable.MOST_BYTES`)."""


def lock_paths(entries: Iterable[Entry], exact: bool = False) -> list[bytes]:
    """The paths to lock for these entries. If they are many, directories that cover them are locked instead.

    An existing directory is not locked itself: that would lock everything below it for a change of its times, and
    two versions of a directory merge without a loser. A batch of directories only locks no path.
    ``exact``: lock the paths themselves, as far as peers take them.
    """
    entries = PackedEntries.of(entries)
    levels = defaultdict[int, set[TreePath]](set)
    for path in entries.filter_exceptions(lambda entry: entry.kind is not Kind.DIR).paths:
        levels[path.count(b"/")].add(path)
    max_paths, max_bytes = (_MAX_EXACT_PATHS, 2 * _MAX_LOCK_BYTES) if exact else (_MAX_LOCK_PATHS, _MAX_LOCK_BYTES)
    while sum(map(len, levels.values())) > max_paths or sum(map(len, chain(*levels.values()))) > max_bytes:
        deepest = max(levels)
        levels[deepest - 1] |= parents(levels.pop(deepest))
    return sorted(chain(*levels.values()))
