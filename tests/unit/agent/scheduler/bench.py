"""A scheduler with a tree in memory. A test decides when each scan ends, and how."""

from __future__ import annotations

from l2sync.agent.scheduler.api import ReadEvents, Reply, TreeView
from l2sync.agent.scheduler.scheduler import Scheduler
from l2sync.agent.scheduler.wording import explain, summary
from l2sync.base.time_units import MS, SECOND
from l2sync.modtree import Kind, Observation, covers
from l2sync.store import Debouncer, Naming, ScanResult, Touched
from l2sync.store.scan.scan_request import ScanReport, ScanRequest
from l2sync.store.scan.scan_result import Deferral, Delay


class Bench:
    def __init__(self, settle=50 * MS):
        self.now = 100 * SECOND
        self.paused, self.blind, self.backlog, self.sending = None, False, False, (0, 0)
        self.lags = False
        view = TreeView(
            lambda: self.paused, lambda: self.blind, bool, lambda: self.backlog, lambda: self.sending, lambda: self.lags
        )
        self.scheduler = Scheduler("t", view, Debouncer(settle), 3600 * SECOND)
        self.disk, self.node = {}, {}
        """By path: the observation."""
        self.unread = []
        self.delays = {}
        """The paths that scans defer."""
        self.bad = set()
        """The paths at which scans fail."""
        self.logs = {}
        """What scans return as logs."""
        self.retracted = frozenset()
        """The paths that the next scan retracts. No later one reports them."""
        self.running = None
        self.scans, self.events = [], []
        self.on_report = lambda seen: None
        self._writes = 0

    def write(self, path, kind=Kind.FILE, naming=None, heard=True, still_open=False):
        """Change a path. Its mtime is the number of the write."""
        self._writes += 1
        self.now += 1
        self.disk[path] = Observation(path=path, kind=kind, mtime_ns=self._writes)
        paths = frozenset([path])
        named = {path: naming} if naming else {}
        self.unread.append(Touched(paths, open=paths if still_open else frozenset(), named=named))
        if heard:
            self.hear()

    def link(self, path, heard=True):
        self.write(path, Kind.LINK, Naming.CREATED, heard)

    def hear(self):
        self.now += 1
        while self.unread:
            self.scheduler.touched(self.unread.pop(0), self.now)

    def act(self):
        while effects := self.scheduler.advance(self.now):
            for effect in effects:
                if isinstance(effect, ScanRequest):
                    assert self.running is None, "one scan at a time"
                    self.running = effect
                    self.scans.append(effect)
                elif isinstance(effect, ReadEvents):
                    self.hear()
                    self.scheduler.events_read(effect, self.now)
                elif isinstance(effect, Reply):
                    effect.done(effect.result)
                else:
                    self._tell(effect)

    def _tell(self, event):
        self.events.append(event)
        for seen in event.observations:
            self.on_report(seen)
            self.node[seen.path] = seen
        if event.more:
            self.scheduler.go_on()

    def finish(self, more=False):
        """End the running scan, or a part of it."""
        request, self.running = self.running, None
        self.now += MS
        tops = {b""} if request.paths is None else request.paths
        paths = sorted(path for path in self.disk if any(covers(top, path) for top in tops))
        if self.bad.intersection(paths) or self.bad.intersection(tops):
            report = OverflowError("int too big to convert")
        else:
            deferred = {path: self._deferral(path) for path in paths if path in self.delays}
            held = self.scheduler.held.changes
            changed = (path for path in paths if self.disk[path] != self.node.get(path) or path in held)
            found = [self.disk[path] for path in changed if path not in deferred]
            report = ScanReport(found, more, deferred, {}, frozenset(), ScanResult(found), dict(self.logs))
            report, self.retracted = report._replace(retracted=self.retracted), frozenset()
            self.disk = {path: seen for path, seen in self.disk.items() if path not in report.retracted}
        self.scheduler.scanned(report, self.now, 0)
        self.act()

    def _deferral(self, path):
        delay = self.delays[path]
        return Deferral(delay, self.now, until=self.now + 60 * SECOND if delay is Delay.OPEN else 0)

    def run(self, duration=SECOND):
        """Let time pass. Each scan takes a millisecond."""
        end = self.now + duration
        self.act()
        while self.now < end:
            if self.running is not None:
                self.finish()
                continue
            deadline = self.scheduler.next_deadline(self.now)
            self.now = end if deadline is None else min(end, max(self.now + 1, deadline))
            self.act()

    def summary(self):
        return summary(self.scheduler, self.now)

    def explain(self, path):
        return explain(self.scheduler, path, self.now)

    def order(self):
        return [seen.path for event in self.events for seen in event.observations]
