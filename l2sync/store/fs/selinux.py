"""Gives a staged file the SELinux label that it would have got if it had been created at its place.

The kernel labels a file by the directory in which it is created, here the staging area, and a rename keeps the label.
"""

from __future__ import annotations

import ctypes
import errno
import os
import stat
from collections.abc import Callable
from typing import TypeAlias

from .file_handle import FileHandle
from .libc import suppress_errno
from .xattrs import SELINUX

Policy: TypeAlias = Callable[[bytes, bytes, bytes], bytes | None]
"""Computes a new file's label from its directory's label, its object class and its name; None if it can't."""

_CLASSES = {
    stat.S_IFREG: b"file",
    stat.S_IFDIR: b"dir",
    stat.S_IFLNK: b"lnk_file",
    stat.S_IFIFO: b"fifo_file",
    stat.S_IFCHR: b"chr_file",
    stat.S_IFBLK: b"blk_file",
}
_ENFORCE = "/sys/fs/selinux/enforce"


def kernel_policy(directory: bytes, object_class: bytes, name: bytes) -> bytes | None:
    """The `Policy` that is loaded, with its type transitions. None if libselinux is missing, or may not ask."""
    if _library is None:
        return None
    own, label = ctypes.c_char_p(), ctypes.c_char_p()
    try:
        number = _library.string_to_security_class(object_class) & 0xFFFF
        if not number or _library.getcon_raw(ctypes.byref(own)) != 0:
            return None
        if _library.security_compute_create_name_raw(own, directory, number, name, ctypes.byref(label)) != 0:
            return None
        return label.value
    finally:
        _library.freecon(own)
        _library.freecon(label)


def _load_library() -> ctypes.CDLL | None:
    try:
        return ctypes.CDLL("libselinux.so.1")
    except OSError:
        return None


_library = _load_library()
policy: Policy | None = kernel_policy if os.path.exists(_ENFORCE) else None
"""This host's policy; None without SELinux. Then nothing in this module is to be called."""


def wanted_label(file: FileHandle, child: bytes, directory: int) -> bytes | None:
    """The label that a file needs as the child of an open directory; None if it has the right one. Raises OSError."""
    assert policy is not None
    if (above := _label_of(directory)) is None:
        return None
    # Without a rule, a file inherits its directory's type.
    label = policy(above, _CLASSES[stat.S_IFMT(file.status.st_mode)], child) or above
    return None if label == _label_of(file.path) else label


def label_staged(staged: bytes, area: int, child: bytes, directory: int) -> None:
    """Label a staged file for its place. A further name of an inode leaves its label, as `ln` does. Raises OSError."""
    with FileHandle(staged, area) as file:
        if file.status.st_nlink > 1 and not stat.S_ISDIR(file.status.st_mode):
            return
        if (label := wanted_label(file, child, directory)) is None:
            return
        try:
            file.set_attribute(SELINUX, label + b"\0")
        except OSError as error:
            if error.errno != errno.ENOTSUP:  # the mount gives one label to all its files
                reason = f"the SELinux label {os.fsdecode(label)} cannot be set: {error.strerror}"
                raise OSError(error.errno, f"{reason}; allow the agent to relabel files") from error


def _label_of(file: int | bytes) -> bytes | None:
    with suppress_errno(errno.ENODATA, errno.ENOTSUP):
        return os.getxattr(file, SELINUX).rstrip(b"\0")
    return None
