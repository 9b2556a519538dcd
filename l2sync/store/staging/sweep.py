"""Removes the retired files to which no bind mount can write, and none has written (decision 142).

Nobody can mount such a file any more, and a mount's source follows renames. So one later reading of the mount tables
shows all of their mounts that are in any, and `references` finds the others.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable
from functools import cache, cached_property
from typing import NamedTuple, TypeAlias

from l2sync.modtree import TreePath, name
from l2sync.store.fs.bind_mounts import all_sources
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.in_use import InUse, check_moved_unused
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.fs.writers import current_test
from l2sync.store.private_area import RETIRED_AREA

from .annexes import annexes_of, old_file_areas
from .old_file_watches import OldFileWatches, watches_of
from .references import Candidate, References
from .retired_names import HOLDER, RETIRED_NAME, Stamp, candidate, outdated_stamp, retired_inode, stamp_of
from .stuck_files import stuck_files

Remove: TypeAlias = Callable[[bytes, int], None]
"""Disposes of a child of an open directory for good. Raises OSError."""


class Rescue(NamedTuple):
    """What a sweep does with a child of an open directory that may have been written to. Both raise OSError."""

    is_intact: Callable[[System, int, bytes, int, Stamp], bool | None]
    """Whether it has the content that its former inode had with a stamp; None if that is unknown."""
    move: Callable[[System, bytes, int, Stamp], None]
    """Moves it to a safe place."""


class MountSnapshot:
    """All mounts, read at the first question. It holds for files that had left the tree by then."""

    def __init__(self) -> None:
        self.references: Callable[[System], References] = cache(References)
        """The mounts of a file system that no table shows, and all other references."""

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
        """Whether an open private directory's child is unchanged, has no writer, and is in no table. Raises OSError."""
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


def unlink(child: bytes, directory: int) -> None:
    """The plain `Remove`."""
    os.unlink(child, dir_fd=directory)


def sweep(beneath: Beneath, mounts: MountSnapshot | None = None, rescue: Rescue | None = None) -> None:
    """Remove the retired files that are final, and offer the others to ``rescue``. Never raises OSError.

    Without ``rescue``, those stay that would have to be read.
    """
    mounts = mounts or MountSnapshot()
    for system in old_file_areas(beneath):
        with contextlib.suppress(OSError):
            sweep_area(system, watches_of(beneath), mounts, rescue)
    if rescue is None:
        annexes_of(beneath).remove_empty()


def sweep_area(
    system: System,
    watches: OldFileWatches,
    mounts: MountSnapshot,
    rescue: Rescue | None,
    only: bytes | None = None,
    remove: Remove = unlink,
) -> None:
    """As `sweep`, for one file system or annex. ``only``: the name of a single file. Raises OSError."""
    references, stuck, final = mounts.references(system), stuck_files(system), list[Candidate]()
    try:
        postponed = references.postponed  # first: that may put files back
        children = [only] if only else _retired_names(system)
    except OSError as error:
        for child in _retired_names(system):
            stuck.add(RETIRED_AREA + b"/" + child, error)
        raise
    if not only:
        stuck.keep_only(RETIRED_AREA, {RETIRED_AREA + b"/" + child for child in children})
    with opened(system.open(RETIRED_AREA, DIRECTORY)) as fd:
        for match in filter(None, map(RETIRED_NAME.fullmatch, children)):
            child, stamp = match[0], (int(match[3]), int(match[4]))
            if (place := TreePath(RETIRED_AREA + b"/" + child)) in postponed:
                continue
            try:
                status = os.lstat(child, dir_fd=fd)
                if rescue is None and not watches.is_unbroken(status):
                    continue
                if references.is_pinned(place, status):
                    if stamp_of(status) == stamp:
                        continue
                elif mounts.is_final(place, fd, stamp) and (
                    not references.was_pinned(place)
                    or watches.is_unbroken(status)
                    or (rescue and rescue.is_intact(system, retired_inode(child), child, fd, stamp) is not False)
                ):
                    final.append(candidate(place, status))
                    continue
                if rescue is not None:
                    rescue.move(system, child, fd, stamp)
                    stuck.note_success(place)
            except OSError as error:
                references.note_failure(place, error)
    for (place, status, _), fd in references.unreferenced(final):
        child, stamp = name(place), stamp_of(status)
        try:
            if watches.is_unbroken(status) or references.was_pinned(place):
                is_intact = True
            elif rescue is None:
                continue
            elif not (is_intact := rescue.is_intact(system, retired_inode(child), child, fd, stamp) is not False):
                rescue.move(system, child, fd, outdated_stamp(stamp))
            if is_intact:
                watches.remove(status)
                remove(child, fd)
        except OSError as error:
            stuck.add(place, error)


def _retired_names(system: System) -> list[bytes]:
    with contextlib.suppress(FileNotFoundError), opened(system.open(RETIRED_AREA, DIRECTORY)) as fd:
        return list(filter(RETIRED_NAME.fullmatch, map(os.fsencode, os.listdir(fd))))
    return []
