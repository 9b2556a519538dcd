"""The Python twins of files.c: the system calls for many small files in one go.

Each name is that of a child of an open directory; any other raises ValueError before a file is touched. An error at one
file only shows in its result. The caller repeats the work in a way that reports the error.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import stat
import struct
from collections.abc import Sequence
from typing import TypeAlias

NewFile: TypeAlias = tuple[bytes, int, int, int, int, bytes | memoryview]
"""Name, permission bits, user, group, modification time (ns since 1970), and content."""

_BLOCK = 4096
_ZEROS = bytes(_BLOCK)
_NO_OWNER = 0xFFFFFFFF
_CREATE = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_RENAME_NOREPLACE = 1
_OPENAT2 = 437
_RESOLVE_NO_XDEV, _RESOLVE_NO_SYMLINKS, _RESOLVE_BENEATH = 0x01, 0x04, 0x08
_HOW = struct.pack(
    "=QQQ", os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, 0, _RESOLVE_NO_XDEV | _RESOLVE_NO_SYMLINKS | _RESOLVE_BENEATH
)
_SIGNATURE = struct.Struct(">QQqIqIIII")
_SECOND = 1_000_000_000

_libc = ctypes.CDLL(None)


def _check_name(name: bytes) -> None:
    if name in (b"", b".", b"..") or ord("/") in name or 0 in name:
        raise ValueError("no name of a directory's child")


def write_files(directory: int, files: Sequence[NewFile]) -> list[int | None]:
    """Create files with their content, owner, mode and time. Blocks of zeros become holes.

    Returns each file's inode; None if its name is taken, or if it failed and was removed again.
    """
    for name, mode, uid, gid, mtime_ns, _ in files:
        _check_name(name)
        if not (0 <= mode <= 0o777 and 0 <= uid < _NO_OWNER and 0 <= gid < _NO_OWNER and mtime_ns >= 0):
            raise ValueError("an attribute beyond its bounds")
    return [_write_file(directory, *file) for file in files]


def _write_file(
    directory: int, name: bytes, mode: int, uid: int, gid: int, mtime_ns: int, data: bytes | memoryview
) -> int | None:
    try:
        fd = os.open(name, _CREATE, mode | 0o600, dir_fd=directory)
    except OSError:
        return None
    try:
        try:
            _write_sparse(fd, memoryview(data))
            return _set_attributes(fd, mode, uid, gid, mtime_ns)
        finally:
            os.close(fd)
    except OSError:
        with contextlib.suppress(OSError):
            os.unlink(name, dir_fd=directory)
        return None


def _write_sparse(fd: int, data: memoryview) -> None:
    start, size = 0, len(data)
    for at in range(0, size, _BLOCK) if size >= _BLOCK else ():
        if not data[at] and bytes(data[at : at + _BLOCK]) == _ZEROS[: size - at]:
            if not start:
                os.ftruncate(fd, size)
            _write_range(fd, data, start, at)
            start = at + _BLOCK
    _write_range(fd, data, start, size)


def _write_range(fd: int, data: memoryview, start: int, end: int) -> None:
    while start < end:
        start += os.pwrite(fd, data[start:end], start)


def _set_attributes(fd: int, wanted: int, uid: int, gid: int, mtime_ns: int) -> int:
    """Narrow the mode, set the owner, widen the mode: nobody gets a right in between. Returns the inode."""
    status = os.fstat(fd)
    mode = stat.S_IMODE(status.st_mode)
    if mode & ~wanted:
        os.fchmod(fd, mode := mode & wanted)
    if status.st_uid != uid or status.st_gid != gid:
        os.fchown(fd, uid, gid)
    if mode != wanted:
        os.fchmod(fd, wanted)
    os.utime(fd, ns=(mtime_ns, mtime_ns))
    return status.st_ino


def rename_files(source: int, target: int, names: Sequence[tuple[bytes, bytes]]) -> list[bool]:
    """Move files, each given by its old and its new name, to another directory. Returns which of them were moved.

    Nothing is ever replaced.
    """
    for old, new in names:
        _check_name(old)
        _check_name(new)
    return [_libc.renameat2(source, old, target, new, _RENAME_NOREPLACE) == 0 for old, new in names]


def read_signatures(directory: int, names: Sequence[bytes]) -> list[bytes]:
    """The signatures (see store/fs/stat) of a directory's children; empty for one that can't be reached.

    No symbolic link is followed, and no file system is asked that is mounted at a name.
    """
    for name in names:
        _check_name(name)
    return [_read_signature(directory, name, crossing=False) for name in names]


def lstat_signatures(directory: int, names: Sequence[bytes]) -> list[bytes]:
    """As `read_signatures`, with one system call for each name instead of three. It asks mounted file systems."""
    for name in names:
        _check_name(name)
    return [_read_signature(directory, name, crossing=True) for name in names]


def _stat_beneath(directory: int, name: bytes) -> os.stat_result:
    fd = _libc.syscall(_OPENAT2, directory, name, _HOW, len(_HOW))
    if fd < 0:
        raise OSError
    try:
        return os.fstat(fd)
    finally:
        os.close(fd)


def _read_signature(directory: int, name: bytes, crossing: bool) -> bytes:
    try:
        status = os.lstat(name, dir_fd=directory) if crossing else _stat_beneath(directory, name)
    except OSError:
        return b""
    identity = (0, 0) if stat.S_ISDIR(status.st_mode) else (status.st_ino, status.st_size)
    times = (*divmod(status.st_mtime_ns, _SECOND), *divmod(status.st_ctime_ns, _SECOND))
    return _SIGNATURE.pack(*identity, *times, status.st_mode, status.st_uid, status.st_gid)
