"""The Python twins of the functions in files.c that find and repeat changes of rights on many small files."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import stat
import struct
from collections.abc import Sequence
from typing import TypeAlias

from .entries_twin import MAX_SECONDS
from .files_twin import SIGNATURE, check_attributes, check_name, has_only_label, open_beneath, signature
from .watch_twin import ANY_CHANGE, IN_ATTRIB, IN_MASK_ADD, IN_MASK_CREATE, add_watch, remove_watches

FileRights: TypeAlias = tuple[bytes, bytes, int, int, int]
"""Name and signature of a file, and the permission bits, user and group that it is to get."""

_HOLD = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC
_STATX = struct.Struct("=I28xQ40xqI")
"""Mask, inode and birth time in a ``struct statx``."""
_STATX_FLAGS, _STATX_INO, _STATX_BTIME = 0x4900, 0x100, 0x800
_SECOND = 1_000_000_000
_UNTOUCHED = (b"", -1)

_libc = ctypes.CDLL(None)


def birth_times(directory: int, names: Sequence[bytes]) -> list[tuple[int, int]]:
    """The inode and the birth time (ns since 1970) of a directory's children; zeros where either is unknown."""
    for name in names:
        check_name(name)
    return [_birth_time(directory, name) for name in names]


def _birth_time(directory: int, name: bytes) -> tuple[int, int]:
    found = ctypes.create_string_buffer(256)
    if _libc.statx(directory, name, _STATX_FLAGS, _STATX_INO | _STATX_BTIME, found):
        return 0, 0
    mask, inode, seconds, ns = _STATX.unpack_from(found)
    return (inode, seconds * _SECOND + ns) if mask & _STATX_BTIME and 0 <= seconds < MAX_SECONDS else (0, 0)


def set_rights(directory: int, files: Sequence[FileRights], inotify: int, label: bytes) -> list[tuple[bytes, int]]:
    """Give regular files a mode and an owner, each through one descriptor (decision 47).

    A file is changed only if it has its signature, one name, and no extended attribute but ``label``, and gets a watch
    of the instance ``inotify``. If a step fails, it gets its former rights back. The result for each file:

    - No bytes and -1: it has its former rights.
    - Its new signature, and a watch as `add_watches` returns it: the signature holds as long as the watch is there.
    - The signature that it should have, and -1: a user may have changed it meanwhile.
    """
    for name, signed, mode, uid, gid in files:
        check_name(name)
        check_attributes(mode, uid, gid, 0)
        if len(signed) != SIGNATURE.size:
            raise ValueError("no signature")
    return [_change_rights(directory, file, inotify, label) for file in files]


def _change_rights(directory: int, file: FileRights, inotify: int, label: bytes) -> tuple[bytes, int]:
    try:
        held = open_beneath(directory, file[0], _HOLD)
    except OSError:
        return _UNTOUCHED
    try:
        if (watch := add_watch(inotify, path := b"/proc/self/fd/%d" % held, ANY_CHANGE & ~IN_ATTRIB)) < 0:
            return _UNTOUCHED
        if not _change_held(held, path, file, label):
            remove_watches(inotify, [watch])
            return _UNTOUCHED
        # From here on, attributes count too. Another number means that a write has ended the watch.
        renewed, found = add_watch(inotify, path, ANY_CHANGE & ~IN_MASK_CREATE | IN_MASK_ADD), b""
        with contextlib.suppress(OSError):
            found = signature(os.fstat(held)) if renewed == watch and has_only_label(path, label) else b""
        if found == (expected := _with_rights(file, found or file[1])):
            return found, watch
        remove_watches(inotify, [watch if renewed < 0 else renewed])
        return expected, -1
    finally:
        os.close(held)


def _change_held(held: int, path: bytes, file: FileRights, label: bytes) -> bool:
    _, signed, mode, uid, gid = file
    try:
        before = os.fstat(held)
        is_known = stat.S_ISREG(before.st_mode) and before.st_nlink == 1 and signature(before) == signed
        if not (is_known and has_only_label(path, label)):
            return False
    except OSError:
        return False
    try:
        _give_rights(path, before, mode, uid, gid)
    except OSError:
        with contextlib.suppress(OSError):
            _give_rights(path, os.fstat(held), stat.S_IMODE(before.st_mode), before.st_uid, before.st_gid)
        return False
    return True


def _give_rights(path: bytes, status: os.stat_result, wanted: int, uid: int, gid: int) -> None:
    """Narrow the mode, set the owner, widen the mode: nobody gets a right in between. Raises OSError."""
    mode = stat.S_IMODE(status.st_mode)
    if (status.st_uid, status.st_gid) != (uid, gid):
        if mode & ~wanted:
            os.chmod(path, mode := mode & wanted)
        os.chown(path, uid, gid)
        if status.st_uid not in (uid, os.geteuid()):  # until now, the old owner could change these
            mode = -1
            try:
                os.removexattr(path, "system.posix_acl_access")
            except OSError as error:
                if error.errno not in (errno.ENODATA, errno.ENOTSUP):
                    raise
    if mode != wanted:
        os.chmod(path, wanted)


def _with_rights(file: FileRights, ctime_of: bytes) -> bytes:
    """A file's signature with its new rights, and the ctime of another signature."""
    _, signed, mode, uid, gid = file
    return SIGNATURE.pack(
        *SIGNATURE.unpack(signed)[:4], *SIGNATURE.unpack(ctime_of)[4:6], stat.S_IFREG | mode, uid, gid
    )
