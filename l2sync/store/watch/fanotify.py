"""Calls the kernel's fanotify by `ctypes`. See fanotify(7) and open_by_handle_at(2).

No library gives file handles: pyfanotify reports open descriptors, and runs a process of its own.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import struct
from collections.abc import Iterator
from typing import NamedTuple

from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.libc import checked, libc, suppress_errno

MODIFY = 0x2
ATTRIB = 0x4
CLOSE_WRITE = 0x8
MOVED_FROM = 0x40
MOVED_TO = 0x80
CREATE = 0x100
DELETE = 0x200
Q_OVERFLOW = 0x4000
RENAME = 0x10000000
ONDIR = 0x40000000
_ON_CHILD = 0x08000000
_CHANGES = MODIFY | ATTRIB | CLOSE_WRITE | MOVED_FROM | MOVED_TO | CREATE | DELETE | ONDIR

_CLOEXEC_NONBLOCK = 0x1 | 0x2
_REPORT_DFID_NAME = 0x400 | 0x800
_ADD = 0x1
_FLUSH = 0x80
_FILE_SYSTEM = 0x100
_IGNORE_EVICTABLE = 0x400 | 0x40 | 0x200
"""FAN_MARK_IGNORE that survives modifications. Evictable: it doesn't keep the directory in memory."""

_METADATA = struct.Struct("=IBxHQii")
_INFO = struct.Struct("=BxH8xI")
_DFID_NAME, _OLD_DFID_NAME, _NEW_DFID_NAME = 2, 10, 12
_HANDLE_AT = 12
"""Offset of the file handle in an information record: its length, type and bytes."""
_AT_EMPTY_PATH = 0x1000
_MAX_HANDLE = 128
_READ = 1 << 18

NO_MORE = errno.ESTALE, errno.ENOENT, errno.ENOTDIR
"""Errors of opening a handle that mean that the directory is gone."""


class Event(NamedTuple):
    """A change of the child ``name`` of the directory with this handle.

    ``mask`` says what happened; "." is the directory itself. A `RENAME` names the new place, and has the old one
    as ``source``; a place whose directory is muted may be missing, and has an empty handle then.
    """

    mask: int
    handle: bytes
    name: bytes
    source: tuple[bytes, bytes] = (b"", b"")


class Fanotify:
    """Reports every change on one file system. Methods raise OSError."""

    def __init__(self, root: int) -> None:
        """Watch the file system of the directory ``root``. Raises OSError if the kernel refuses."""
        self._root = root
        self.fd = checked(
            libc.fanotify_init(
                ctypes.c_uint(_CLOEXEC_NONBLOCK | _REPORT_DFID_NAME), ctypes.c_uint(os.O_RDONLY | os.O_CLOEXEC)
            )
        )
        try:
            self._mark(_ADD | _FILE_SYSTEM, _CHANGES, root)
            self.pairs_renames = self._add_renames()
            """Whether each rename is reported as a `RENAME` too. That needs Linux 5.17."""
            os.close(self.open(handle_of(root)))  # test now whether the handles of events can be opened
        except OSError:
            os.close(self.fd)
            raise

    def _add_renames(self) -> bool:
        with suppress_errno(errno.EINVAL):
            self._mark(_ADD | _FILE_SYSTEM, RENAME | ONDIR, self._root)
            return True
        return False

    def read(self) -> Iterator[Event]:
        """The events of one read; none if nothing has happened."""
        with contextlib.suppress(BlockingIOError):
            yield from _events(os.read(self.fd, _READ))

    def open(self, handle: bytes) -> int:
        """Open the directory of a handle, with O_PATH only. Raises OSError: ESTALE if it is gone."""
        raw = ctypes.create_string_buffer(handle, len(handle))
        return checked(libc.open_by_handle_at(self._root, raw, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC))

    def ignore(self, directory: int) -> None:
        """Stop reporting a directory's children, except directories, until `heed_all`."""
        # Directories are still reported, since one of them may be the tree's root.
        self._mark(_ADD | _IGNORE_EVICTABLE, _CHANGES & ~ONDIR | RENAME | _ON_CHILD, directory)

    def heed_all(self) -> None:
        """Undo every `ignore`."""
        self._mark(_FLUSH, 0, self._root)

    def close(self) -> None:
        """Stop watching, and forget the root."""
        os.close(self.fd)
        self._root = -1

    def _mark(self, flags: int, mask: int, directory: int) -> None:
        checked(
            libc.fanotify_mark(self.fd, ctypes.c_uint(flags), ctypes.c_uint64(mask), directory, ctypes.c_char_p(b"."))
        )


def handle_of(directory: int) -> bytes:
    """The file handle of an open directory: its length, type and bytes. Raises OSError if the file system has none."""
    raw = ctypes.create_string_buffer(struct.pack("=Ii", _MAX_HANDLE, 0), 8 + _MAX_HANDLE)
    mount = ctypes.c_int()
    checked(libc.name_to_handle_at(directory, b"", raw, ctypes.byref(mount), _AT_EMPTY_PATH))
    return raw.raw[: 8 + struct.unpack_from("=I", raw)[0]]


def path_of(directory: int) -> bytes:
    """The path of an open directory, from the top of its mount. The kernel gives up to 4095 bytes at once."""
    with suppress_errno(errno.ENAMETOOLONG):
        return os.readlink(b"/proc/self/fd/%d" % directory)
    with opened(os.open(b"..", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC, dir_fd=directory)) as above:
        wanted = os.fstat(directory).st_ino
        with os.scandir(above) as listing:
            names = [os.fsencode(item.name) for item in listing if item.inode() == wanted]
        return path_of(above) + b"/" + (names[0] if names else b"")


def _events(raw: bytes) -> Iterator[Event]:
    at = 0
    while at < len(raw):
        length, _, skip, mask, _, _ = _METADATA.unpack_from(raw, at)
        if mask & Q_OVERFLOW:
            yield Event(mask, b"", b"")
        info = at + skip
        at += length
        source = target = b"", b""
        while info < at:
            kind, size, handle_bytes = _INFO.unpack_from(raw, info)
            if kind in (_DFID_NAME, _OLD_DFID_NAME, _NEW_DFID_NAME):
                end = info + _HANDLE_AT + 8 + handle_bytes
                place = raw[info + _HANDLE_AT : end], raw[end : raw.index(b"\0", end)]
                source, target = (place, target) if kind == _OLD_DFID_NAME else (source, place)
            info += size
        if source[0] or target[0]:
            yield Event(mask, *target, source)
