"""The names of retired files. They tell inode, size and time, so a restart forgets nothing (decision 142)."""

from __future__ import annotations

import os
import re
import secrets
from typing import TypeAlias

from l2sync.modtree import TreePath, name, parent
from l2sync.store.private_area import RETIRED_AREA

from .references import Candidate

Stamp: TypeAlias = tuple[int, int]
"""The size and the modification time (ns) with which a file has left the tree."""
HOLDER = re.compile(rb"mounted-[0-9a-f]{8}-(\d+)-(-?\d+)(?:-([0-9a-f]{32}))?")
"""The name of a rescued file's directory in the quarantine, with its stamp and, if it could be read, its digest."""
RETIRED_NAME = re.compile(rb"retired-(\d+)-(\d+)-(\d+)-(-?\d+)-[0-9a-f]+")
NO_CONTENT = b"0" * 32
"""The digest of a file that is to count as written."""
EXEMPT = b"e"
"""Stands for the digest of a file that may be removed although its former content is unknown."""
_EXEMPT = re.compile(rb"-e[0-9a-f]{8}\Z")
_DIGEST = re.compile(rb"-([0-9a-f]{32})[0-9a-f]{8}\Z")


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


def retired_digest(child: bytes) -> bytes | None:
    """The digest in the name that `retire_unindexed` has given to a file; None for any other name."""
    return match[1] if RETIRED_NAME.fullmatch(child) and (match := _DIGEST.search(child)) else None


def is_exempt(child: bytes) -> bool:
    """Whether a `retired_name` has `EXEMPT`."""
    return _EXEMPT.search(child) is not None


def candidate(place: TreePath, status: os.stat_result) -> Candidate:
    """A file for a probe. If a power failure costs it its place, only a retired one may be dropped."""
    if parent(place) == RETIRED_AREA:
        return Candidate(place, status, name(place))
    stamp, unique = outdated_stamp(stamp_of(status)), NO_CONTENT + secrets.token_hex(4).encode()
    return Candidate(place, status, retired_name(status.st_dev, status.st_ino, stamp, unique))
