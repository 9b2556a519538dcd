"""Finds out which users can have made a root's path lead to the directory that is open (decision 155)."""

from __future__ import annotations

import errno
import os
import stat
from collections import deque
from dataclasses import dataclass
from pathlib import Path

from l2sync.store.fs.descriptor import Descriptor

_MAX_LINKS = 40
_LOOKUP = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC
_MANY = -1
"""In place of a uid: a group, the users of an ACL, or all."""


@dataclass(frozen=True, slots=True)
class Resolution:
    """What users can have done to a path. The owner of its directory doesn't count, having access to it anyway."""

    may_be_renamed: bool
    """Whether one of them can replace a component."""
    may_be_linked: bool
    """Whether one of them can replace a symbolic link in it, which may then lead anywhere."""


def resolve(path: Path, root: int) -> Resolution:
    """Resolve a path by descriptors, so that the result holds for the open ``root`` whatever is renamed meanwhile.

    Raises OSError: EAGAIN if the path leads elsewhere now.
    """
    top = directory = Descriptor(os.open("/", _LOOKUP))
    # In a user namespace, the files of the host's root have the overflow uid.
    trusted, owner = {0, os.geteuid(), os.fstat(top).st_uid}, os.fstat(root).st_uid
    renamers, linkers, is_reachable = set[int](), set[int](), True
    names, links = deque(path.absolute().parts), 0
    while names:
        if (name := names.popleft()).startswith("/"):
            directory = top
            continue
        child = Descriptor(os.open(name, _LOOKUP, dir_fd=directory))
        above, status = os.fstat(directory), os.fstat(child)
        renamers |= _renamers(above, status) - trusted
        if linkers and above.st_uid != owner and not above.st_mode & stat.S_IXOTH:
            is_reachable = False
        if not stat.S_ISLNK(status.st_mode):
            directory = child
            continue
        if (links := links + 1) > _MAX_LINKS:
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
        linkers |= renamers
        names.extendleft(reversed(Path(os.readlink("", dir_fd=child)).parts))
    if not os.path.sameopenfile(directory, root):
        raise OSError(errno.EAGAIN, "it was replaced while it was opened")
    return Resolution(bool(renamers - {owner}), bool(linkers - {owner}) or not is_reachable)


def _renamers(directory: os.stat_result, entry: os.stat_result) -> set[int]:
    """The users who can replace an entry of a directory."""
    if not directory.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        return {directory.st_uid}
    return {directory.st_uid, entry.st_uid if directory.st_mode & stat.S_ISVTX else _MANY}
