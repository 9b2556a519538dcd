"""The mark of a staging directory in which one file is a user's, and could not be renamed to say so."""

from __future__ import annotations

import os
import stat

_MARK = stat.S_ISUID
_unwritten: set[tuple[int, int]] = set()
"""Device and inode of the directories whose mode could not take the mark."""


def mark(area: int) -> None:
    """Mark an open directory: in its mode, or else until the process ends. It needs no descriptor and no space."""
    status = os.fstat(area)
    try:
        os.fchmod(area, stat.S_IMODE(status.st_mode) | _MARK)
    except OSError:
        _unwritten.add((status.st_dev, status.st_ino))


def is_marked(area: int) -> bool:
    """Whether an open directory has the mark. Raises OSError."""
    status = os.fstat(area)
    return bool(status.st_mode & _MARK) or (status.st_dev, status.st_ino) in _unwritten


def forget(area: int) -> None:
    """The directory is about to be removed, and its inode number may be used again. Raises OSError."""
    if _unwritten:
        status = os.fstat(area)
        _unwritten.discard((status.st_dev, status.st_ino))
