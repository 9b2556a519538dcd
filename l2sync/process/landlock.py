"""A Landlock domain for this process and its descendants (Linux 5.13). It needs no privilege, and can't be left.

From inside, no process outside can be traced, nor its /proc/PID/mem, fd or environ opened. Since Linux 6.12, none can
be signalled. The standard library has no binding, and a guard imports nothing else.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import stat
import struct
from collections.abc import Collection, Iterator

# linux/landlock.h
_CREATE_RULESET, _ADD_RULE, _RESTRICT_SELF = 444, 445, 446
_GET_VERSION, _PATH_BENEATH = 1, 1
_READ_FILE, _REFER = 1 << 2, 1 << 13
_SCOPE_SIGNAL = 1 << 1
_REFER_SINCE, _SCOPE_SINCE = 2, 6


def enter_domain(hidden: Collection[str]) -> None:
    """Enter a domain in which these files can't be read. The process must have no_new_privs. Raises OSError.

    Landlock can only allow. So all that is beside the paths to the files now is allowed, and what is created in their
    ancestor directories later is unreadable, too.
    """
    version = _call(_CREATE_RULESET, None, 0, _GET_VERSION)
    refer = _REFER if version >= _REFER_SINCE else 0  # without it, no file could be moved to another directory
    attributes = struct.pack("=QQQ", _READ_FILE | refer, 0, _SCOPE_SIGNAL if version >= _SCOPE_SINCE else 0)
    ruleset = _call(_CREATE_RULESET, attributes, len(attributes), 0)
    try:
        if refer:
            _allow(ruleset, "/", refer, ())
        files = {os.path.realpath(path) for path in hidden}
        inodes = {_identity(os.stat(path)) for path in files if os.path.exists(path)}
        for path in _beside(files):
            with contextlib.suppress(OSError):  # it has gone, or is out of this user's reach anyway
                _allow(ruleset, path, _READ_FILE, inodes)
        _call(_RESTRICT_SELF, ruleset, 0)
    finally:
        os.close(ruleset)


def _beside(files: Collection[str], directory: str = "/") -> Iterator[str]:
    """The paths that together cover all below a directory, except for these files."""
    if not any(file.startswith(os.path.join(directory, "")) for file in files):
        if directory not in files:
            yield directory
        return
    with contextlib.suppress(OSError):
        for name in os.listdir(directory):
            yield from _beside(files, os.path.join(directory, name))


def _allow(ruleset: int, path: str, access: int, hidden: Collection[tuple[int, int]]) -> None:
    fd = os.open(path, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        status = os.fstat(fd)
        # A rule is on the inode, so one for a hard link would hold for all names.
        if not stat.S_ISLNK(status.st_mode) and _identity(status) not in hidden:
            _call(_ADD_RULE, ruleset, _PATH_BENEATH, struct.pack("=Qi", access, fd), 0)
    finally:
        os.close(fd)


def _identity(status: os.stat_result) -> tuple[int, int]:
    return status.st_dev, status.st_ino


def _call(*arguments: int | bytes | None) -> int:
    words = (ctypes.c_long(one) if isinstance(one, int) else one for one in arguments)
    result: int = ctypes.CDLL(None, use_errno=True).syscall(*words)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
