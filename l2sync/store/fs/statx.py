"""The system call ``statx``, which Python lacks."""

from __future__ import annotations

import ctypes
import struct

from .libc import checked, libc

_EMPTY_PATH = 0x1000
_DONT_SYNC = 0x4000
_FORCE_SYNC = 0x2000
_NO_FOLLOW = 0x100
_BASIC_STATS = 0x7FF
_BIRTH = 0x800
_BIRTH_AT = 80
"""Offset of the birth time in a ``struct statx``."""
_Statx = ctypes.c_char * 256


def birth_time(fd: int) -> int:
    """Birth time of an open file, in ns since 1970; 0 if the file system doesn't say. Raises OSError."""
    found = statx(fd, _BIRTH)
    if not struct.unpack_from("I", found)[0] & _BIRTH:
        return 0
    seconds, nanoseconds = struct.unpack_from("qI", found, _BIRTH_AT)
    return int(seconds) * 1_000_000_000 + int(nanoseconds)


def refresh_status(child: bytes, directory: int) -> None:
    """Replace the status that the kernel has cached of a child on NFS or FUSE. Errors show at the next stat."""
    libc.statx(directory, child, _NO_FOLLOW | _FORCE_SYNC, _BASIC_STATS, _Statx())


def statx(fd: int, wanted: int) -> ctypes.Array[ctypes.c_char]:
    """A ``struct statx`` of an open file, without asking a server. Raises OSError."""
    found = _Statx()
    checked(libc.statx(fd, b"", _EMPTY_PATH | _DONT_SYNC, wanted, found))
    return found
