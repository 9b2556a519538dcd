"""Frees the space of large removed files later, when nothing waits for it (decision 46).

To free 1 GiB takes about 0.15 s of processor time. If several nodes share processors, the last of them would show its
new version that much later.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable

from l2sync.store.fs.descriptor import close_in_background
from l2sync.store.fs.tree_root import Beneath

from .retired_files import retire
from .retired_names import stamp_of
from .sweep import is_final

LARGE = 16 << 20
"""From this size on (bytes), freeing a file takes longer than putting one in its place."""
MOST = 32
"""Number of files that are held. More than these are freed at once."""
_HUGE = 128 << 20
"""From this size on (bytes), freeing a file would hold up small changes noticeably."""
_HOLD = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC


class DeferredFree:
    """Removes files, and holds the large ones open until `finish`. After a crash the kernel frees them."""

    def __init__(self, recycle: Callable[[bytes, int, os.stat_result], bool]) -> None:
        """``recycle`` is offered each large file first, as in `remove`. It returns whether it has moved it away."""
        self._held: list[int] = []
        self._recycle = recycle

    @property
    def waiting(self) -> bool:
        """Whether there is anything to be freed."""
        return bool(self._held)

    def remove(self, beneath: Beneath, child: bytes, directory: int, status: os.stat_result) -> None:
        """Remove a file or link from an open directory. ``status``: what stat shows of it. Raises OSError."""
        # Only a large file's space is worth a reading of the mount tables of its own.
        if status.st_size < LARGE or status.st_nlink > 1 or not is_final(child, directory, stamp_of(status)):
            retire(beneath, child, directory, stamp_of(status))
            return
        if self._recycle(child, directory, status):
            return
        if len(self._held) < MOST:
            with contextlib.suppress(OSError):
                self._held.append(os.open(child, _HOLD, dir_fd=directory))
        os.unlink(child, dir_fd=directory)

    def finish(self) -> None:
        """Free the space of the files that are held."""
        while self._held:
            fd = self._held.pop()
            if _can_wait(fd):
                close_in_background(fd)
            else:
                os.close(fd)


def _can_wait(fd: int) -> bool:
    """Whether a removed file takes long to free, and nothing is likely to need its space meanwhile."""
    with contextlib.suppress(OSError):
        size, space = os.fstat(fd).st_blocks * 512, os.fstatvfs(fd)
        return size >= _HUGE and space.f_bavail * space.f_frsize >= 4 * size
    return False
