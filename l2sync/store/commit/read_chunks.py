"""Reads chunks of the tree's files, to send them to other nodes."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from typing import TypeAlias

from l2sync.modtree import SHORTEST_CHUNK, TreePath, chunk_hash
from l2sync.modtree import name as last_name
from l2sync.store.fs.chunker import READ
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.small_files import read_small_files
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.scan.busy_files import BusyFiles
from l2sync.store.scan.scanned_content import ScannedContent

Unreadable: TypeAlias = Callable[[TreePath, OSError], None]
Wanted: TypeAlias = tuple[int, TreePath, int, int, bytes]
_SMALL = SHORTEST_CHUNK


def read_chunks(
    beneath: Beneath, wanted: Iterable[Wanted], unreadable: Unreadable, busy: BusyFiles, scanned: ScannedContent
) -> list[tuple[int, bytes | None]]:
    """Read chunks (number, path, offset, length, hash). None stands for a chunk that is gone.

    ``unreadable`` is called for each file whose content can't be read. A chunk that its file no longer has is
    taken from ``busy``. If it isn't kept there, that of the file's next version will be.
    """
    wanted = list(wanted)
    records = [digest + length.to_bytes(4, "big") for _, _, _, length, digest in wanted]
    found = scanned.take(records)
    with Directories(beneath) as directories:
        lacking = ((at, wanted[at]) for at, data in enumerate(found) if data is None)
        small = [at for at, (_, path, start, size, _) in lacking if not start and size < _SMALL and path not in busy]
        read = read_small_files(directories, [(wanted[at][1], records[at]) for at in small])
        for at, data in zip(small, read, strict=True):
            found[at] = data
        others = [at for at, data in enumerate(found) if data is None]
        read = _read_each(directories, [wanted[at] for at in others], unreadable, busy)
        for at, data in zip(others, read, strict=True):
            found[at] = data
    return [(one[0], data) for one, data in zip(wanted, found, strict=True)]


def _read_each(
    directories: Directories, wanted: list[Wanted], unreadable: Unreadable, busy: BusyFiles
) -> list[bytes | None]:
    found: list[bytes | None] = []
    current: TreePath | None = None
    fd = -1
    try:
        for _, path, offset, length, digest in wanted:
            if path != current:
                if fd >= 0:
                    os.close(fd)
                current, fd = path, -1
                fd = _open(directories, path, unreadable)
                busy.note_sent(path)
            data = _read(path, fd, offset, length, digest, unreadable) or busy.chunk(digest)
            if data is None and fd >= 0:
                busy.note_miss(path, os.fstat(fd))
            found.append(data)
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
