"""The Python twins of the functions in files.c that watch many files by inotify, each until its first change."""

from __future__ import annotations

import ctypes
from collections.abc import Sequence

from .files_twin import check_name

ANY_CHANGE = 0x9000000E
"""IN_MODIFY, IN_ATTRIB, IN_CLOSE_WRITE, IN_MASK_CREATE and IN_ONESHOT."""
IN_ATTRIB, IN_MASK_CREATE, IN_MASK_ADD, _DONT_FOLLOW = 0x4, 0x10000000, 0x20000000, 0x02000000

_libc = ctypes.CDLL(None)


def add_watches(inotify: int, directory: int, names: Sequence[bytes]) -> list[int]:
    """Watch the inodes of a directory's children. Returns the watch descriptors, and -1 for each that is refused.

    The kernel ends a watch at the first write, or change of an attribute or of the link count; not at a rename.
    """
    for name in names:
        check_name(name)
    paths = (b"/proc/self/fd/%d/%s" % (directory, name) for name in names)
    return [add_watch(inotify, path, ANY_CHANGE | _DONT_FOLLOW) for path in paths]


def remove_watches(inotify: int, watches: Sequence[int]) -> list[bool]:
    """End watches of `add_watches`. Returns which were still there: their files are unchanged.

    That holds even if the instance's queue has overflowed. The caller drops the events.
    """
    return [not _libc.inotify_rm_watch(inotify, watch) for watch in watches]


def add_watch(inotify: int, path: bytes, mask: int = ANY_CHANGE) -> int:
    """As `add_watches`, for one path."""
    return int(_libc.inotify_add_watch(inotify, path, ctypes.c_uint32(mask)))
