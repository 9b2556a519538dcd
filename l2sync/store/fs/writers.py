"""Tests whether a local process has a file open for writing."""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import signal
import struct

_FLOCK = struct.Struct("hhqqi4x")
"""``struct flock``: type, whence, start, length, pid."""
_STATFS_LONGS = 32
"""More than the size of ``struct statfs`` on any architecture. Its first field is the type."""
_REMOTE = frozenset({0x6969, 0xFF534D42, 0xFE534D42})
"""NFS, CIFS and SMB2. They refuse a lease with EAGAIN also if the server has granted no delegation."""

_libc = ctypes.CDLL(None, use_errno=True)


def is_open_for_writing(fd: int) -> bool:
    """Whether any process, this one included, has the regular file open for writing or mapped shared and writable.

    ``fd`` must be open read-only, and not by O_PATH. The kernel grants a read lease only on a file without writers, so
    one is taken and released at once. Without leases (no CAP_LEASE for another user's file, a network file system,
    ``fs.leases-enable = 0``) only a writer that holds a write lock is seen. Raises nothing.
    """
    try:
        # A writer that opens the file during the lease makes the kernel signal us. The default, SIGIO, would end the
        # process; SIGURG is ignored. Releasing a lease resets the signal, so it is set each time.
        fcntl.fcntl(fd, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_RDLCK)
        fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_UNLCK)
    except OSError as error:
        return (error.errno == errno.EAGAIN and not is_remote(fd)) or _has_write_lock(fd)
    return False


def _has_write_lock(fd: int) -> bool:
    """Whether a byte of the file is locked for writing.

    Read locks and ``flock`` don't count: they need no right to write, so any reader could hold the file back.
    """
    try:
        found = fcntl.fcntl(fd, fcntl.F_OFD_GETLK, _FLOCK.pack(fcntl.F_RDLCK, os.SEEK_SET, 0, 0, 0))
    except OSError:
        return False
    return bool(_FLOCK.unpack(found)[0] != fcntl.F_UNLCK)


def is_remote(fd: int) -> bool:
    """Whether a file is on a network file system whose refusal of a lease says nothing about writers."""
    status = (ctypes.c_ulong * _STATFS_LONGS)()
    return _libc.fstatfs(fd, status) == 0 and status[0] & 0xFFFFFFFF in _REMOTE
