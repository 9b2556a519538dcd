"""The paths that a batch locks."""

from __future__ import annotations

from collections.abc import Iterable

from l2sync.modtree import (
    ROOT,
    Entry,
    Kind,
    parent,
)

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
    paths = {e.path for e in entries if e.deleted or e.kind is not Kind.DIR}
    max_paths, max_bytes = (_MAX_EXACT_PATHS, 2 * _MAX_LOCK_BYTES) if exact else (_MAX_LOCK_PATHS, _MAX_LOCK_BYTES)
    while len(paths) > max_paths or sum(map(len, paths)) > max_bytes:
        deepest = max(path.count(b"/") for path in paths)
        paths = {parent(path) if path != ROOT and path.count(b"/") == deepest else path for path in paths}
    return sorted(paths)
