"""Stands in for the threads that write and sync staged files, and lets few files reach the loops for many."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from concurrent.futures import Future
from random import Random
from typing import Any

from l2sync.node.receive import incoming_batch

from .kernel import MS
from .releases import SINCE_0_3_0, Release
from .simulated_io import Process


class SimulatedStaging:
    """Each job runs without interruption after a seeded delay, or as soon as another one or the tree's thread waits."""

    def __init__(self, seed: int, max_delay_ms: int, working: Callable[[], Process]) -> None:
        """``working``: returns the agent whose disk job runs."""
        self._rng, self._max_delay, self._working = Random(f"staging {seed}"), max_delay_ms * MS, working
        self._pending: dict[Future[Any], Callable[[], Any]] = {}

    def install(self) -> None:
        """Change the releases for the rest of this process."""
        for release in SINCE_0_3_0:
            module = release.module
            module("store.staging.io_threads").ThreadPool.submit = staticmethod(self._submit)
            module("store.staging.pending_io").wait = self._wait
            if self._max_delay:
                module("store.staging.staging").MIN_CHUNKS = module("store.staging.prepare").MIN_CHUNKS = 1
                module("store.commit.new_files").MIN_ENTRIES = 1
                module("store.staging.pending_io").LARGE = module("store.scan.scan_session").FEW = 0
        if self._max_delay:
            incoming_batch.FEW_ENTRIES = Release.V0_3_0.module("node.batches.incoming_batch").FEW_ENTRIES = 1

    def _submit(self, job: Callable[[], Any], size: int = 0) -> Future[Any]:
        process, future = self._working(), Future[Any]()
        self._pending[future] = job
        due = process.timeline.now + self._rng.randrange(self._max_delay or MS)
        process.timeline.at(due, lambda: self._wait([future] if process.alive else []))
        return future

    def _wait(self, futures: Iterable[Future[Any]]) -> None:
        for future in futures:
            if (job := self._pending.pop(future, None)) is not None:
                try:
                    future.set_result(job())
                except Exception as error:
                    future.set_exception(error)
