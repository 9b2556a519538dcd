"""Passes the results of scans to the node in causal order: no pointer before a change that was made before it.

A scan sees the disk at some later time than its events, and only a part of it. So a result with pointers or deletions
(see `pointer_order`) is held until the watcher's queue has been read, and all that was reported before them has been
scanned too. It is then passed on as one event with the results of those scans. If nothing else is pending, that is at
once.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Protocol

from l2sync.modtree import Kind, TreePath, ancestors, parent
from l2sync.node import api
from l2sync.store import ScanResult

from .disk_jobs import DiskJobs
from .pending_scans import PendingScans, Scan
from .pointer_order import Change, NameEvents, in_order

_TICK = 10_000_000
"""By how much a ctime may be earlier than the change (ns)."""
_MAX_UNREAD = 10_000_000_000
"""How old a change can be that the watcher reports only after a scan has begun (ns), generously."""

AfterEvents = Callable[[Callable[[], None]], None]
"""Calls its argument when the watcher has reported all events up to now."""


class Scans(Protocol):
    """The scans of the tree."""

    under_way: int
    on_pending: Callable[[], None]

    @property
    def in_parts(self) -> Scan | None:
        """The scan that has further parts to come, if any."""

    def begin(self, paths: Iterable[TreePath] | None) -> None:
        """Scan these paths."""


@dataclass(slots=True, eq=False)
class _Result:
    """The result of a scan, while events from before the scan's end may still be unread."""

    event: api.Observed
    found: ScanResult
    settled: bool
    heard: bool = False
    asked: bool = False


@dataclass(slots=True)
class _Held:
    """Results that wait for earlier changes, merged."""

    changes: dict[TreePath, Change] = field(default_factory=dict)
    events: list[api.Observed] = field(default_factory=list)
    """The events that they came in, without their observations."""
    opened: set[TreePath] = field(default_factory=set)
    """Directories that let in more people than before. They are reported together with what was deleted in them."""
    rewritten: set[TreePath] = field(default_factory=set)
    """See `api.Observed`."""
    barrier: int | None = None
    """Changes that were reported up to this time go first (ns). It is set once, so that the wait has an end."""
    superseded: dict[TreePath, Change] = field(default_factory=dict)
    """Changes from before the barrier was set, whose paths were observed again."""

    def add(self, changes: Iterable[Change]) -> None:
        for change in changes:
            path = change.seen.path
            if (before := self.changes.get(path)) is not None:
                if before.seen == change.seen:
                    continue
                if self.barrier is not None:
                    self.superseded.setdefault(path, before)
            self.changes[path] = change

    def must_take(self, change: Change) -> bool:
        """Whether a change can't overtake what is held."""
        if change.moment is not None:
            return True
        path = change.seen.path
        return bool(self.changes) and (path in self.changes or (bool(path) and parent(path) in self.changes))


class OrderedReports:
    """The results of one tree's scans, on their way to the node.

    Call `advance` after each `add`, and whenever a scan has ended.
    """

    def __init__(
        self, jobs: DiskJobs, pending: PendingScans, scans: Scans, after_events: AfterEvents, clock: Callable[[], int]
    ) -> None:
        self.name_events = NameEvents()
        self._after_events = after_events
        self.blind_since: int | None = None
        """When a scan of the whole tree began during which the watcher doesn't report all changes (ns)."""
        self._jobs, self._pending, self._scans, self._clock = jobs, pending, scans, clock
        self._results = deque[_Result]()
        self._held = _Held()
        self._callbacks: list[Callable[[], None]] = []
        self._epoch = 0

    @property
    def holding(self) -> bool:
        """Whether the node is yet to get something that a scan has found."""
        return bool(self._results or self._held.changes or self._held.events)

    @property
    def awaits_events(self) -> bool:
        """Whether a result waits for the watcher. A scan that began now would find the same again."""
        return bool(self._results)

    def add(self, event: api.Observed, found: ScanResult, settled: bool) -> None:
        """Add the result of a scan, or of a part of one. ``settled``: scans have left no path to a later one."""
        self._results.append(_Result(event, found, settled, heard=not event.observations))

    def when_reported(self, callback: Callable[[], None]) -> None:
        """Call back when the node has all results up to now, or they were dropped."""
        if self.holding:
            self._callbacks.append(callback)
        else:
            callback()

    def committed(self, paths: Collection[TreePath]) -> None:
        """A commit has put these paths in place, so what earlier scans saw there is out of date."""
        for path in paths:
            self._held.changes.pop(path, None)
            self._held.superseded.pop(path, None)
        for result in self._results:
            current = tuple(seen for seen in result.event.observations if seen.path not in paths)
            result.event = replace(result.event, observations=current)

    def drop(self) -> None:
        """Drop all results. The caller has the whole tree scanned."""
        self._results.clear()
        self._held = _Held()
        self._call_back()

    def advance(self) -> None:
        """Report what may go on, and ask for what the rest waits for."""
        if self._results and not (last := self._results[-1]).asked and not all(one.heard for one in self._results):
            last.asked = True
            self._after_events(partial(self._heard, list(self._results)))
            return
        while self._results and self._results[0].heard:
            self._sort_in(self._results.popleft())
        if self._jobs.paused_reason is not None:
            self._held = _Held()  # the whole tree is scanned after a pause
        elif self.holding and not self._results and self._scans.in_parts is None:
            self._try_release()
        if not self.holding:
            self.name_events.prune(self._pending.since)
            self._call_back()
        if self._pending.next_deadline() is not None:
            self._scans.on_pending()

    def _heard(self, results: list[_Result]) -> None:
        for result in results:
            result.heard = True
        self.advance()

    def _call_back(self) -> None:
        callbacks, self._callbacks = self._callbacks, []
        for callback in callbacks:
            callback()

    def _sort_in(self, result: _Result) -> None:
        """Report a result at once as far as its order doesn't matter, and hold the rest."""
        event, held, opened = result.event, self._held, result.found.opened
        if not held.changes:  # the same for all that is held, or equal ctimes would differ
            self._epoch = time.time_ns() - self._clock()
        changes = self.name_events.classify(event.observations, result.found, self._clock(), self._epoch)
        if event.more and result.found.only_links and result.settled and self._precede_all(changes):
            self._jobs.report(event)
            return
        if event.more:
            waits = [held.must_take(change) or change.seen.path in opened for change in changes]
            held.add(change for change, wait in zip(changes, waits, strict=True) if wait)
            held.opened |= opened
            held.rewritten |= event.rewritten
            free = tuple(change.seen for change, wait in zip(changes, waits, strict=True) if not wait)
            self._jobs.report(replace(event, observations=free))
            return
        ends_held = event.looked is None and bool(held.changes)
        if ends_held or any(one.whole for one in held.events) or any(map(held.must_take, changes)):
            held.add(changes)
            held.events.append(replace(event, observations=()))
            held.opened |= opened
            held.rewritten |= event.rewritten
        else:
            held.events[:] = [replace(one, unreadable=event.unreadable) for one in held.events]
            self._jobs.report(event)

    def _precede_all(self, links: list[Change]) -> bool:
        """Whether links from the end of a scan in parts have nothing to wait for. Then they need not be kept."""
        scan = self._scans.in_parts
        if scan is None or self._held.changes or self._held.events:
            return False
        if any(link.renamed or link.moment is None or link.moment.number for link in links):
            return False
        oldest = self._pending.oldest_complete(besides=scan)
        if oldest is None and self.blind_since is None:
            return True
        made = max((link.moment.made for link in links if link.moment is not None), default=0)
        return made < scan.began - _MAX_UNREAD and (oldest is None or oldest > scan.began)

    def _try_release(self) -> None:
        held = self._held
        if not held.events:  # a scan has failed before its last part
            self._held = _Held()
            self._pending.defer(held.changes, self._clock())
            return
        if held.barrier is None:
            held.barrier = self._barrier(held)
        oldest = self._pending.oldest_complete()
        if oldest is not None and oldest <= held.barrier:
            if not self._scans.under_way and (paths := self._pending.complete_by(held.barrier)):
                self._scans.begin(paths)
            return
        self._held = _Held()
        deferred = set() if oldest is None else self._defer(held, held.barrier, oldest)
        for event in _merged(held, deferred):
            self._jobs.report(event)

    def _barrier(self, held: _Held) -> int:
        """The time up to which reported changes precede what is held (ns)."""
        ordered = [change for change in held.changes.values() if change.moment is not None]
        barrier = max((change.moment.heard for change in ordered if change.moment is not None), default=0)
        began, self.blind_since = self.blind_since, None
        pointers = (one.moment for one in ordered if one.moment is not None and not one.seen.deleted)
        if began is not None and any(moment.made >= began - _TICK for moment in pointers):
            self._pending.report_all(barrier)  # what preceded it may be in a directory that the scan had passed
        return barrier

    def _defer(self, held: _Held, barrier: int, oldest: int) -> set[TreePath]:
        """Make pointers pending again that were made after the barrier, and have to wait in their turn."""
        ordered = [(change.seen.path, change.moment) for change in held.changes.values() if change.moment is not None]
        times = {path: moment.heard if moment.number else moment.made for path, moment in ordered}
        blocked = (times[path] for path, moment in ordered if moment.heard >= oldest and times[path] > barrier)
        if (cut := min(blocked, default=None)) is None:
            return set()
        late = {path for path, at in times.items() if at >= cut}
        # What was in a directory that is opened, replaced or deleted can't follow later.
        others = (change.seen for path, change in held.changes.items() if path not in late)
        anchors = held.opened.union(seen.path for seen in others if seen.kind is not Kind.DIR)
        late = {path for path in late if anchors.isdisjoint(ancestors(path))}
        for path in late:
            del held.changes[path]
            if path in held.superseded:
                held.changes[path] = held.superseded[path]
        self._pending.defer(late, cut)
        return late


def _merged(held: _Held, deferred: set[TreePath]) -> list[api.Observed]:
    """One event with all that was held, and an empty one for each further `Rescan` that this answers."""
    changes, last = list(in_order(held.changes.values())), held.events[-1]
    whole = any(event.whole for event in held.events)
    looked = [event.looked for event in held.events if event.looked is not None]
    numbers = [event.number for event in held.events if event.number] or [0]
    merged = replace(
        last,
        observations=tuple(change.seen for change in changes),
        whole=whole,
        looked=None if whole or not looked else tuple(set().union(*looked) - deferred),
        number=numbers[0],
        unwitnessed=frozenset().union(*(event.unwitnessed for event in held.events)),
        renamed=frozenset(change.seen.path for change in changes if change.renamed),
        rewritten=frozenset(held.rewritten & held.changes.keys()),
    )
    return [merged, *(api.Observed(last.tree, (), unreadable=last.unreadable, number=one) for one in numbers[1:])]
