"""Rescues users' files that were in the way of a commit when the agent was killed.

A commit exchanges a staged file with the file at its path, and then checks the old file. If the agent is killed
between the two, the staging area may hold a user's newest file, or a whole directory. A user who may rename a directory
may not always remove what is in it, so the agent must not do that either.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Collection, Mapping

from l2sync.modtree import name
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.in_use import has_writer
from l2sync.store.fs.marks import holds_stray, was_exchanging
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.stat import signature, without_ctime
from l2sync.store.fs.transit import HIDDEN
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.index.index import Index
from l2sync.store.private_area import STAGING_AREA
from l2sync.store.staging.aside import bring_aside
from l2sync.store.staging.staging import staged_name
from l2sync.store.staging.swap import STRAY


def rescue(index: Index, beneath: Beneath, busy: Collection[str] = ()) -> set[str]:
    """Move what isn't the agent's from the staging areas to `.l2sync/aside`. Never raises OSError.

    Returns the labels of the batches in which something may be left: the disk was full, say. They must not be removed,
    so that the next start can try again. ``busy``: the labels of the batches that are being staged now. Call this
    before the index learns what the killed commit had put in place: it still knows the files that were replaced.
    """
    found = [(system, label) for system in beneath.systems for label in _batches(system) if label not in busy]
    if not found:
        return set()
    kept, known = index.journal.kept(), {without_ctime(sig) for _, sig in index.seen()}
    left = set[str]()
    for system, label in found:
        entries = [*index.journal.entries([label]), *kept.get(label, ())]
        names, times = {staged_name(entry.path): entry.path for entry in entries}, dict[int, set[int]]()
        for entry in entries:
            times.setdefault(entry.size, set()).add(entry.mtime_ns)
        try:
            with opened(system.open(STAGING_AREA + b"/" + label.encode(), DIRECTORY)) as area:
                for child in map(os.fsencode, os.listdir(area)):
                    if not _is_ours(child, area, times, known, system):
                        bring_aside(system, area, child, name(names[child]) if child in names else child)
        except OSError:
            left.add(label)
    return left


def _is_ours(child: bytes, area: int, times: Mapping[int, set[int]], known: Collection[bytes], system: System) -> bool:
    """Whether the agent has staged this, or a commit was meant to replace it. Raises OSError.

    ``times``: the mtimes of the batch's entries, by size.
    """
    if child.startswith((HIDDEN, STRAY)) or holds_stray(area):
        return child.startswith(HIDDEN)
    status = os.stat(child, dir_fd=area, follow_symlinks=False)
    if stat.S_ISDIR(status.st_mode):
        with opened(os.open(child, DIRECTORY, dir_fd=area)) as fd:
            return not os.listdir(fd)  # those that are staged are empty
    if not stat.S_ISREG(status.st_mode) or status.st_nlink > 1:
        return True
    exchanging = was_exchanging(area)
    if exchanging or without_ctime(signature(status)) in known:  # it may have been in the tree
        if has_writer(child, area):
            return False
        status = os.stat(child, dir_fd=area, follow_symlinks=False)  # a writer may have come and gone
        if without_ctime(signature(status)) in known:
            return True
    wanted = times.get(status.st_size, set())
    if not exchanging:
        return bool(wanted)  # a staged file gets its time last
    if (shown := status.st_mtime_ns) in wanted:
        return True
    return any(system.times.same(time, shown) for time in sorted(wanted, key=lambda time: abs(time - shown)))


def _batches(system: System) -> list[str]:
    with contextlib.suppress(OSError), opened(system.open(STAGING_AREA, DIRECTORY)) as fd, os.scandir(fd) as listing:
        return [one.name for one in listing if one.is_dir(follow_symlinks=False)]
    return []
