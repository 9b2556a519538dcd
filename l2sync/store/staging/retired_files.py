"""Retired files: files that have left the tree, and to which a bind mount may still write (decision 142).

They wait for a `sweep` in `.l2sync/retired`.
"""

from __future__ import annotations

import contextlib
import errno
import os
import secrets
import stat

from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.statx import refresh_status
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.private_area import RETIRED, RETIRED_AREA

from .retired_names import Stamp, retired_name, stamp_of
from .sweep import is_final, is_mounted


class Mounted(OSError):
    """A file must keep its name: it is bind-mounted, and no rename takes it to the private directory."""

    def __init__(self) -> None:
        remedy = "stop its container, and mount its directory instead"
        super().__init__(errno.EBUSY, f"it is mounted as a single file, and can't be moved to .l2sync; {remedy}")


def retire(beneath: Beneath, child: bytes, directory: int, stamp: Stamp) -> None:
    """Use this instead of unlink(2) for what has been in the tree. Raises Mounted, OSError; then it is still there."""
    status = os.lstat(child, dir_fd=directory)
    if stat.S_ISREG(status.st_mode):
        for system in beneath.systems:
            with contextlib.suppress(OSError):  # another rename domain, or no space for the name
                _move(system, child, directory, status, stamp)
                return
        if is_mounted(child, directory) if status.st_nlink > 1 else not is_final(child, directory, stamp):
            raise Mounted
    os.unlink(child, dir_fd=directory)


def _move(system: System, child: bytes, directory: int, status: os.stat_result, stamp: Stamp) -> None:
    place = RETIRED + b"/" + retired_name(status.st_dev, status.st_ino, stamp, secrets.token_hex(4).encode())
    try:
        os.rename(child, place, src_dir_fd=directory, dst_dir_fd=system.private)
    except FileNotFoundError:
        os.mkdir(RETIRED, 0o700, dir_fd=system.private)
        os.rename(child, place, src_dir_fd=directory, dst_dir_fd=system.private)
    if status.st_nlink > 1 and stamp_of(status) == stamp:
        # A mount goes on showing the removed name, and so protects the inode's last one.
        with contextlib.suppress(OSError):
            refresh_status(place, system.private)
            if os.lstat(place, dir_fd=system.private).st_nlink > 1:
                os.unlink(place, dir_fd=system.private)


def open_retired(system: System) -> int:
    """Open the directory of the retired files, each of which must have its `retired_name`. Raises OSError."""
    with contextlib.suppress(FileExistsError):
        os.mkdir(RETIRED, 0o700, dir_fd=system.private)
    return system.open(RETIRED_AREA, DIRECTORY)
