"""Drives the scheduler of a tree: gives it the time, and carries out its effects."""

from __future__ import annotations

import math
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import outcome
import trio

from l2sync.agent.scheduler.api import Done, Effect, Paths, ReadEvents, Reply
from l2sync.agent.scheduler.scheduler import Scheduler
from l2sync.base.deadlines import earliest
from l2sync.base.time_units import SECOND
from l2sync.modtree import Entry, TreePath
from l2sync.modtree.exclude_rules import IGNORE_FILE
from l2sync.modtree.ignore_rules import IgnoreRules
from l2sync.node import api
from l2sync.node.api.events import RulesInForce
from l2sync.store.scan.scan_request import ScanReport, ScanRequest
from l2sync.store.tree_store import run_scan

from .crash_marker import Work
from .disk_jobs import DiskJobs
from .scan_forecast import Forecaster
from .worker import Order

AfterEvents = Callable[[Callable[[], None]], None]
"""Calls its argument when the watcher has reported all events up to now."""
_REMOVAL_DELAY = 3 * SECOND
"""How long an ignore file has to lack a pattern before that ends."""
_ANY_PATH = (TreePath(IGNORE_FILE),)
"""What is scanned to end such patterns. Each scan reads the ignore files that are due."""


class _Scanned(NamedTuple):
    """A scan's report, and what else the tree's thread knows after it. ``removals``: `RemovalDelay.remaining_ns`."""

    report: ScanReport
    adopted: tuple[Entry, ...]
    rules: IgnoreRules | None
    removals: list[int]


class TreeScans:
    """Runs the scans of one tree in its thread. After an input to ``scheduler``, call `act` or `set_timer`."""

    def __init__(
        self,
        jobs: DiskJobs,
        scheduler: Scheduler,
        being_sent: Callable[[], Sequence[Sequence[Entry]]],
        after_events: AfterEvents,
        clock: Callable[[], int],
    ) -> None:
        """``being_sent`` returns the entries of the batches that a peer has yet to commit."""
        self.scheduler = scheduler
        self.run_scan: Callable[[ScanRequest], ScanReport] = partial(run_scan, jobs.store)
        self.after_events = after_events
        self._jobs, self._store, self._being_sent, self._clock = jobs, jobs.store, being_sent, clock
        self._store.hashing.background.subscribe(partial(jobs.worker.call_in_loop, self._hashed))
        self._forecaster = Forecaster(jobs, scheduler, clock)
        self._store.ignore_rules.removals.delay_ns = _REMOVAL_DELAY
        self._removals_at: list[int] = []
        """When the removed ignore patterns end, by the last scan."""
        self._next_removal: int | None = None
        """The first of those times, until a scan is asked for."""
        self._acting = False
        self._timer = trio.CancelScope()
        self._carried: list[str] = []
        """The namespaces of carried attributes, as last logged."""
        self._warnings: tuple[str, ...] = ()
        """The store's warnings, as last logged."""

    async def run(self) -> None:
        """Give the scheduler the time, until cancelled."""
        while True:
            self._timer = trio.CancelScope()
            self.act()
            with self._timer:
                await trio.sleep_forever()

    def begin(self, paths: Iterable[TreePath] | None, done: Done | None = None, unlisted: Paths = ()) -> None:
        """See `Scheduler.request`. The whole tree (None) isn't in sync before the scan has ended."""
        if paths is None:
            self.scheduler.pending.report_all(self._clock())
        self.scheduler.request(paths, done, unlisted=unlisted)
        self.act()

    async def await_removals(self, scan_pending: Callable[[], Awaitable[object]]) -> None:
        """Wait until the removed ignore patterns have ended. A scan may find that their delay was prolonged."""
        awaited = None
        while self._removals_at and self._removals_at is not awaited:
            awaited = self._removals_at
            await trio.sleep(max(0, max(awaited) - self._clock()) / SECOND)
            self.scheduler.pending.report(_ANY_PATH, self._clock())
            await scan_pending()

    def act(self) -> None:
        """Carry out the scheduler's effects. An effect may cause further inputs."""
        if self._acting:
            return
        if self._next_removal is not None and self._next_removal <= self._clock():
            self._next_removal = None
            self.scheduler.pending.report(_ANY_PATH, self._clock())
        self._acting = True
        try:
            while effects := self.scheduler.advance(self._clock()):
                for effect in effects:
                    self._carry_out(effect)
        finally:
            self._acting = False
        self._forecaster.update()
        self.set_timer()

    def set_timer(self) -> None:
        """Have `act` called at the scheduler's deadline."""
        now = self._clock()
        deadline = earliest([self.scheduler.next_deadline(now), self._forecaster.deadline, self._next_removal])
        self._timer.deadline = math.inf if deadline is None else trio.current_time() + (deadline - now) / SECOND

    def _carry_out(self, effect: Effect) -> None:
        match effect:
            case ScanRequest() if not self._jobs.worker.closed:
                self._forecaster.scan_begins(effect)
                request = replace(effect, being_sent=self._being_sent(), interlude=self._jobs.worker.interlude)
                self._jobs.post(Work.SCAN, partial(self._scan, request), self._scanned, order=Order.YIELDING)
            case ReadEvents():
                self.after_events(partial(self._events_read, effect))
            case Reply(done, result):
                done(result)
            case api.Observed():
                self._jobs.report(effect)

    def _scan(self, request: ScanRequest) -> _Scanned:
        report, adopted, ignore = self.run_scan(request), self._store.take_adopted(), self._store.ignore_rules
        return _Scanned(report, adopted, ignore.take_news(request.paths), ignore.removals.remaining_ns())

    def _scanned(self, result: outcome.Outcome[_Scanned]) -> None:
        report: ScanReport | Exception
        try:
            report, adopted, rules, removals = result.unwrap()
        except Exception as error:
            report = error
            self._jobs.failed("scan", error)
        else:
            self._removals_at = [self._clock() + remaining for remaining in removals]
            self._next_removal = min(self._removals_at, default=None)
            if rules is not None:
                self._jobs.report(RulesInForce(self._jobs.name, rules))
            if adopted:
                self.scheduler.committed({entry.path for entry in adopted})
                self._jobs.report(api.Adopted(self._jobs.name, adopted))
            self._log_warnings()
        self.scheduler.scanned(report, self._clock(), time.time_ns() - self._clock())
        self.act()
        if self._store.freeing.waiting and not self._jobs.worker.closed:
            # Large replaced files are deleted now (decision 46). The scan after a commit has usually just ended, so
            # nobody waits for the disk.
            self._jobs.attempt("free", self._store.freeing.finish)

    def _events_read(self, order: ReadEvents) -> None:
        self.scheduler.events_read(order, self._clock())
        self.act()

    def _hashed(self, path: TreePath) -> None:
        self.scheduler.hashed()
        self.act()

    def _log_warnings(self) -> None:
        if self._store.carried != self._carried:
            self._carried = self._store.carried
            self._jobs.log.info(
                "attributes_carried",
                namespaces=", ".join(self._carried),
                reason="the file system or the agent's rights don't allow that. Those of other hosts are passed on, "
                "and those set here are not sent. Samba's ACLs are sent, and a received one needs privileged.conf",
            )
        for warning in self._store.warnings:
            if warning not in self._warnings:
                self._jobs.log.warning("tree_warning", reason=warning)
        self._warnings = self._store.warnings
