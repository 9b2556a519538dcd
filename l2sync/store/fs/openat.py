"""System calls that Python lacks. They act below an open directory, and never go through a symbolic link."""

from __future__ import annotations

import ctypes
import errno
import os
import stat
from contextlib import suppress
from functools import lru_cache

from .descriptor import opened
from .libc import checked, is_fuse, libc
from .statx import refresh_status

_OPENAT2 = 437
_RESOLVE_NO_XDEV = 0x01
_RESOLVE_NO_SYMLINKS = 0x04
_RESOLVE_BENEATH = 0x08
_RESOLVE = _RESOLVE_NO_SYMLINKS | _RESOLVE_BENEATH
_LONGEST = 4000
"""The kernel takes no path of 4096 bytes or more in one call. Longer ones are opened in steps."""
_MAX_ATTEMPTS = 3
"""``openat2`` fails with EAGAIN after a race with a rename, but also for as long as a process holds a lease."""

_SYNC_FILE_RANGE_WRITE = 2

RENAME_NOREPLACE = 1
RENAME_EXCHANGE = 2
CONTENDED = 1 << 16
"""Not the kernel's: with RENAME_NOREPLACE, it says that users may create the new name at any moment."""

DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
NOT_THERE = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
"""Errors of opening a directory that mean that there is none (ELOOP: a symbolic link is in the way)."""

NO_RENAME_FLAGS = (errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP)
"""Errors of file systems whose rename takes no flags: NFS, many FUSE file systems, OpenZFS before 2.2."""


class Swapped(OSError):
    """The file at a path is not the one that was checked."""

    def __init__(self, path: str) -> None:
        super().__init__(errno.ESTALE, "something else is there now", path)


class CrossDevice(OSError):
    """EXDEV of a rename or link: the two directories are in different rename domains. See `transit`."""

    def __init__(self, path: str) -> None:
        super().__init__(errno.EXDEV, os.strerror(errno.EXDEV), path)


class NoSafeRename(OSError):
    """The file system can't give a file a name without replacing what has it (decision 156)."""

    def __init__(self) -> None:
        cause = "its file system allows neither hard links nor RENAME_NOREPLACE, so a local save could be overwritten"
        super().__init__(errno.EOPNOTSUPP, f"it is not written: {cause}; move the tree to another file system")


class _OpenHow(ctypes.Structure):
    _fields_ = (("flags", ctypes.c_uint64), ("mode", ctypes.c_uint64), ("resolve", ctypes.c_uint64))


_HOW_SIZE = ctypes.sizeof(_OpenHow)


@lru_cache(64)
def _how(flags: int, mode: int, crossing: bool) -> object:
    """A pointer to the last argument of ``openat2``."""
    return ctypes.byref(_OpenHow(flags | os.O_CLOEXEC, mode, _RESOLVE if crossing else _RESOLVE | _RESOLVE_NO_XDEV))


def open_beneath(directory: int, path: bytes, flags: int, mode: int = 0, crossing: bool = False) -> int:
    """Open a path below ``directory`` by ``openat2``, on the same file system unless ``crossing``.

    Raises OSError: ELOOP at a symbolic link, EXDEV at another file system; with O_NONBLOCK, BlockingIOError if a
    process holds a lease on the file. Without that flag, the call would wait for up to `lease-break-time`.
    """
    while len(path) > _LONGEST:
        cut = path.rfind(b"/", 0, _LONGEST)
        half = open_beneath(directory, path[:cut], os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC, 0, crossing)
        with opened(half) as step:
            return open_beneath(step, path[cut + 1 :], flags, mode, crossing)
    return _openat2(directory, path or b".", _how(flags, mode, crossing))


def _openat2(directory: int, path: bytes, how: object) -> int:
    attempts = 0
    while (fd := int(libc.syscall(_OPENAT2, directory, path, how, _HOW_SIZE))) < 0:
        code = ctypes.get_errno()
        attempts += code == errno.EAGAIN
        if code not in (errno.EAGAIN, errno.EINTR) or attempts == _MAX_ATTEMPTS:
            raise OSError(code, os.strerror(code), os.fsdecode(path))
    return fd


_LOOK = _how(os.O_PATH | os.O_NOFOLLOW, 0, False)


def stat_beneath(directory: int, child: bytes) -> os.stat_result:
    """The status of a directory's child, links not followed. It never asks a file system that is mounted there.

    A user's file system (FUSE) need not answer, and would block the agent (decision 50). Raises OSError: EXDEV if one
    is mounted there.
    """
    fd = _openat2(directory, child, _LOOK)
    try:
        return os.fstat(fd)
    finally:
        os.close(fd)


def rename_beneath(old: bytes, old_directory: int, new: bytes, new_directory: int, flags: int) -> None:
    """Move a child of one open directory to another by ``renameat2``. Raises CrossDevice, OSError.

    Where RENAME_NOREPLACE is unsupported, a `CONTENDED` name is made by a link, and any other is checked just before a
    plain rename. RENAME_EXCHANGE has no such substitute: it fails with one of `NO_RENAME_FLAGS`.
    """
    if libc.renameat2(old_directory, old, new_directory, new, flags & ~CONTENDED) == 0:
        return
    code = ctypes.get_errno()
    if code == errno.EXDEV:
        raise CrossDevice(os.fsdecode(new))
    if flags & RENAME_NOREPLACE and code in NO_RENAME_FLAGS:
        if flags & CONTENDED and _move_by_link(old, old_directory, new, new_directory):
            return
        try:
            stat_beneath(new_directory, new)
        except FileNotFoundError:
            rename_beneath(old, old_directory, new, new_directory, 0)
            return
        code = errno.EEXIST
    raise OSError(code, os.strerror(code), os.fsdecode(new))


def _move_by_link(old: bytes, old_directory: int, new: bytes, new_directory: int) -> bool:
    """Rename by link(2), which replaces nothing. Raises CrossDevice, NoSafeRename, OSError.

    Returns False for a directory, whose rename can replace only an empty one.
    """
    try:
        os.link(old, new, src_dir_fd=old_directory, dst_dir_fd=new_directory, follow_symlinks=False)
    except OSError as error:
        if error.errno == errno.EXDEV:
            raise CrossDevice(os.fsdecode(new)) from error
        if error.errno not in (errno.EPERM, errno.ENOSYS, errno.EOPNOTSUPP):
            raise
        if stat.S_ISDIR(stat_beneath(old_directory, old).st_mode):
            return False
        raise NoSafeRename from error
    with suppress(OSError):  # the file has its name, and the old one goes with the staging area
        os.unlink(old, dir_fd=old_directory)
    refresh_status(new, new_directory)
    return True


def rewound(directory: int) -> int:
    """Prepare an open directory for a listing, and return it. Else Btrfs omits what was added since it was opened."""
    os.lseek(directory, 0, os.SEEK_SET)
    return directory


def start_writeback(fd: int) -> None:
    """Have the kernel begin to write a file's dirty pages, without waiting. Errors show at the next fsync."""
    libc.sync_file_range(fd, ctypes.c_int64(0), ctypes.c_int64(0), _SYNC_FILE_RANGE_WRITE)


def sync_file_system(directory: int) -> None:
    """Make everything durable that was written to the file system of an open directory. Raises OSError.

    On FUSE, only that directory: `syncfs` succeeds there without asking the server. The caller has to fsync all else.
    """
    checked(libc.syncfs(directory))
    if is_fuse(directory):
        os.fsync(directory)
