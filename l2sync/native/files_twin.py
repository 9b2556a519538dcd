"""The Python twins of files.c: the system calls for many small files in one go.

Each name is that of a child of an open directory; any other raises ValueError before a file is touched. An error at one
file only shows in its result. The caller repeats the work in a way that reports the error.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import fcntl
import os
import signal
import stat
import struct
from collections.abc import Sequence
from typing import TypeAlias

from blake3 import blake3

from .entries_twin import MAX_SECONDS, MAX_SMALL_FILE, pack_scanned

NewFile: TypeAlias = tuple[bytes, int, int, int, int, bytes | memoryview]
"""Name, permission bits, user, group, modification time (ns since 1970), and content."""
ScannedFile: TypeAlias = tuple[bytes, bytes, bytes, bytes]
"""Signature, packed entry (see `pack_scanned`), chunk list, and content."""

_READ = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_LISTING_SIZE = 32 << 10
_DIRENT = struct.Struct("=16xHB")
_DT_UNKNOWN, _DT_DIR = 0, 4
_BLOCK = 4096
_ZEROS = bytes(_BLOCK)
_NO_OWNER = 0xFFFFFFFF
_CREATE = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
RENAME_NOREPLACE, RENAME_EXCHANGE = 1, 2
_OPENAT2 = 437
_RESOLVE_NO_XDEV, _RESOLVE_NO_SYMLINKS, _RESOLVE_BENEATH = 0x01, 0x04, 0x08
SIGNATURE = struct.Struct(">QQqIqIIII")
_SECOND = 1_000_000_000

_libc = ctypes.CDLL(None, use_errno=True)


def check_name(name: bytes) -> None:
    """Raise ValueError unless this is the name of a directory's child."""
    if name in (b"", b".", b"..") or ord("/") in name or 0 in name:
        raise ValueError("no name of a directory's child")


def check_attributes(mode: int, uid: int, gid: int, mtime_ns: int) -> None:
    """Raise ValueError unless the loops can give a file these attributes."""
    if not (0 <= mode <= 0o777 and 0 <= uid < _NO_OWNER and 0 <= gid < _NO_OWNER and mtime_ns >= 0):
        raise ValueError("an attribute beyond its bounds")


def write_files(directory: int, files: Sequence[NewFile]) -> list[int | None]:
    """Create files with their content, owner, mode and time. Blocks of zeros become holes.

    Returns each file's inode; None if its name is taken, or if it failed and was removed again.
    """
    for name, mode, uid, gid, mtime_ns, _ in files:
        check_name(name)
        check_attributes(mode, uid, gid, mtime_ns)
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
        check_name(old)
        check_name(new)
    return [rename(source, old, target, new, RENAME_NOREPLACE) for old, new in names]


def rename(source: int, old: bytes, target: int, new: bytes, flags: int) -> bool:
    """Whether renameat2(2) has succeeded."""
    return bool(_libc.renameat2(source, old, target, new, flags) == 0)


def read_signatures(directory: int, names: Sequence[bytes]) -> list[bytes]:
    """The signatures (see store/fs/stat) of a directory's children; empty for one that can't be reached.

    No symbolic link is followed, and no file system is asked that is mounted at a name.
    """
    for name in names:
        check_name(name)
    return [_read_signature(directory, name, crossing=False) for name in names]


def lstat_signatures(directory: int, names: Sequence[bytes]) -> list[bytes]:
    """As `read_signatures`, with one system call for each name instead of three. It asks mounted file systems."""
    for name in names:
        check_name(name)
    return [_read_signature(directory, name, crossing=True) for name in names]


def are_missing(directory: int, names: Sequence[bytes]) -> list[bool]:
    """For each name, whether a directory has no such child (ENOENT). No file system is asked that is mounted there."""
    for name in names:
        check_name(name)
    return [_is_missing(directory, name) for name in names]


def _is_missing(directory: int, name: bytes) -> bool:
    try:
        os.close(open_beneath(directory, name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC))
    except OSError as error:
        return error.errno == errno.ENOENT
    return False


def open_beneath(directory: int, name: bytes, flags: int) -> int:
    """Open a child that is no symbolic link and no mount point. Raises OSError."""
    how = struct.pack("=QQQ", flags, 0, _RESOLVE_NO_XDEV | _RESOLVE_NO_SYMLINKS | _RESOLVE_BENEATH)
    fd: int = _libc.syscall(_OPENAT2, directory, name, how, len(how))
    if fd < 0:
        raise OSError(code := ctypes.get_errno(), os.strerror(code))
    return fd


def _stat_beneath(directory: int, name: bytes) -> os.stat_result:
    fd = open_beneath(directory, name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        return os.fstat(fd)
    finally:
        os.close(fd)


def _read_signature(directory: int, name: bytes, crossing: bool) -> bytes:
    try:
        status = os.lstat(name, dir_fd=directory) if crossing else _stat_beneath(directory, name)
    except OSError:
        return b""
    return signature(status)


def signature(status: os.stat_result) -> bytes:
    """See store/fs/stat."""
    identity = (0, status.st_ino) if stat.S_ISDIR(status.st_mode) else (status.st_ino, status.st_size)
    times = (*divmod(status.st_mtime_ns, _SECOND), *divmod(status.st_ctime_ns, _SECOND))
    return SIGNATURE.pack(*identity, *times, status.st_mode, status.st_uid, status.st_gid)


def read_directory(directory: int) -> list[tuple[bytes, bool]]:
    """The next names in an open directory, each with whether it is a directory; none at the end. Raises OSError."""
    listing, found = ctypes.create_string_buffer(_LISTING_SIZE), list[tuple[bytes, bool]]()
    while not found and (size := _libc.getdents64(directory, listing, _LISTING_SIZE)):
        if size < 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        at, data = 0, listing.raw
        while at < size:
            length, kind = _DIRENT.unpack_from(data, at)
            name = data[at + _DIRENT.size : data.index(0, at + _DIRENT.size)]
            with contextlib.suppress(OSError):
                if kind == _DT_UNKNOWN and stat.S_ISDIR(os.lstat(name, dir_fd=directory).st_mode):
                    kind = _DT_DIR
            if name not in (b".", b".."):
                found.append((name, kind == _DT_DIR))
            at += length
    return found


def scan_files(
    directory: int, names: Sequence[bytes], prefix: bytes, young_ns: int, recent_ns: int, leases: bool, label: bytes
) -> list[ScannedFile | None]:
    """Read and hash small regular files with one name. None for any other, and for one that changes meanwhile.

    None also for a mounted file, one whose ctime is ``young_ns`` or later, or one with any extended attribute but
    ``label``.

    ``prefix``: the directory's path, with a slash unless it is empty.

    One whose mtime is ``recent_ns`` or later is read only if ``leases`` is set, and a lease shows no writer.
    """
    for name in names:
        check_name(name)
    found = list[ScannedFile | None]()
    for name in names:
        try:
            status = os.lstat(name, dir_fd=directory)
            is_small = stat.S_ISREG(status.st_mode) and status.st_nlink == 1 and status.st_size <= MAX_SMALL_FILE
            is_old = 0 <= status.st_mtime_ns < MAX_SECONDS * _SECOND and status.st_ctime_ns < young_ns
            needs_lease = status.st_mtime_ns >= recent_ns
            wanted = is_small and is_old and (leases or not needs_lease)
            found.append(_scan_file(directory, prefix, name, status, needs_lease, label) if wanted else None)
        except OSError:
            found.append(None)
    return found


def _scan_file(
    directory: int, prefix: bytes, name: bytes, status: os.stat_result, lease: bool, label: bytes
) -> ScannedFile | None:
    fd, signed, size = open_beneath(directory, name, _READ | os.O_NOATIME), signature(status), status.st_size
    try:
        if (opened := os.fstat(fd)).st_dev != status.st_dev or signature(opened) != signed:
            return None
        if lease:
            take_lease(fd)
        if not has_only_label(fd, label):
            return None
        content = os.pread(fd, size, 0) if size else b""
        if len(content) != size or signature(os.fstat(fd)) != signed:
            return None
    finally:
        os.close(fd)
    attributes = stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid, status.st_mtime_ns
    packed = pack_scanned(prefix + name, *attributes, size, chunks := _chunk_record(content) if size else b"")
    return None if packed is None else (signed, packed, chunks, content)


def take_lease(fd: int) -> None:
    """Take a read lease, and release it: see store/fs/leases. Raises OSError."""
    fcntl.fcntl(fd, fcntl.F_SETSIG, signal.SIGURG)
    fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_RDLCK)
    fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_UNLCK)


def has_only_label(file: int | bytes, label: bytes) -> bool:
    """Whether a file has no extended attribute but this one. Raises OSError."""
    try:
        return os.listxattr(file) in ([], [os.fsdecode(label)])
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return True


def _chunk_record(content: bytes) -> bytes:
    return blake3(content).digest() + len(content).to_bytes(4, "big")


def read_files(directory: int, wanted: Sequence[tuple[bytes, bytes]]) -> list[bytes | None]:
    """Read the start of files, each given by its name and the record of a small chunk. None where that is not it."""
    for name, chunk in wanted:
        check_name(name)
        check_chunk(chunk)
    return [_read_file(directory, name, chunk) for name, chunk in wanted]


def check_chunk(chunk: bytes) -> None:
    """Raise ValueError unless this is the record of a small chunk."""
    if len(chunk) != len(_chunk_record(b"")) or int.from_bytes(chunk[-4:], "big") > MAX_SMALL_FILE:
        raise ValueError("no record of a small chunk")


def read_chunk(fd: int, chunk: bytes) -> bytes | None:
    """The start of an open file, if it has this record. Raises OSError."""
    content = os.pread(fd, size, 0) if (size := int.from_bytes(chunk[-4:], "big")) else b""
    return content if _chunk_record(content) == chunk else None


def _read_file(directory: int, name: bytes, chunk: bytes) -> bytes | None:
    try:
        fd = os.open(name, _READ, dir_fd=directory)
        try:
            return read_chunk(fd, chunk)
        finally:
            os.close(fd)
    except OSError:
        return None
