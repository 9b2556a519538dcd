"""Watches on the files that leave the tree, until a probe has shown that nothing refers to them (decision 142).

A write through a mount can keep size and time. An old file with an unbroken watch has had none; any other is read.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Container
from contextlib import suppress
from weakref import WeakKeyDictionary

from l2sync.store.fs.file_handle import FileHandle
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.write_watch import OLD_FILES, Watch

_ALWAYS = 1 << 20
"""A file of this size (bytes) is watched beyond the budget, since reading it would take long."""
_RESERVE = 16
"""Watches that are given back when the kernel grants no more. A probe needs one."""
_MIN_CROWD = 256
_MAX_REMOVED = 1024
"""At a time: each removal is an event, and the queue is bounded."""


class OldFileWatches:
    """Those of one tree. Each began while its file had the content that the agent meant to replace."""

    def __init__(self) -> None:
        self._watches: dict[tuple[int, int], Watch] = {}
        """By device and inode, oldest first."""
        self._kept, self._is_exhausted = 0, False

    @property
    def is_crowded(self) -> bool:
        """Whether the old files should be settled now, so that those of the next commit get watches."""
        return len(self._watches) - self._kept > max(OLD_FILES.budget, _MIN_CROWD)

    def add(self, file: FileHandle) -> None:
        """Begin anew to watch a regular file. Call this before its content is known to be unchanged."""
        self.remove(status := file.status)
        if status.st_size < _ALWAYS and (self._is_exhausted or not OLD_FILES.budget):
            return
        if (watch := OLD_FILES.add(file.fd)).number >= 0:
            self._watches[status.st_dev, status.st_ino] = watch
        else:
            self._is_exhausted = True
            OLD_FILES.remove(*(self._watches.popitem()[1] for _ in range(min(_RESERVE, len(self._watches)))))

    def add_child(self, child: bytes, directory: int) -> None:
        """As `add`, for an open directory's child of any kind. Raises nothing."""
        with suppress(OSError), FileHandle(child, directory) as file:
            if stat.S_ISREG(file.status.st_mode):
                self.add(file)

    def is_unwritten(self, status: os.stat_result) -> bool | None:
        """Whether a file's watch is unbroken; None if it has none. A mapping breaks it only when it ends."""
        if (watch := self._watches.get((status.st_dev, status.st_ino))) is None:
            return None
        OLD_FILES.collect()
        return not watch.is_broken

    def remove(self, status: os.stat_result) -> None:
        """End a file's watch, if it has one."""
        if (watch := self._watches.pop((status.st_dev, status.st_ino), None)) is not None:
            OLD_FILES.remove(watch)

    def clear(self, except_for: Container[int] = ()) -> None:
        """End the watches, except those of some inodes."""
        ended = [self._watches.pop(key) for key in list(self._watches) if key[1] not in except_for]
        for at in range(0, len(ended), _MAX_REMOVED):
            OLD_FILES.remove(*ended[at : at + _MAX_REMOVED])
        self._kept, self._is_exhausted = len(self._watches), False


_trees = WeakKeyDictionary[Beneath, OldFileWatches]()


def watches_of(beneath: Beneath) -> OldFileWatches:
    """The watches on a tree's old files."""
    if (watches := _trees.get(beneath)) is None:
        watches = _trees[beneath] = OldFileWatches()
        beneath.on_close.append(watches.clear)
    return watches
