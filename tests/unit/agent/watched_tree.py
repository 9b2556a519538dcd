"""A real tree with its watcher and scans, and a stand-in for the node that records what it is told."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TypeVar

import pytest
import trio

from l2sync.agent.runtime.crash_marker import CrashMarker
from l2sync.agent.runtime.disk_jobs import DiskJobs
from l2sync.agent.runtime.worker import Worker
from l2sync.modtree import Observation, to_entry
from l2sync.node import api
from l2sync.store import TreeOptions, TreeStore, open_watcher
from tests.rig.agent_parts import watch_of

from .fakes import until

E = TypeVar("E")
MS = 1_000_000
HOUR = 3_600_000 * MS
WAYS = ["inotify", pytest.param("fanotify", marks=[pytest.mark.root, pytest.mark.fanotify])]


class WatchedTree:
    """Persists whatever is observed, and asks for the next part of a scan, as a node does."""

    def __init__(self, root: Path, store: TreeStore, worker: Worker, way: str) -> None:
        self.root, self.store, self.worker = root, store, worker
        self.events: list[api.DiskEvent] = []
        jobs = DiskJobs("t", store, worker, self._report, CrashMarker(store.index.path.with_suffix(".atwork")))
        self.watch = watch_of(jobs, lambda: open_watcher(root, store.ignored, way, pytest.skip))
        self.executor = self.watch.tree_executor

    def _report(self, event: api.DiskEvent) -> None:
        self.events.append(event)
        if isinstance(event, api.Observed):
            entries = [to_entry(one, None, 1, n + 1, "me") for n, one in enumerate(event.observations)]
            self.worker.post(lambda: self.store.persist(entries, len(entries)), lambda result: result.unwrap())
            if event.more:
                self.executor.carry_out(api.ContinueScan("t"))

    def of(self, kind: type[E]) -> list[E]:
        return [event for event in self.events if isinstance(event, kind)]

    def observed(self) -> list[Observation]:
        """All observations in the order in which they came, without those that repeat the last one of their path."""
        found, last = list[Observation](), dict[bytes, Observation]()
        for one in (one for event in self.of(api.Observed) for one in event.observations):
            if last.get(one.path) != one:
                found.append(one)
            last[one.path] = one
        return found

    def sizes(self, path: str) -> list[int]:
        return [one.size for one in self.observed() if one.path == path.encode()]


@asynccontextmanager
async def watched(place: Path, way: str = "inotify") -> AsyncIterator[WatchedTree]:
    """Watch ``place/root``, from the end of its first scan on."""
    root, worker = place / "root", Worker("t")
    root.mkdir(exist_ok=True)
    options = TreeOptions(settle_ns=5 * MS, close_wait_ns=HOUR)
    store = await worker.run(lambda: TreeStore.open("t", root, place / "state", options, "me"))
    tree = WatchedTree(root, store, worker, way)
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(tree.watch.run)
            with trio.fail_after(60):
                await until(lambda: any(event.whole for event in tree.of(api.Observed)))
                yield tree
            nursery.cancel_scope.cancel()
    finally:
        with trio.CancelScope(shield=True):
            tree.executor.jobs.end()
            await worker.run(store.close)
            await worker.close()
