"""Removes expendable files: ignored files that may be deleted together with their directory."""

from __future__ import annotations

import errno
import os
import stat

from l2sync.modtree import TreePath
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.in_use import InUse, check_all_unused
from l2sync.store.fs.openat import DIRECTORY, open_beneath, rewound, stat_beneath
from l2sync.store.fs.transit import is_transit
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.scan.listing import names_in
from l2sync.store.staging.swap import Raced, Swapper

_DEEPEST = 128
"""Levels of directories that are emptied. Each takes an open descriptor."""


def clear(swapper: Swapper, path: TreePath, directory: int, ignore: IgnoreMatcher, spare: tuple[bytes, int]) -> bool:
    """Empty an open directory of the tree if all that is left in it is expendable, and not open for writing.

    Returns whether it was emptied: else nothing is removed. ``spare``: an unused name in the staging area, and the
    descriptor of its directory.

    It never follows a link, and never enters another file system or another owner's directory: a user who may write to
    this directory could have given another user's directory an expendable name. Raises OSError, also if a part can't be
    removed; Raced.
    """
    owner = os.fstat(directory).st_uid
    found = list(names_in(rewound(directory)))
    if not all(ignore.expendable(TreePath(path + b"/" + child), below) for child, below in found):
        return False
    try:
        check_all_unused(b".", directory)
    except InUse:
        return False
    for child, below in list(names_in(rewound(directory))):
        # Checked again, because another thing may have taken the name.
        if ignore.expendable(TreePath(path + b"/" + child), below):
            _remove(swapper, child, below, directory, owner, spare)
    return True


def _remove(
    swapper: Swapper, child: bytes, is_directory: bool, above: int, owner: int, spare: tuple[bytes, int], depth: int = 1
) -> None:
    if not is_directory:
        status = stat_beneath(above, child)
        if stat.S_ISDIR(status.st_mode):
            raise Raced
        try:
            swapper.take(child, above, *spare, status)
        except InUse:
            raise Raced from None  # it was opened just now: the next commit finds its path
        return
    if depth > _DEEPEST:
        raise OSError(errno.ENAMETOOLONG, "ignored directories in it are nested too deeply to be removed")
    with opened(open_beneath(above, child, DIRECTORY)) as directory:  # of no other file system
        if is_transit(child, status := os.fstat(directory)):
            raise OSError(errno.EBUSY, f"its temporary directory {os.fsdecode(child)} may still hold a user's file")
        if status.st_uid != owner:
            raise OSError(errno.EPERM, "an ignored directory in it belongs to another user")
        for inner, below in list(names_in(rewound(directory))):
            _remove(swapper, inner, below, directory, owner, spare, depth + 1)
    os.rmdir(child, dir_fd=above)
