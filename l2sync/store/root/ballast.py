"""The ballast file `.l2sync/ballast`, which is removed when other programs have filled the file system (decision 141).

Even a deletion needs a few blocks: for its staging directory, the marker and perhaps the index.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Callable
from typing import TypeVar

from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.tree_root import System

_T = TypeVar("_T")
SIZE = 1 << 20
_NAME = b"ballast"
_NEW = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_AMPLE = 4 * SIZE


def release_ballast(system: System) -> None:
    """Remove the file, if there is one. Never raises OSError."""
    with contextlib.suppress(OSError):
        os.unlink(_NAME, dir_fd=system.private)


def with_ballast(system: System, action: Callable[[], _T]) -> _T:
    """Do something that leads to free space. If it lacks space, release the ballast and try again. Raises OSError."""
    try:
        return action()
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
    release_ballast(system)
    return action()


def restore_ballast(system: System, available: int) -> None:
    """Make the file, if it is missing and ample bytes are ``available``. Never raises OSError."""
    if available < _AMPLE:
        return
    with contextlib.suppress(OSError), opened(os.open(_NAME, _NEW, 0o600, dir_fd=system.private)) as fd:
        try:
            os.posix_fallocate(fd, 0, SIZE)
        except OSError:
            release_ballast(system)
