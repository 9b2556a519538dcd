"""Stages batches with large files in steps, so that other work on the tree is done in between."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

import outcome

from l2sync.modtree.packed_entries import PackedEntries
from l2sync.node import api
from l2sync.store import StagingResult

from .crash_marker import Work
from .disk_jobs import DiskJobs

MIN_SIZE = 32 << 20
"""A batch is staged in steps if one of its files has this many bytes."""
BatchRequest = api.Store | api.Commit | api.Discard


class LongPreparations:
    """The preparations of one tree that run in steps. Each step is queued behind the work that has come meanwhile.

    Invariant: requests on a batch are carried out in order. So they wait here until its preparation has ended.
    """

    def __init__(self, jobs: DiskJobs, carry_out: Callable[[BatchRequest], None]) -> None:
        self._jobs = jobs
        self._carry_out = carry_out
        self._waiting: dict[api.BatchKey, list[BatchRequest]] = {}

    def begin(self, effect: api.Prepare) -> bool:
        """Begin to stage a batch. Returns False, and does nothing, if it has no large file."""
        if max(PackedEntries.of(effect.entries).sizes, default=0) < MIN_SIZE:
            return False
        self._waiting[effect.key] = []
        prepare = self._jobs.store.prepare_in_steps(effect.key, effect.entries, list(effect.chunks))
        pending = list[Future[Any]]()

        def step() -> StagingResult | None:
            if (staged := prepare()) is not None and not staged.missing:
                pending.extend(self._jobs.pending_io(effect.key))
            return staged

        def fail(reason: str) -> StagingResult:
            return StagingResult([], {entry.path: reason for entry in effect.entries})

        def finish(result: outcome.Outcome[StagingResult | None]) -> None:
            staged = self._jobs.value_of("disk_work", result, fail)
            if self._jobs.worker.closed:
                return
            if staged is None:
                self._jobs.post(Work.STAGE, step, finish)
                return
            for request in self._waiting.pop(effect.key, ()):
                self._carry_out(request)
            prepared = api.Prepared(self._jobs.name, effect.key, tuple(staged.missing), dict(staged.failed))
            self._jobs.report_after(pending, prepared)

        self._jobs.post(Work.STAGE, step, finish)
        return True

    def holds(self, request: BatchRequest) -> bool:
        """Keep a request until its batch is prepared. Returns False if it can be carried out now."""
        if (waiting := self._waiting.get(request.key)) is not None:
            waiting.append(request)
        return waiting is not None
