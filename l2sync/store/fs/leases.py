"""Read leases (fcntl(2), "Leases"). The kernel grants one only on a file that nobody has open for writing."""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import signal

from .libc import libc

GRANTED = 0


def try_lease(fd: int) -> int:
    """Take a read lease on a file that is open read-only, and release it. Returns `GRANTED` or the errno.

    EAGAIN means that the file has a writer. Any other errno says nothing about writers: EACCES for another user's file
    without CAP_LEASE in the initial user namespace, EINVAL if leases are off or unsupported, ENOLCK, ENOMEM.
    """
    try:
        # A writer that opens the file during the lease makes the kernel signal us. The default, SIGIO, would end the
        # process; SIGURG is ignored. Releasing a lease resets the signal, so it is set each time.
        fcntl.fcntl(fd, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_RDLCK)
        fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_UNLCK)
    except OSError as error:
        return error.errno or errno.EIO
    return GRANTED


def try_lease_as_owner(fd: int) -> int:
    """As `try_lease`, with the owner's id as this thread's file system user id. Raises OSError.

    The owner may always lease, also in a user namespace. Without CAP_SETUID the id stays, and the result is EACCES.
    """
    libc.setfsuid(ctypes.c_uint(os.fstat(fd).st_uid))
    try:
        return try_lease(fd)
    finally:
        libc.setfsuid(ctypes.c_uint(os.geteuid()))  # needs no capability
