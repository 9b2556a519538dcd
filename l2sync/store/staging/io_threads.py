"""The threads that write and sync a tree's staged files, while the tree's own thread goes on (decision 145)."""

from __future__ import annotations

import os
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, TypeAlias, TypeVar

MAX_WRITERS = 4
MAX_SYNCERS = 4
MAX_QUEUED_BYTES = 32 << 20
"""Whoever submits more content than this waits. Received content has the same limit in the node."""
Meanwhile: TypeAlias = Callable[[Future[Any]], None]
_T = TypeVar("_T")


class ThreadPool:
    """Begins jobs in the order of their submission, in at most ``limit`` threads. A thread ends when no job waits.

    Unlike those of `ThreadPoolExecutor`, the threads are daemons: a hung disk must not keep the agent from ending.
    """

    def __init__(self, name: str, limit: int) -> None:
        self._name, self._limit = name, limit
        self._jobs = deque[tuple[Callable[[], Any], Future[Any], int]]()
        self._running = self._bytes = 0
        self._changed = threading.Condition()

    def submit(self, job: Callable[[], _T], size: int = 0) -> Future[_T]:
        """Queue a job that holds ``size`` bytes until it has ended."""
        future = Future[_T]()
        with self._changed:
            self._changed.wait_for(lambda: self._bytes <= MAX_QUEUED_BYTES)
            self._jobs.append((job, future, size))
            self._bytes += size
            if self._running >= self._limit:
                return future
            self._running += 1
        try:
            threading.Thread(target=self._work, name=self._name, daemon=True).start()
        except RuntimeError:  # the limit of threads is reached
            self._work()
        return future

    def _work(self) -> None:
        size = 0
        while True:
            with self._changed:
                self._bytes -= size
                self._changed.notify()
                if not self._jobs:
                    self._running -= 1
                    return
                job, future, size = self._jobs.popleft()
            try:
                future.set_result(job())
            except Exception as error:
                future.set_exception(error)


class IoThreads:
    """The pools of one tree. They are separate, because a sync may take seconds, and waits for its batch's writes.

    ``meanwhile`` may stage other batches in the tree's thread while a commit waits for its sync.
    """

    def __init__(self, meanwhile: Meanwhile) -> None:
        self.meanwhile = meanwhile
        self.writers = ThreadPool("l2sync-write", min(MAX_WRITERS, len(os.sched_getaffinity(0))))
        self.syncers = ThreadPool("l2sync-sync", MAX_SYNCERS)
