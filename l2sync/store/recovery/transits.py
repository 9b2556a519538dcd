"""Empties the transit directories of a commit that was killed."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping
from functools import partial

from l2sync.modtree import Entry, Kind, TreePath, parent
from l2sync.store.fs.holdings import holds
from l2sync.store.fs.in_use import check_all_unused
from l2sync.store.fs.marks import holds_stray
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import rewound, stat_beneath
from l2sync.store.fs.stat import signature, without_ctime
from l2sync.store.fs.transit import PREFIX
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.history.quarantine import clear_transit
from l2sync.store.history.versions import Keeping, Versions
from l2sync.store.index.index import Index
from l2sync.store.staging.retired_files import retire
from l2sync.store.staging.retired_names import stamp_of


def clear_transits(index: Index, beneath: Beneath, versions: Versions) -> set[TreePath]:
    """Remove the transit directories beside the journaled paths. Returns the directories that had one.

    Call this while the index still knows the files that were replaced. Never raises OSError: scans find what is left.
    """
    entries = {entry.path: entry for entry in index.journal.entries()}
    replaced = {without_ctime(sig): entries[path] for path, _, sig in index.signatures(entries.keys()) if sig}
    found = set[TreePath]()
    with contextlib.suppress(OSError), Directories(beneath) as directories, versions.keeping(beneath) as keeping:
        for path in set(map(parent, entries)):
            with contextlib.suppress(OSError):
                directory = directories.get(path)
                for child in map(os.fsencode, os.listdir(rewound(directory))):
                    if child.startswith(PREFIX):
                        found.add(path)
                        system = beneath.system(path)
                        dispose = partial(_dispose, index, beneath, system, replaced, keeping)
                        clear_transit(system, child, directory, dispose)
        if keeping is not None:
            keeping.sync()
    return found


def _dispose(
    index: Index,
    beneath: Beneath,
    system: System,
    replaced: Mapping[bytes, Entry],
    keeping: Keeping | None,
    child: bytes,
    transit: int,
) -> bool:
    """Keep or remove a file that the commit was meant to replace. Returns False for any other. Raises OSError."""
    check_all_unused(child, transit)  # first: its writer may yet change it
    entry = replaced.get(without_ctime(signature(status := stat_beneath(transit, child))))
    if entry is None or holds_stray(transit):
        return False
    old = index.entry(entry.path)
    if old is None or (old.kind is Kind.FILE and not holds(child, transit, old, system.xattrs)):
        return False
    if keeping is None or not keeping.move(child, transit, entry.path, entry.host):
        retire(beneath, child, transit, stamp_of(status))
    return True
