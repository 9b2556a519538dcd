"""Marks in the mode of a staging or transit directory, which say that a staged name may have a user's file.

Setting one needs no descriptor and no space.
"""

from __future__ import annotations

import contextlib
import os
import stat

_STRAY = stat.S_ISUID
_EXCHANGING = stat.S_ISVTX
_unwritten: set[tuple[int, int]] = set()
"""Device and inode of the directories with a stray whose mode could not take the mark."""


def mark_stray(area: int) -> None:
    """A file in this open directory may be a user's, and its name doesn't say so. Raises OSError."""
    status = os.fstat(area)
    try:
        os.fchmod(area, stat.S_IMODE(status.st_mode) | _STRAY)
    except OSError:
        _unwritten.add((status.st_dev, status.st_ino))


def unmark_stray(area: int) -> None:
    """Undo `mark_stray`. Never raises OSError: a mark that stays only sends the agent's own files aside."""
    with contextlib.suppress(OSError):
        forget(area)
        os.fchmod(area, stat.S_IMODE(os.fstat(area).st_mode) & ~_STRAY)


def holds_stray(area: int) -> bool:
    """Whether an open directory has the mark of `mark_stray`. Raises OSError."""
    status = os.fstat(area)
    return bool(status.st_mode & _STRAY) or (status.st_dev, status.st_ino) in _unwritten


def forget(area: int) -> None:
    """The directory is about to be removed, and its inode number may be used again. Raises OSError."""
    if _unwritten:
        status = os.fstat(area)
        _unwritten.discard((status.st_dev, status.st_ino))


def set_exchanging(area: int, on: bool) -> None:
    """Begin or end the time in which a commit exchanges the files of a staging directory. Never raises OSError."""
    with contextlib.suppress(OSError):
        mode = stat.S_IMODE(os.fstat(area).st_mode)
        os.fchmod(area, mode | _EXCHANGING if on else mode & ~_EXCHANGING)


def was_exchanging(area: int) -> bool:
    """Whether the agent was killed while it exchanged the files of a staging directory. Raises OSError."""
    return bool(os.fstat(area).st_mode & _EXCHANGING)
