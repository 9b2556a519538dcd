"""Small, temporary file systems of several kinds."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from l2sync.store.fs.libc import checked, libc

MB = 1 << 20
_MNT_DETACH = 2
KINDS = {"ext4": 160, "xfs": 320, "btrfs": 240, "tmpfs": 160}
"""The kinds of file systems, each with its usual size (MB)."""
_MAKE = {"ext4": ["mkfs.ext4", "-q", "-m", "0"], "xfs": ["mkfs.xfs", "-q"], "btrfs": ["mkfs.btrfs", "-q"]}
_MAKE["ext4-seconds"] = [*_MAKE["ext4"], "-I", "128"]  # such small inodes have time stamps in whole seconds


@contextlib.contextmanager
def mounted(kind: str, where: Path, image: Path, megabytes: int) -> Iterator[Path]:
    """Mount a new file system at ``where``, and remove it at the end. Raises subprocess.CalledProcessError.

    ``kind``: one of `KINDS`, or "bindfs", whose rename takes no flags. Its ``image`` is a directory, and has no size.
    """
    where.mkdir(parents=True, exist_ok=True)
    if kind == "tmpfs":
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={megabytes}m", "none", where], check=True)
    elif kind == "bindfs":
        image.mkdir()
        subprocess.run(["bindfs", image, where], check=True)
    else:
        with open(image, "wb") as file:
            file.truncate(megabytes * MB)
        subprocess.run([*_MAKE[kind], image], check=True, capture_output=True)
        subprocess.run(["mount", "-o", "loop", image, where], check=True)
    try:
        yield where
    finally:
        while os.path.ismount(where):
            subprocess.run(["umount", "-l", where], check=True)
        shutil.rmtree(image, ignore_errors=True)
        with contextlib.suppress(FileNotFoundError):
            os.unlink(image)


@contextlib.contextmanager
def tmpfs_over(where: Path) -> Iterator[None]:
    """Mount a tmpfs over a directory, with its mode. By mount(2), since the quick tier lacks mount(8)."""
    checked(libc.mount(b"tmpfs", bytes(where), b"tmpfs", 0, b"mode=%o" % (where.stat().st_mode & 0o7777)))
    try:
        yield
    finally:
        checked(libc.umount2(bytes(where), _MNT_DETACH))


def fill(tree: Path, left: int) -> Path:
    """Fill the tree's file system with a file beside the tree, but for ``left`` bytes; returns the file's path."""
    ballast = tree.parent / "ballast"
    with contextlib.suppress(OSError), open(ballast, "wb", buffering=0) as file:
        while (free := shutil.disk_usage(tree).free) > left:
            file.write(bytes(min(MB, max(4096, free - left))))
    return ballast
