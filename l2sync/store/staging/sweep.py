"""The sweep: it removes the retired files to which no bind mount can write, and none has written (decision 142).

Nobody can mount such a file any more, and a mount's source follows renames. So one later reading of the mount tables
settles all of them.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Callable
from functools import cached_property
from typing import TypeAlias

from l2sync.store.fs.bind_mounts import all_sources
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.in_use import InUse, check_moved_unused
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.fs.writers import current_test
from l2sync.store.private_area import RETIRED_AREA

from .retired_names import HOLDER, RETIRED_NAME, Stamp, stamp_of

Rescue: TypeAlias = Callable[[System, bytes, int, Stamp], None]
"""Moves a child of an open directory to a safe place. Raises OSError."""
IsIntact: TypeAlias = Callable[[bytes, bytes, int, Stamp], bool | None]
"""Whether an open directory's child has the content that it had at a path, with a stamp; None if that is unknown."""


class MountSnapshot:
    """All mounts, read at the first question. It holds for files that had left the tree by then."""

    @cached_property
    def _keys(self) -> set[bytes | tuple[int, int]]:
        keys = set[bytes | tuple[int, int]]()
        for source in all_sources():
            keys.add(_tail(source))
            if holder := HOLDER.search(source):
                keys.add(holder[0])
            if retired := RETIRED_NAME.search(source):
                keys.add((int(retired[1]), int(retired[2])))
        current_test().drop_snapshot()  # a file may have been opened through a mount that has just ended
        return keys

    def has(self, place: bytes, status: os.stat_result) -> bool:
        """Whether a file is mounted. ``place``: its path, or its holder's name. Raises OSError."""
        return _tail(place) in self._keys or (status.st_dev, status.st_ino) in self._keys

    def is_final(self, place: bytes, directory: int, stamp: Stamp) -> bool:
        """Whether a file in an open private directory is unchanged, and nobody can change it. Raises OSError."""
        child = os.path.basename(place)
        if self.has(place, status := os.lstat(child, dir_fd=directory)):
            return False
        try:
            check_moved_unused(child, directory, status)
        except InUse:
            return False
        return stamp_of(os.lstat(child, dir_fd=directory)) == stamp  # last: a writer may have come and gone


def _tail(path: bytes) -> bytes:
    """The last two names, one of which is unique. Users can rename the directories above them."""
    return b"/".join(path.rsplit(b"/", 2)[-2:])


def is_mounted(child: bytes, directory: int) -> bool:
    """Whether an open directory's child is or holds a mounted file. Slow: it reads all tables. Raises OSError."""
    status = os.lstat(child, dir_fd=directory)
    if stat.S_ISDIR(status.st_mode):
        inside = b"/%b/" % _tail(_place(child, directory))
        return any(inside in source for source in all_sources())
    return stat.S_ISREG(status.st_mode) and MountSnapshot().has(_place(child, directory), status)


def is_final(child: bytes, directory: int, stamp: Stamp) -> bool:
    """`MountSnapshot.is_final` for a single file. Slow: it reads all tables. Raises OSError."""
    return MountSnapshot().is_final(_place(child, directory), directory, stamp)


def _place(child: bytes, directory: int) -> bytes:
    return os.readlink(b"/proc/self/fd/%d" % directory) + b"/" + child


def sweep(beneath: Beneath, mounts: MountSnapshot | None = None, rescue: Rescue | None = None) -> None:
    """Remove the retired files that are final, and offer the others to ``rescue``. Never raises OSError."""
    mounts = mounts or MountSnapshot()
    for system in beneath.systems:
        with contextlib.suppress(OSError):
            _sweep(system, mounts, rescue)


def _sweep(system: System, mounts: MountSnapshot, rescue: Rescue | None) -> None:
    with opened(system.open(RETIRED_AREA, DIRECTORY)) as fd:
        for match in filter(None, map(RETIRED_NAME.fullmatch, map(os.fsencode, os.listdir(fd)))):
            child, stamp = match[0], (int(match[3]), int(match[4]))
            with contextlib.suppress(OSError):
                if mounts.is_final(RETIRED_AREA + b"/" + child, fd, stamp):
                    os.unlink(child, dir_fd=fd)
                elif rescue is not None:
                    rescue(system, child, fd, stamp)
