"""Finds files that are open for writing by their names. The agent removes and replaces none of them (decision 125)."""

from __future__ import annotations

import errno
import os
import stat

from l2sync.base.display_path import display_path

from .descriptor import opened
from .file_handle import FileHandle
from .lease_probe import LeaseFault
from .openat import DIRECTORY, NOT_THERE, open_beneath
from .writers import current_test, is_open_for_writing

_READ = os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC
_UNREADABLE = LeaseFault(
    "the agent may not read some files, and so can't ask whether they are open", "let the agent read all files"
)
_NO_FILE = (*NOT_THERE, errno.EXDEV, errno.ENAMETOOLONG)
"""Errors which mean that the name has no file of the tree."""


class InUse(OSError):
    """A file was left as it is, because a local process has it open for writing.

    ``below``: its path relative to the directory that was to go; empty if the file itself was to go.
    """

    def __init__(self, below: bytes = b"") -> None:
        which = f"{display_path(below)} in it" if below else "it"
        super().__init__(errno.ETXTBSY, f"{which} is open for writing: try again when the file is closed")
        self.below = below


def has_writer(child: bytes, directory: int) -> bool:
    """Whether an open directory's child is a regular file that is open for writing.

    Raises OSError if the file is there and could not be tested.
    """
    try:
        # By O_PATH first: the name may have become a device or a user's mount, and opening these has effects.
        with FileHandle(child, directory) as held:
            return stat.S_ISREG(held.status.st_mode) and _test(held.path, None, _READ)
    except OSError as error:
        if error.errno not in _NO_FILE:
            raise
        return False


def _test(path: bytes, directory: int | None, flags: int) -> bool:
    try:
        fd = os.open(path, flags, dir_fd=directory)
    except BlockingIOError:
        return True  # a file server holds a write lease for its client
    except PermissionError:  # an unreadable file can still be replaced
        with opened(os.open(path, flags | os.O_PATH, dir_fd=directory)) as fd:
            return current_test().is_open_without_lease(fd, _UNREADABLE)
    try:
        return is_open_for_writing(fd)
    finally:
        os.close(fd)


def check_unused(child: bytes, directory: int, status: os.stat_result) -> None:
    """Raise InUse if the child, which was seen as ``status``, is a file that is open for writing."""
    if stat.S_ISREG(status.st_mode) and has_writer(child, directory):
        raise InUse


def check_moved_unused(child: bytes, area: int, status: os.stat_result) -> None:
    """As `check_unused`, but cheaper: for a name in the staging area, which no user can give to another file."""
    if stat.S_ISREG(status.st_mode) and _test(child, area, _READ | os.O_NOFOLLOW):
        raise InUse


def check_all_unused(child: bytes, directory: int) -> None:
    """Raise InUse if the child, or a file at any depth below it, is open for writing. Mounts are skipped.

    Raises OSError if one could not be tested.
    """
    if has_writer(child, directory):
        raise InUse
    waiting = [child]
    while waiting:
        path = waiting.pop()
        try:
            fd = open_beneath(directory, path, DIRECTORY)
        except OSError as error:
            if error.errno not in _NO_FILE:
                raise
            continue
        with opened(fd), os.scandir(fd) as listing:
            for item in listing:
                below = os.fsencode(item.name)
                if item.is_dir(follow_symlinks=False):
                    waiting.append(path + b"/" + below)
                elif has_writer(below, fd):
                    raise InUse((path + b"/" + below)[len(child) + 1 :])
