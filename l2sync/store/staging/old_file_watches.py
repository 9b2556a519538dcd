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

_ALWAYS_WATCHED_SIZE = 1 << 20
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
        self._carried_over = 0
        """Their number after the last `clear`."""
        self._is_exhausted = False
        self.has_new = False
        """Whether a file has left the tree since then."""

    @property
    def is_crowded(self) -> bool:
        """Whether the old files should be settled now, so that those of the next commit get watches."""
        return len(self._watches) - self._carried_over > max(OLD_FILES.budget, _MIN_CROWD)

    def add(self, fd: int, status: os.stat_result) -> None:
        """Begin anew to watch an open regular file. Call this before its content is known to be unchanged."""
        self.remove(status)
        self.has_new = True
        if status.st_size < _ALWAYS_WATCHED_SIZE and (self._is_exhausted or not OLD_FILES.budget):
            return
        if (watch := OLD_FILES.add(fd)).number >= 0:
            self._watches[status.st_dev, status.st_ino] = watch
        else:
            self._is_exhausted = True
            OLD_FILES.remove(*(self._watches.popitem()[1] for _ in range(min(_RESERVE, len(self._watches)))))

    def add_child(self, child: bytes, directory: int) -> None:
        """As `add`, for an open directory's child of any kind. Raises nothing."""
        with suppress(OSError), FileHandle(child, directory) as file:
            if stat.S_ISREG(file.status.st_mode):
                self.add(file.fd, file.status)

    def is_unbroken(self, status: os.stat_result) -> bool:
        """Whether a file has a watch that has seen no write. A mapping is seen only when it ends."""
        return (status.st_dev, status.st_ino) in self._watches and not self.is_broken(status)

    def is_broken(self, status: os.stat_result) -> bool:
        """Whether a file has a watch that has seen a write, or has lost events."""
        if (watch := self._watches.get((status.st_dev, status.st_ino))) is None:
            return False
        OLD_FILES.collect()
        return watch.is_broken

    def remove(self, status: os.stat_result) -> None:
        """End a file's watch, if it has one."""
        if (watch := self._watches.pop((status.st_dev, status.st_ino), None)) is not None:
            OLD_FILES.remove(watch)

    def clear(self, except_for: Container[int] = ()) -> None:
        """End the watches, except those of some inodes."""
        ended = [self._watches.pop(key) for key in list(self._watches) if key[1] not in except_for]
        for at in range(0, len(ended), _MAX_REMOVED):
            OLD_FILES.remove(*ended[at : at + _MAX_REMOVED])
        self._carried_over, self._is_exhausted, self.has_new = len(self._watches), False, False


_trees = WeakKeyDictionary[Beneath, OldFileWatches]()


def watches_of(beneath: Beneath) -> OldFileWatches:
    """The watches on a tree's old files."""
    if (watches := _trees.get(beneath)) is None:
        watches = _trees[beneath] = OldFileWatches()
        beneath.on_close.append(watches.clear)
    return watches
