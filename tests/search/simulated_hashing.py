"""Stands in for the threads that hash large files, so that small files reach that code too."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from concurrent import futures
from random import Random
from types import SimpleNamespace
from typing import Any

from .kernel import MS
from .releases import SINCE_0_3_0
from .simulated_io import Process

LARGE = 100_000
"""From this size on (bytes), files are hashed in the background."""


class SimulatedHashing:
    """Each reading runs without interruption after a seeded delay, or as soon as a scan blocks on it."""

    def __init__(self, seed: int, max_delay_ms: int, working: Callable[[], Process]) -> None:
        """``working``: returns the agent whose disk job runs."""
        self._rng, self._max_delay, self._working = Random(f"hashing {seed}"), max_delay_ms * MS, working
        self._pending: dict[futures.Future[Any], Callable[[], None]] = {}

    def install(self) -> None:
        """Change the releases for the rest of this process."""
        for release in SINCE_0_3_0:
            release.module("store.scan.file_hasher").BACKGROUND = LARGE
            reads = release.module("store.scan.background_reads")
            reads.threading = SimpleNamespace(Thread=self._thread, Event=reads.threading.Event)
            reads.wait = self._wait

    def _thread(self, target: Callable[..., None], args: tuple[Any, ...], **_: object) -> SimpleNamespace:
        process, (job, _path, directory, _reading) = self._working(), args

        def run() -> None:
            if self._pending.pop(job.result, None) is not None:
                target(*args) if process.alive else os.close(directory)

        def start() -> None:
            self._pending[job.result] = run
            process.timeline.at(process.timeline.now + self._rng.randrange(self._max_delay), run)

        return SimpleNamespace(start=start)

    def _wait(self, results: Sequence[futures.Future[Any]], timeout: float | None) -> SimpleNamespace:
        for result in results if timeout is None else ():
            if (run := self._pending.get(result)) is not None:
                run()
        return SimpleNamespace(done=[result for result in results if result.done()])
