"""The names of retired files. They have inode, size and time, so a restart forgets nothing (decision 142)."""

from __future__ import annotations

import os
import re
from typing import TypeAlias

Stamp: TypeAlias = tuple[int, int]
"""The size and the modification time (ns) with which a file has left the tree."""
HOLDER = re.compile(rb"mounted-[0-9a-f]{8}-(\d+)-(-?\d+)(?:-([0-9a-f]{32}))?")
"""The name of a rescued file's directory in the quarantine, with its stamp and, if it could be read, its digest."""
RETIRED_NAME = re.compile(rb"retired-(\d+)-(\d+)-(\d+)-(-?\d+)-[0-9a-f]+")


def stamp_of(status: os.stat_result) -> Stamp:
    return status.st_size, status.st_mtime_ns


def outdated_stamp(stamp: Stamp) -> Stamp:
    """A stamp that marks a file as written to, although the write has kept its size and time."""
    return stamp[0], stamp[1] - 1


def retired_name(device: int, inode: int, stamp: Stamp, unique: bytes = b"0") -> bytes:
    return b"retired-%d-%d-%d-%d-%b" % (device, inode, *stamp, unique)


def retired_inode(child: bytes) -> int:
    """The inode in a `retired_name`. The file has another if an archive was unpacked over it."""
    return int(child.split(b"-")[2])
