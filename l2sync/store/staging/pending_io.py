"""The writes and syncs of one staged batch, which other threads may carry out (decision 145)."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Sequence
from concurrent.futures import Future, wait
from functools import partial
from itertools import groupby
from typing import Any, Generic, NamedTuple, TypeAlias, TypeVar

from l2sync.native import Buffer, write_files
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.libc import is_fuse
from l2sync.store.fs.openat import DIRECTORY, sync_file_system

from .io_threads import IoThreads

FEW = 16
"""Up to this number, files are synced one by one. Above it, syncing the whole file system is faster."""
LARGE = 1 << 20
"""From so many bytes on, a sync takes longer than handing it to another thread."""

NewFile: TypeAlias = tuple[bytes, int, int, int, int, Buffer]
"""An item of `write_files`, but its name may be a relative path."""
Written: TypeAlias = int | Buffer
"""The inode of a file that was written; else its content."""
_Tag = TypeVar("_Tag")


class _Write(NamedTuple):
    result: Future[list[Written]]
    size: int
    files: int


class PendingIo(Generic[_Tag]):
    """Used in the tree's thread. Without ``threads``, all work is done at once.

    Invariant: other threads only make system calls in the batch's directories, which stay open until `wait` returns.
    """

    def __init__(self, threads: IoThreads | None) -> None:
        self._threads = threads
        self._writes: list[tuple[_Write, Sequence[_Tag]]] = []
        self._written: list[tuple[_Tag, Written]] = []
        self._syncs: list[Future[None]] = []
        self._unsynced: list[tuple[int, bytes]] = []
        self._unsynced_bytes = 0

    def completed(self, area: int, name: bytes, size: int) -> None:
        """Note a file for the next sync."""
        self._unsynced.append((area, name))
        self._unsynced_bytes += size

    def write(self, area: int, files: list[NewFile], tags: Sequence[_Tag], at_once: bool = False) -> None:
        """Begin to write whole files. `take_written` returns each result with its file's tag."""
        size = sum([len(file[-1]) for file in files])
        if self._threads is None or at_once:
            self._written += zip(tags, _write(area, files), strict=True)
        else:
            result = self._threads.writers.submit(partial(_write, area, files), size)
            self._writes.append((_Write(result, size, len(files)), tags))
        self._unsynced += [(area, file[0]) for file in files]
        self._unsynced_bytes += size

    def take_written(self, block: bool) -> list[tuple[_Tag, Written]]:
        """Return and forget the results of the writes that have ended. ``block``: wait for all."""
        if block:
            self.wait_for_writes()
        while self._writes and self._writes[0][0].result.done():
            write, tags = self._writes[0]
            self._written += zip(tags, write.result.result(), strict=True)  # each later call raises its error, too
            del self._writes[0]
        results, self._written = self._written, []
        return results

    def unwritten(self) -> tuple[int, int]:
        """The bytes and files of the writes that have not ended. Any thread."""
        running = [write for write, _ in self._writes.copy() if not write.result.done()]
        return sum(write.size for write in running), sum(write.files for write in running)

    def running(self) -> list[Future[Any]]:
        """The work that has not ended."""
        writes: list[Future[Any]] = [write.result for write, _ in self._writes]
        return [one for one in writes + self._syncs if not one.done()]

    def begin_sync(self) -> None:
        """Begin to make the completed files durable. Raises OSError if that is done at once."""
        if self._threads is None or (len(self._unsynced) <= FEW and self._unsynced_bytes < LARGE and not self._writes):
            self.sync()
        elif self._unsynced:
            self._syncs.append(self._threads.syncers.submit(partial(_sync, self._unsynced, self.running())))
            self._unsynced, self._unsynced_bytes = [], 0

    def sync(self) -> None:
        """Make the completed files durable. After an OSError of another thread, each call raises it."""
        self.wait()
        for begun in self._syncs:
            begun.result()  # the kernel reports a failed writeback only once
        _sync(self._unsynced, ())
        self._syncs, self._unsynced, self._unsynced_bytes = [], [], 0

    def wait_for_writes(self) -> None:
        if self._writes:
            wait([write.result for write, _ in self._writes])

    def wait(self) -> None:
        """Wait until no other thread works for the batch."""
        if running := self.running():
            wait(running)


def sync_overlapped(sync: Callable[[], None], threads: IoThreads) -> None:
    """Have another thread make a sync, and let other batches be staged until it has ended. Raises its error."""
    result = threads.syncers.submit(sync)
    try:
        threads.meanwhile(result)
    finally:
        wait([result])
    result.result()


def _write(area: int, files: list[NewFile]) -> list[Written]:
    inodes = list[int | None]()
    for above, group in groupby(files, lambda file: file[0].rpartition(b"/")[0]):
        some = list(group)
        inodes += _write_below(area, above, some) if above else write_files(area, some)
    return [file[-1] if inode is None else inode for file, inode in zip(files, inodes, strict=True)]


def _write_below(area: int, above: bytes, files: list[NewFile]) -> list[int | None]:
    with contextlib.suppress(OSError), opened(os.open(above, DIRECTORY, dir_fd=area)) as fd:
        return write_files(fd, [(file[0][len(above) + 1 :], *file[1:]) for file in files])
    return [None] * len(files)


def _sync(files: Sequence[tuple[int, bytes]], after: Sequence[Future[Any]]) -> None:
    if after:
        wait(after)
    if len(files) > FEW:
        areas = {area for area, _ in files}
        on_fuse = set(filter(is_fuse, areas))
        for area in areas - on_fuse:
            sync_file_system(area)
        files = [file for file in files if file[0] in on_fuse] if on_fuse else ()
    for area, name in files:
        with (
            contextlib.suppress(FileNotFoundError),
            opened(os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=area)) as fd,
        ):
            os.fdatasync(fd)
