"""Makes users' changes durable before they are reported to other nodes (decision 32).

Other nodes keep what was reported. If a power failure then undid the change here, the next scan would take that for the
user's own change, and replace the good version on all nodes.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable

from l2sync.modtree import Observation, TreePath, ancestors, name, parent

from .chunker import READ
from .descriptor import opened
from .open_directories import Directories
from .openat import NOT_THERE
from .tree_root import Beneath

FEW = 8
"""Up to this number, files are synced one by one. Above it, syncing the whole file system is faster."""


def make_durable(observations: Iterable[Observation], beneath: Beneath) -> None:
    """Make everything durable that was observed, deletions included. Raises OSError."""
    seen = list(observations)
    if not seen:
        return
    if (
        len(seen) > FEW
        or any(_is_on_fuse(observation.path, beneath) for observation in seen)
        or not _one_by_one(seen, beneath)
    ):
        sync_tree(beneath, (observation.path for observation in seen))


def sync_tree(beneath: Beneath, changed: Iterable[TreePath]) -> None:
    """Make the changes at these paths durable, by syncing the tree's file systems. Raises OSError.

    The paths are read only if the tree has FUSE, where each is synced by itself. One that can't be opened any more is
    skipped, since its owner could otherwise stop the tree.
    """
    if beneath.has_fuse:
        paths = [path for path in changed if _is_on_fuse(path, beneath)]
        directories = {parent(path) for path in paths}
        with Directories(beneath) as places:
            for path in paths:
                if path not in directories:
                    _sync(path, places)
            for path in directories:
                _sync_directory(path, places)
    beneath.sync()


def sync_directories(paths: Iterable[TreePath], directories: Directories) -> bool:
    """Make the names in some directories durable. Directories that are gone are skipped. Raises OSError.

    Returns False if one can't be opened, or is on FUSE: then the whole file system must be synced.
    """
    is_durable = True
    for path in paths:
        try:
            directory = directories.get(path)
        except OSError as error:
            is_durable &= error.errno in NOT_THERE
            continue
        os.fsync(directory)
        is_durable &= not directories.system(path).is_fuse
    return is_durable


def _is_on_fuse(path: TreePath, beneath: Beneath) -> bool:
    try:
        return beneath.system(path).is_fuse
    except OSError:  # it is no part of the tree
        return False


def _one_by_one(seen: list[Observation], beneath: Beneath) -> bool:
    """Sync the files one by one. Returns False if one can't be opened: then the whole file system must be synced."""
    directories = {parent(one.path) for one in seen}
    with Directories(beneath) as places:
        for one in seen:
            if not one.deleted and one.path not in directories and not _sync(one.path, places):
                return False
        return all(_sync_directory(path, places) for path in directories)


def _sync(path: TreePath, directories: Directories) -> bool:
    try:
        status = directories.stat(path)
        if status is None or not (stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)):
            return status is None or stat.S_ISLNK(status.st_mode)  # a symbolic link is durable with its directory
        fd = os.open(name(path) or b".", READ, dir_fd=directories.holder(path))
    except OSError as error:
        return error.errno in NOT_THERE
    with opened(fd):
        if stat.S_IFMT(os.fstat(fd).st_mode) != stat.S_IFMT(status.st_mode):
            return False  # a user has replaced it since, and a FIFO can't be synced
        os.fsync(fd)
    return True


def _sync_directory(path: TreePath, directories: Directories) -> bool:
    """Sync a directory, or the nearest one above that still exists.

    Returns False if it can't be opened. Raises OSError.
    """
    for place in (path, *ancestors(path)):
        try:
            directory = directories.get(place)
        except OSError as error:
            if error.errno not in NOT_THERE:
                return False  # a file system was mounted there since
            continue
        os.fsync(directory)
        break
    return True
