"""Files in memory, as by memfd_create(2). A Python that was built for an old C library lacks the call."""

import ctypes
import fcntl
import os

_MFD_CLOEXEC, _MFD_ALLOW_SEALING = 1, 2
_F_ADD_SEALS = 1033
_ALL_SEALS = 0xF
"""F_SEAL_SEAL, F_SEAL_SHRINK, F_SEAL_GROW and F_SEAL_WRITE."""
_libc = ctypes.CDLL(None, use_errno=True)


def memfd_create(name: str) -> int:
    """The descriptor of a new, empty file that can be sealed. It is closed on exec. Raises OSError."""
    fd: int = _libc.memfd_create(name.encode(), _MFD_CLOEXEC | _MFD_ALLOW_SEALING)
    if fd < 0:
        raise OSError(code := ctypes.get_errno(), os.strerror(code))
    return fd


def seal(fd: int) -> None:
    """Make such a file immutable. Raises OSError."""
    fcntl.fcntl(fd, _F_ADD_SEALS, _ALL_SEALS)
