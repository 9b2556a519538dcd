"""Keeps users from choosing which directory a root's path leads to (decision 155)."""

from __future__ import annotations

import errno
import os
import stat
from collections import deque
from pathlib import Path
from shlex import quote

from l2sync.store.fs.descriptor import Descriptor
from l2sync.store.fs.openat import rewound

_MAX_LINKS = 40
_LOOKUP = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC
_MANY = -1
"""In place of a uid: a group, the users of an ACL, or all."""


def _is_empty(directory: int) -> bool:
    """Whether an open directory is known to hold no more than a new file system does."""
    try:
        with os.scandir(rewound(directory)) as listing:
            return all(entry.name == "lost+found" for entry in listing)
    except OSError:
        return False


def path_refusal(path: Path, root: int, is_replaced: bool, former: tuple[int, int, int] | None) -> str | None:
    """Why the open directory ``root`` must not become the root at ``path``; None if it may. Raises OSError.

    ``is_replaced``: the tree has had another root. ``former``: mode, user and group of that, if known.
    """
    renamers, may_be_linked = _resolve(path, root)
    if may_be_linked:
        remedy = f"if you mean to sync {os.path.realpath(path)}, set that as the tree's path"
        return f"the root {path} is behind a symbolic link that users can change; {remedy}"
    if is_replaced and renamers and not _is_harmless(root, renamers, former):
        step = "move its .l2sync out of the tree, and run" if os.path.lexists(path / ".l2sync") else "run"
        remedy = f"if this one is right, {step} mkdir -m 700 {quote(str(path / '.l2sync'))}"
        return f"the root {path} was replaced, maybe by a user; put back or mount the former one, or {remedy}"
    return None


def _is_harmless(root: int, renamers: set[int], former: tuple[int, int, int] | None) -> bool:
    """Whether these users gain nothing by putting a directory in the former root's place."""
    status = os.fstat(root)
    if former is not None and renamers == {status.st_uid} == {former[1]}:
        return True
    is_alike = former is not None and (stat.S_IFDIR | former[0], *former[1:]) == (
        status.st_mode,
        status.st_uid,
        status.st_gid,
    )
    is_new_disk = status.st_uid == 0 and os.stat("..", dir_fd=root).st_dev != status.st_dev
    return (is_alike or is_new_disk) and _is_empty(root)


def _resolve(path: Path, root: int) -> tuple[set[int], bool]:
    """Resolve a path by descriptors, so that the result holds for the open ``root`` whatever is renamed meanwhile.

    Returns the users who can replace a component, and whether one can have linked it to a directory that isn't his,
    or is out of his reach. Raises OSError: EAGAIN if the path leads elsewhere now.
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
    return renamers, bool(linkers - {owner}) or not is_reachable


def _renamers(directory: os.stat_result, entry: os.stat_result) -> set[int]:
    """The users who can replace an entry of a directory."""
    if not directory.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        return {directory.st_uid}
    return {directory.st_uid, entry.st_uid if directory.st_mode & stat.S_ISVTX else _MANY}
