"""Hashes and fsyncs large files in threads of their own, so that the tree's thread is free for other changes."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Container
from concurrent.futures import Future, wait
from dataclasses import dataclass, field
from typing import TypeAlias

from l2sync.modtree import TreePath, name
from l2sync.store.fs.chunker import READ, Read, Unsettled
from l2sync.store.fs.descriptor import opened

MAX_RUNNING = 2

Reading: TypeAlias = Callable[[int, threading.Event | None], Read]
"""Reads a file in the open directory. Raises Unsettled as soon as the event is set."""


@dataclass(slots=True)
class _Job:
    result: Future[Read] = field(default_factory=Future)
    stop: threading.Event = field(default_factory=threading.Event)


class BackgroundReads:
    """The running jobs of one tree, and their results. Used in the tree's thread.

    It has no timers: the scheduler decides when a scan takes a result, and for how long one is wanted.
    """

    def __init__(self) -> None:
        self.on_done: Callable[[TreePath], None] | None = None
        """What `subscribe` was given. While it is None, scans read all files themselves."""
        self._jobs: dict[TreePath, _Job] = {}

    def __contains__(self, path: TreePath) -> bool:
        return path in self._jobs

    def __len__(self) -> int:
        return len(self._jobs)

    @property
    def full(self) -> bool:
        """Whether no further reading may start now."""
        return sum(not job.result.done() for job in self._jobs.values()) >= MAX_RUNNING

    def subscribe(self, on_done: Callable[[TreePath], None]) -> None:
        """Allow readings. ``on_done`` is called in a reading's thread when it has ended: the path is to be scanned."""
        self.on_done = on_done

    def unsubscribe(self) -> None:
        """Allow no more readings, and don't report those that are under way."""
        self.on_done = None

    def start(self, path: TreePath, directory: int, reading: Reading) -> None:
        """Begin to read a file. Raises OSError."""
        job, own = _Job(), os.dup(directory)
        try:
            threading.Thread(target=self._run, args=(job, path, own, reading), name="l2sync-hash", daemon=True).start()
        except RuntimeError as error:  # the limit of threads is reached
            os.close(own)
            raise Unsettled from error
        self._jobs[path] = job

    def take(self, path: TreePath, block: bool) -> Future[Read] | None:
        """The outcome of a path's reading, which is then forgotten; None if it has not ended. ``block``: await it."""
        return self._jobs.pop(path).result if wait([self._jobs[path].result], None if block else 0).done else None

    def retain(self, deferred: Container[TreePath]) -> None:
        """Drop the results of all paths but these. No scan will ask for them: their files are gone."""
        self._jobs = {path: job for path, job in self._jobs.items() if path in deferred or not job.result.done()}

    def cancel(self) -> None:
        """End all readings. One that waits for the disk ends later, and holds only descriptors of its own."""
        while self._jobs:
            self._jobs.popitem()[1].stop.set()

    def _run(self, job: _Job, path: TreePath, directory: int, reading: Reading) -> None:
        try:
            with opened(directory):
                read = reading(directory, job.stop)
                _flush(name(path), directory)
        except Exception as error:
            job.result.set_exception(error)
        else:
            job.result.set_result(read)
        if (on_done := self.on_done) is not None:
            on_done(path)


def _flush(child: bytes, directory: int) -> None:
    """Write a file's dirty pages, so that the scan's own fsync has little to wait for. Raises OSError, Unsettled."""
    try:
        fd = os.open(child, READ, dir_fd=directory)
    except OSError as error:
        raise Unsettled from error
    with opened(fd):
        os.fsync(fd)
