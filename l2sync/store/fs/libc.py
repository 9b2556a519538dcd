"""The C library, for system calls that Python lacks, and their error numbers."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager
from errno import EIO

libc = ctypes.CDLL(None, use_errno=True)
_FUSE_MAGIC = 0x65735546


def checked(result: int) -> int:
    """The result of a call of `libc`. Raises OSError if it is negative."""
    if result < 0:
        code = ctypes.get_errno() or EIO
        raise OSError(code, os.strerror(code))
    return result


@contextmanager
def suppress_errno(*codes: int) -> Iterator[None]:
    """As `contextlib.suppress`, for an OSError with one of these numbers."""
    try:
        yield
    except OSError as error:
        if error.errno not in codes:
            raise


def file_system_type(fd: int) -> int:
    """The ``f_type`` of statfs(2); 0 after an error."""
    status = (ctypes.c_ulong * 32)()  # more than ``struct statfs`` on any architecture; its first field is the type
    return status[0] & 0xFFFFFFFF if libc.fstatfs(fd, status) == 0 else 0


def is_fuse(fd: int) -> bool:
    """Whether an open file is on FUSE, where each name of a file may have events and leases of its own.

    A file system that doesn't answer statfs(2) counts too: a FUSE server need not.
    """
    return file_system_type(fd) in (_FUSE_MAGIC, 0)
