"""Rescues users' files that were in the way of a commit when the agent was killed.

A commit exchanges a staged file with the file at its path, and then checks the old file. If the agent is killed
between the two, the staging area may hold a user's newest file, or a whole directory. A user who may rename a directory
may not always remove what is in it, so the agent must not do that either.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections import Counter
from collections.abc import Collection, Mapping

from l2sync.modtree import Entry, TreePath, name
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.holdings import holds
from l2sync.store.fs.in_use import has_writer
from l2sync.store.fs.marks import holds_stray, mark_stray, was_exchanging
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.stat import signature, without_ctime
from l2sync.store.fs.transit import HIDDEN
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.history.versions import lying_aside
from l2sync.store.index.index import Index
from l2sync.store.private_area import STAGING_AREA
from l2sync.store.staging.aside import bring_aside
from l2sync.store.staging.retired_files import retire
from l2sync.store.staging.retired_names import stamp_of
from l2sync.store.staging.staging import staged_name
from l2sync.store.staging.swap import STRAY, name_stray


def check_replaced(index: Index, beneath: Beneath, busy: Collection[str]) -> dict[bytes, TreePath]:
    """Find the replaced files in the staging areas with which nothing is lost, and make strays of the others.

    A move has set a file's ctime, and its watch has ended with the agent. So only its content shows a write that keeps
    size and mtime. Returns their former paths, by `without_ctime`. Never raises OSError. ``busy``: see `rescue`.
    Call this before the index learns what the killed commit had put in place.
    """
    aside = [one for one in lying_aside(beneath) if os.fsdecode(one[1]) not in busy]
    if not (names := Counter(without_ctime(sig) for *_, sig in aside)):
        return {}
    passed = dict[bytes, TreePath]()
    paths = {without_ctime(sig): path for path, sig in index.seen() if without_ctime(sig) in names}
    for system, batch, child, sig in aside:
        path, count = paths.get(without_ctime(sig)), names[without_ctime(sig)]
        if child.startswith((HIDDEN, STRAY)) or (path is None and count == 1):
            continue
        with contextlib.suppress(OSError), opened(system.open(STAGING_AREA + b"/" + batch, DIRECTORY)) as area:
            if not _can_go(child, area, count, None if path is None else index.entry(path), system):
                try:
                    name_stray(child, area, child if path is None else name(path))
                except OSError:  # no space for the name
                    mark_stray(area)
            elif path is not None:
                passed[without_ctime(sig)] = path
    return passed


def _can_go(child: bytes, area: int, names: int, known: Entry | None, system: System) -> bool:
    """Whether nothing is lost with a file that has so many ``names`` in staging areas. False if that can't be told."""
    try:
        status = os.stat(child, dir_fd=area, follow_symlinks=False)
        if not stat.S_ISREG(status.st_mode) or status.st_nlink > names:
            return True
        return known is not None and not has_writer(child, area) and holds(child, area, known, system.xattrs)
    except OSError:
        return False


def rescue(index: Index, beneath: Beneath, replaced: Collection[bytes], busy: Collection[str]) -> set[str]:
    """Move what isn't the agent's from the staging areas to `.l2sync/aside`. Never raises OSError.

    Returns the labels of the batches in which something may be left: the disk was full, say. They must not be removed,
    so that the next start can try again. ``replaced``: the result of `check_replaced`. ``busy``: the labels of the
    batches that are being staged now.
    """
    found = [(system, label) for system in beneath.systems for label in _batches(system) if label not in busy]
    if not found:
        return set()
    kept, left = index.journal.kept(), set[str]()
    for system, label in found:
        entries = [*index.journal.entries([label]), *kept.get(label, ())]
        names, times = {staged_name(entry.path): entry.path for entry in entries}, dict[int, set[int]]()
        for entry in entries:
            times.setdefault(entry.size, set()).add(entry.mtime_ns)
        try:
            with opened(system.open(STAGING_AREA + b"/" + label.encode(), DIRECTORY)) as area:
                for child in map(os.fsencode, os.listdir(area)):
                    status = os.lstat(child, dir_fd=area)
                    if not _is_ours(child, area, times, replaced, system):
                        bring_aside(system, area, child, name(names[child]) if child in names else child)
                    elif without_ctime(signature(status)) in replaced:
                        retire(beneath, child, area, stamp_of(status))
        except OSError:
            left.add(label)
    return left


def _is_ours(
    child: bytes, area: int, times: Mapping[int, set[int]], replaced: Collection[bytes], system: System
) -> bool:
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
    if without_ctime(signature(status)) in replaced:
        return True
    if exchanging := was_exchanging(area):  # it may have been in the tree
        if has_writer(child, area):
            return False
        status = os.stat(child, dir_fd=area, follow_symlinks=False)  # a writer may have come and gone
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
