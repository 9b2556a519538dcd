"""Recognises a tree's root without its marker, by inode and birth time.

The mount point of a missing disk is another directory.
"""

from __future__ import annotations

import os
import struct
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.statx import birth_time, statx

_INODE = 0x100
_INODE_AT, _DEVICE_AT = 32, 136
"""Offsets of these fields in a ``struct statx``."""


@dataclass(frozen=True, slots=True)
class RootId:
    """What identifies a root.

    ``inode`` and ``birth`` of the root (ns since 1970; 0: the file system doesn't say). ``private``: inode of its
    private directory. ``since``: the root's ctime (ns) when this was noted.
    """

    inode: int
    birth: int
    private: int
    since: int

    @classmethod
    def of(cls, root: int, private: int) -> RootId:
        """Read it from an open root. Raises OSError."""
        status = os.fstat(root)
        return cls(status.st_ino, birth_time(root), private, status.st_ctime_ns)

    @staticmethod
    @lru_cache(maxsize=64)  # each check of a root parses the same text
    def parse(text: str) -> RootId | None:
        """Parse the result of `str`; None if it is anything else."""
        parts = text.split()
        return RootId(*map(int, parts)) if len(parts) == 4 and all(part.isdigit() for part in parts) else None

    def __str__(self) -> str:
        return f"{self.inode} {self.birth} {self.private} {self.since}"

    def is_at(self, root: int) -> bool:
        """Whether an open directory is this root, by inode and birth time. Raises OSError."""
        return self.birth != 0 and self.may_be_at(root)

    def may_be_at(self, root: int) -> bool:
        """As `is_at`, but by the inode alone if the file system has no birth times. Raises OSError."""
        return os.fstat(root).st_ino == self.inode and birth_time(root) == self.birth

    def has_changed(self, root: int) -> bool:
        """Whether an open directory is this root, and has changed since. If not, it may be an older state of it.

        Raises OSError.
        """
        return self.is_at(root) and os.fstat(root).st_ctime_ns > self.since


def identity_at(place: Path) -> tuple[int, int]:
    """Device and inode of a path, without asking a program that serves it (FUSE). Raises OSError."""
    with opened(os.open(place, os.O_PATH | os.O_CLOEXEC)) as fd:
        found = statx(fd, _INODE)
    (inode,), device = struct.unpack_from("Q", found, _INODE_AT), struct.unpack_from("II", found, _DEVICE_AT)
    return os.makedev(*device), int(inode)


def file_identity(place: Path) -> tuple[int, int]:
    """Inode and birth time of a file. A later file with the same inode has another birth time. Raises OSError."""
    # O_PATH, because to close another descriptor would end the locks that SQLite has on the file
    with opened(os.open(place, os.O_PATH | os.O_CLOEXEC)) as fd:
        return os.fstat(fd).st_ino, birth_time(fd)
