"""Finds the holes of files when they are read, and leaves holes when they are written."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
from collections.abc import Iterator

from .libc import libc, suppress_errno

_BLOCK = 4096
_ZEROS = bytes(_BLOCK)
_PUNCH_HOLE = 0x03
"""FALLOC_FL_PUNCH_HOLE with FALLOC_FL_KEEP_SIZE."""


class SparseRegions:
    """The holes of one open file."""

    def __init__(self, fd: int, status: os.stat_result) -> None:
        self._fd = fd
        self._sparse = is_sparse(status)
        self._data = 0
        """There is no data between the last offset that was asked for and this one."""

    def holds(self, offset: int, length: int) -> int:
        """How many pieces of ``length`` bytes, from ``offset`` on, are nothing but a hole. Offsets must rise from call
        to call.

        Raises OSError.
        """
        if not self._sparse:
            return 0
        if self._data <= offset:
            self._data = _next(self._fd, offset, os.SEEK_DATA)
        return (self._data - offset) // length


def is_sparse(status: os.stat_result) -> bool:
    """Whether a file may have holes."""
    return status.st_blocks * 512 < status.st_size


def large_holes(fd: int, status: os.stat_result, start: int, end: int, least: int) -> Iterator[tuple[int, int]]:
    """The start and end of each hole of at least ``least`` bytes, between ``start`` and ``end``. Raises OSError."""
    while is_sparse(status) and start < end:
        hole = min(end, _next(fd, start, os.SEEK_HOLE))
        start = min(end, _next(fd, hole, os.SEEK_DATA))
        if start - hole >= least:
            yield hole, start


def _next(fd: int, offset: int, whence: int) -> int:
    """The next offset that may have data (SEEK_DATA), or has none (SEEK_HOLE); far beyond the end if there is none."""
    with suppress_errno(errno.ENXIO):
        return os.lseek(fd, offset, whence)
    return 1 << 63


def has_holes(data: bytes | memoryview) -> bool:
    """Whether a block begins with a zero byte, and so may be a hole.

    Searching for whole blocks of zeros takes far longer.
    """
    return len(data) >= _BLOCK and 0 in data[::_BLOCK]


def write_all(fd: int, data: bytes | memoryview, offset: int) -> None:
    """Write to a new file whose size is already set. Whole blocks of zeros are left as holes. Raises OSError."""
    if not has_holes(data):
        _write(fd, data, offset)
        return
    view = memoryview(data)
    firsts, start = bytes(view[::_BLOCK]), 0
    block = firsts.find(0)
    while block >= 0:
        at = block * _BLOCK
        if bytes(view[at : at + _BLOCK]) == _ZEROS[: len(view) - at]:
            if at > start:
                _write(fd, view[start:at], offset + start)
            start = at + _BLOCK
        block = firsts.find(0, block + 1)
    if start < len(view):
        _write(fd, view[start:], offset + start)


def erase(fd: int, offset: int, length: int) -> None:
    """Make a range of a file read as zeros: a hole, if the file system can. Raises OSError."""
    if libc.fallocate(fd, _PUNCH_HOLE, ctypes.c_int64(offset), ctypes.c_int64(length)) != 0:
        _write(fd, bytes(length), offset)


def copy_all(source: int, target: int, size: int) -> None:
    """Copy an open file to a new one, with its holes. Blocks are shared if the file system can.

    Raises OSError; EOFError if the source is shorter than ``size``.
    """
    os.ftruncate(target, size)
    status = os.fstat(source)
    if status.st_size < size:
        raise EOFError("the source ended early")
    if status.st_blocks * 512 >= size:
        _copy(source, target, 0, size)
        return
    offset = _next(source, 0, os.SEEK_DATA)
    while offset < size:
        end = min(size, os.lseek(source, offset, os.SEEK_HOLE))
        _copy(source, target, offset, end)
        offset = _next(source, end, os.SEEK_DATA)


def _copy(source: int, target: int, offset: int, end: int) -> None:
    while offset < end:
        done = _copy_range(source, target, offset, end - offset)
        if not done:
            raise EOFError("the source ended early")
        offset += done


def _copy_range(source: int, target: int, offset: int, length: int) -> int:
    """Copy the start of a range, in the kernel if possible. Returns the number of bytes; 0 at the source's end."""
    if hasattr(os, "copy_file_range"):  # a Python that was built for an old C library lacks it
        with contextlib.suppress(OSError):
            if done := os.copy_file_range(source, target, length, offset, offset):
                return done
    data = os.pread(source, min(length, 1 << 20), offset)
    _write(target, data, offset)
    return len(data)


def _write(fd: int, data: bytes | memoryview, offset: int) -> None:
    done = os.pwrite(fd, data, offset)
    while done < len(data):
        done += os.pwrite(fd, memoryview(data)[done:], offset + done)
