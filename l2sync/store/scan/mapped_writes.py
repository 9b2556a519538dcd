"""Finds writes through a memory mapping on tmpfs, where one to a page that was read before changes no time stamp.

The only trace is the event when the file is closed.
"""

from __future__ import annotations

from collections.abc import Set

from l2sync.modtree import TreePath
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import as_racy, signature
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.writers import file_system_type
from l2sync.store.index.index import Index

from .reported_paths import ReportedPaths

_TMPFS_MAGIC = 0x01021994


def flag_closed_files(beneath: Beneath, index: Index, seen: ReportedPaths, closed: Set[TreePath]) -> None:
    """Flag the signatures of files as racy that a writer has ``closed``, and that look unchanged."""
    if not closed or all(file_system_type(system.fd) != _TMPFS_MAGIC for system in beneath.systems):
        return
    known = {path: sig for path, _, sig in index.signatures(closed)}
    with Directories(beneath) as directories:
        paths = sorted(known.keys() | seen.keys() & closed)
        found = {path: signature(status) for path in paths if (status := directories.seen(path)) is not None}
    index.set_signatures([(path, as_racy(sig)) for path, sig in found.items() if sig == known.get(path)])
    for path in seen.keys() & found.keys():
        if (reported := seen.packed[path])[0] == found[path]:
            seen.packed[path] = as_racy(reported[0]), reported[1]
