"""Reads chunks of the tree's files, to send them to other nodes."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from typing import TypeAlias

from l2sync.modtree import TreePath, chunk_hash
from l2sync.modtree import name as last_name
from l2sync.store.fs.chunker import READ
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.scan.busy_files import BusyFiles

Unreadable: TypeAlias = Callable[[TreePath, OSError], None]


def read_chunks(
    beneath: Beneath, wanted: Iterable[tuple[int, TreePath, int, int, bytes]], unreadable: Unreadable, busy: BusyFiles
) -> list[tuple[int, bytes | None]]:
    """Read chunks (number, path, offset, length, hash). None stands for a chunk that is gone.

    ``unreadable`` is called for each file whose content can't be read. A chunk that its file no longer has is
    taken from ``busy``. If it isn't kept there, that of the file's next version will be.
    """
    found: list[tuple[int, bytes | None]] = []
    with Directories(beneath) as directories:
        current: TreePath | None = None
        fd = -1
        try:
            for number, path, offset, length, digest in wanted:
                if path != current:
                    if fd >= 0:
                        os.close(fd)
                    current, fd = path, -1
                    fd = _open(directories, path, unreadable)
                    busy.note_sent(path)
                data = _read(path, fd, offset, length, digest, unreadable) or busy.chunk(digest)
                if data is None and fd >= 0:
                    busy.note_miss(path, os.fstat(fd))
                found.append((number, data))
        finally:
            if fd >= 0:
                os.close(fd)
    return found


def _open(directories: Directories, path: TreePath, unreadable: Unreadable) -> int:
    try:
        return os.open(last_name(path), READ, dir_fd=directories.holder(path))
    except OSError as error:
        unreadable(path, error)
        return -1


def _read(path: TreePath, fd: int, offset: int, length: int, digest: bytes, unreadable: Unreadable) -> bytes | None:
    if fd < 0:
        return None
    try:
        data = os.pread(fd, length, offset)
    except OSError as error:
        unreadable(path, error)
        return None
    return data if len(data) == length and chunk_hash(data) == digest else None
