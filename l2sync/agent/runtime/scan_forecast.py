"""Tells the node how much a long scan has yet to find, so that the progress has the whole size (decision 151)."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import chain, takewhile

from l2sync.agent.scheduler.records import WHOLE, Reason
from l2sync.agent.scheduler.scheduler import Scheduler
from l2sync.base.time_units import SECOND
from l2sync.modtree import TreePath
from l2sync.node.api.events import FileGroup, ScanForecast
from l2sync.store.fs.stat import signed_mtime, signed_size
from l2sync.store.scan.scan_request import ScanRequest
from l2sync.store.tree_store import file_sizes

from .disk_jobs import DiskJobs

_DELAY = SECOND
"""Scans that end sooner (ns) get no forecast. It is also the least time between two walks."""
_FAST, _FAST_DELAY = 3000, 5 * SECOND
"""A scan that finds so many changes in each `_DELAY` gets no walk for that long: it would slow the scan by a tenth."""
_PAUSE_FACTOR = 30
"""The pause after a walk is so many times as long as the walk."""
_GROUP_FILES, _GROUP_BYTES = 128, 4 << 20
_GROUPS_PER_DOUBLING = 1000
"""After so many groups their limits double, so memory grows with the logarithm of the number of files."""
_AT_WORK = (Reason.SCANNING, Reason.HASHING)
_UNREPORTED = (Reason.HASHING, Reason.ORDERED)
_NO_SCAN = ScanRequest(frozenset())


class Forecaster:
    """Walks a tree's pending paths in a thread while their scan lasts. Call `update` after the scheduler has acted."""

    def __init__(self, jobs: DiskJobs, scheduler: Scheduler, clock: Callable[[], int]) -> None:
        self.deadline: int | None = None
        """When to call `update` at the latest (ns); None while no scan is at work."""
        self._jobs, self._scheduler, self._clock = jobs, scheduler, clock
        self._cancel: threading.Event | None = None
        """Ends the walk; None if there is none."""
        self._has_reported = False
        self._request = _NO_SCAN
        self._began = self._found = 0
        """When the scans began (ns), and `Scheduler.found` when a walk was last considered."""

    def scan_begins(self, request: ScanRequest) -> None:
        """Note the paths of a scan."""
        if not request.continues:
            self._request = request

    def update(self) -> None:
        """Begin a walk if one is due. If the scans have ended, withdraw the forecast."""
        now, records = self._clock(), self._scheduler.pending.records
        if self._jobs.paused_reason is not None or not any(one.reason in _AT_WORK for one in records.values()):
            self._end()
        elif self.deadline is None:
            self.deadline, self._began, self._found = now + _DELAY, now, self._scheduler.found
        elif now >= self.deadline:
            is_fast = self._scheduler.found - self._found >= _FAST and now - self._began < _FAST_DELAY
            self.deadline, self._found = now + _DELAY, self._scheduler.found
            if WHOLE in records or is_fast:  # a walk would take as long as that scan, or slow it
                self._report(ScanForecast(self._jobs.name, complete=False))
            elif self._cancel is None and not self._scheduler.own_writes.many(now):
                self._begin(now)

    def _end(self) -> None:
        self.deadline, self._request = None, _NO_SCAN
        if self._cancel is not None:
            self._cancel.set()
        if self._has_reported:
            self._report(ScanForecast(self._jobs.name, ended=True))

    def _report(self, forecast: ScanForecast) -> None:
        self._has_reported = not forecast.ended
        self._jobs.report(forecast)

    def _begin(self, now: int) -> None:
        tops = set(self._request.paths or ()).difference(self._request.attributes_only)
        tops |= {
            path
            for path, one in self._scheduler.pending.records.items()
            if one.reason in _UNREPORTED or (one.reason is Reason.SETTLING and not one.attributes_only)
        }
        tops -= self._scheduler.own_writes.touching(tops, now)
        cancel = threading.Event()
        with suppress(RuntimeError):  # the limit of threads is reached
            threading.Thread(target=self._walk, args=(tops, cancel, now), name="l2sync-sizes", daemon=True).start()
            self._cancel = cancel

    def _walk(self, tops: set[TreePath], cancel: threading.Event, began: int) -> None:
        forecast, sizes = ScanForecast(self._jobs.name, complete=False), file_sizes(self._jobs.store)
        with suppress(OSError):  # the scan meets the same error, and reports it
            portions = takewhile(lambda _: not (cancel.is_set() or self._jobs.worker.closed), sizes.walk(tops))
            forecast = ScanForecast(self._jobs.name, tuple(group_files(chain.from_iterable(portions))), sizes.complete)
        self._jobs.worker.call_in_loop(lambda result: self._walked(result, cancel, began), forecast)

    def _walked(self, forecast: ScanForecast, cancel: threading.Event, began: int) -> None:
        self._cancel = None
        if not cancel.is_set():
            now = self._clock()
            self.deadline = now + max(_DELAY, _PAUSE_FACTOR * (now - began))
            self._report(forecast)


def group_files(files: Iterable[tuple[TreePath, bytes]]) -> Iterator[FileGroup]:
    """Divide files, each with its signature, into groups. A large file ends its group, and so stands for it."""
    groups = count = total = scale = 0
    for path, signed in files:
        count, total = count + 1, total + signed_size(signed)
        if count >= _GROUP_FILES << scale or total >= _GROUP_BYTES << scale:
            yield FileGroup(path, signed_size(signed), signed_mtime(signed) or 0, count, total)
            groups, count, total = groups + 1, 0, 0
            scale = groups // _GROUPS_PER_DOUBLING
    if count:
        yield FileGroup(path, signed_size(signed), signed_mtime(signed) or 0, count, total)
