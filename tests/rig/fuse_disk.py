"""A FUSE file system whose disk can lose power."""

from __future__ import annotations

import fcntl
import os
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from l2sync.store.fs.descriptor import opened

from .file_systems import mounted

_EXT4_IOC_SHUTDOWN = 0x8004587D
_NOLOGFLUSH = struct.pack("=I", 2)


class FuseDisk:
    """bindfs at ``top``, over ext4 at ``lower``."""

    def __init__(self, top: Path, lower: Path, image: Path) -> None:
        self.top, self.lower, self._image = top, lower, image

    def commit_journal(self) -> None:
        """Do what ext4 does every 5 s: names become durable, and new content does not."""
        with opened(os.open(self.lower / "tick", os.O_WRONLY | os.O_CREAT)) as fd:
            os.utime(fd)
            os.fsync(fd)

    def cut_power(self) -> None:
        """From now on, nothing reaches the disk."""
        with opened(os.open(self.lower, os.O_RDONLY)) as fd:
            fcntl.ioctl(fd, _EXT4_IOC_SHUTDOWN, _NOLOGFLUSH)

    def boot(self) -> None:
        """Mount both again, from what is on the disk. A copy of it, since lazy unmounts may still hold the old one."""
        subprocess.run(["umount", "-l", self.top, self.lower], check=True)
        subprocess.run(["cp", "--sparse=always", self._image, copy := self._image.with_suffix(".new")], check=True)
        copy.replace(self._image)
        subprocess.run(["mount", "-o", "loop", self._image, self.lower], check=True)
        subprocess.run(["bindfs", self.lower / "served", self.top], check=True)


@contextmanager
def fuse_disk(place: Path) -> Iterator[FuseDisk]:
    """Mount a new one below ``place``, and remove it at the end."""
    with (
        mounted("ext4", place / "lower", image := place / "image", 160) as lower,
        mounted("bindfs", place / "fuse", lower / "served", 0) as top,
    ):
        subprocess.run(["sync", "--file-system", lower], check=True)
        yield FuseDisk(top, lower, image)
