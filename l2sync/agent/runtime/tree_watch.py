"""Watches one tree: passes the kernel's reports to its scheduler, and checks whether the tree can be used."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple

import structlog
import trio

from l2sync.agent.host.coalesced_timers import CoalescedTimers
from l2sync.agent.scheduler.api import Done, TreeView
from l2sync.agent.scheduler.scheduler import BLIND_INTERVAL, Scheduler
from l2sync.agent.scheduler.wording import summary
from l2sync.base.backoff import Backoff
from l2sync.base.error_text import reason_of
from l2sync.base.pause_text import paused_predicate
from l2sync.base.time_units import SECOND
from l2sync.base.wakeups import Wake
from l2sync.modtree import Entry, TreePath
from l2sync.node.api.events import SpaceFreed
from l2sync.store import Debouncer, Paused, Touched, Watcher
from l2sync.store.fs.hidden_mounts import hidden_mounts
from l2sync.store.fs.writers import LeaseWarning
from l2sync.store.tree_store import (
    has_room_again,
    mount_notices,
    own_arrivals,
    retention_warnings,
    unreported_paths,
    written_through_mounts,
)
from l2sync.store.watch.watcher import has_lost_root

from .disk_jobs import DiskJobs
from .tree_executor import TreeExecutor
from .tree_scans import TreeScans
from .worker import Worker

HEALTH_S = 5.0
PAUSED_S = 1.0
"""How often a paused tree is checked for whether the cause is gone (s)."""
AGAIN_S = 1.0
_AGAIN_MOST_S = 60.0
"""The first and the longest wait before a tree is watched again after an error (s)."""
_LONG = 600 * SECOND
"""If the watch has lasted longer than this (ns), its error doesn't count as a repetition of the one before."""
_MAX_MOUNTS_NAMED = 5
GATHER_S = Wake.OWN_WRITES.delay_s
"""While a large batch is committed, its thousands of reports are collected for this long before each read (s)."""


class NodeView(NamedTuple):
    """The node's part of `TreeView`. ``being_sent``: the entries of the batches that a peer has yet to commit."""

    has_local_only: Callable[[], bool]
    has_backlog: Callable[[], bool]
    sending: Callable[[], tuple[int, int]]
    being_sent: Callable[[], Sequence[Sequence[Entry]]]
    index_lags: Callable[[], bool]


class TreeWatch:
    """Watches one tree, and pauses it when its root can't be used. It owns the tree's scheduler and executor."""

    def __init__(
        self,
        jobs: DiskJobs,
        looker: Worker,
        node: NodeView,
        open_watcher: Callable[[], Watcher],
        rescan_s: float,
        coalesced_timers: CoalescedTimers,
        clock: Callable[[], int] = time.monotonic_ns,
    ) -> None:
        view = TreeView(
            lambda: jobs.paused_reason,
            lambda: self.blind,
            node.has_local_only,
            node.has_backlog,
            node.sending,
            node.index_lags,
        )
        timers = Debouncer(jobs.store.options.settle_ns, jobs.store.options.settle_most_ns)
        self.scheduler = Scheduler(jobs.name, view, timers, int(rescan_s * SECOND))
        self._scans = TreeScans(jobs, self.scheduler, node.being_sent, self._after_events, clock)
        self.tree_executor = TreeExecutor(jobs, self._scans, looker, self._mute, clock)
        self.watcher: Watcher | None = None
        self._open_watcher = open_watcher
        self._clock = clock
        self._coalesced_timers = coalesced_timers
        self._reading = trio.Lock()
        self._opened = trio.Event()
        self._warned = False
        self._lease_warning: LeaseWarning | None = None
        self._has_checked_proc = False
        self._logged_faults: set[str] = set()
        self._ear = trio.CancelScope()
        self._behind = False
        """Whether the watcher has read reports from the kernel that it has yet to process in a thread."""
        self._listeners: list[Callable[[], None]] = []
        """Callbacks that wait until the kernel's reports have been read."""
        self._listener_added = trio.Event()
        self._log = structlog.get_logger().bind(tree=jobs.name)

    @property
    def way(self) -> str:
        """How changes are detected: ``fanotify``, ``inotify``, either with `` and scans``, or ``scans`` alone."""
        if self.watcher is None:
            return "scans"
        return self.watcher.way + (" and scans" if self.watcher.exhausted else "")

    @property
    def blind(self) -> bool:
        """Whether the kernel doesn't report all changes, so that scans have to find them."""
        return self.watcher is None or self.watcher.exhausted or self.watcher.outgrown

    @property
    def mount_faults(self) -> list[str]:
        """Sentences on replaced files that are bind-mounted, or were written to so."""
        return self._of_mounts(faults=True)

    @property
    def advice(self) -> list[str]:
        """Sentences on versions that were evicted, and on files that are bind-mounted."""
        return [*retention_warnings(self.tree_executor.store), *self._of_mounts(faults=False)]

    def _of_mounts(self, faults: bool) -> list[str]:
        texts = [str(one) for one in mount_notices(self.tree_executor.store) if one.is_fault is faults]
        if len(texts) > _MAX_MOUNTS_NAMED:
            texts[_MAX_MOUNTS_NAMED:] = [f"and {len(texts) - _MAX_MOUNTS_NAMED:,} more mounted files; see l2sync why"]
        return texts

    async def run(self) -> None:
        """Watch until cancelled. The whole tree is scanned first. After an error the watch is started again."""
        backoff = Backoff(AGAIN_S, _AGAIN_MOST_S)
        while True:
            await self.tree_executor.in_use.wait()
            began = self._clock()
            try:
                await self._watch()
            except Exception as error:
                self._log.error("watching_failed", exc_info=error, again_s=backoff.next_delay)
            self.scheduler.pending.lost_events(self._clock())
            await trio.sleep(backoff.fail())
            if self._clock() - began >= _LONG:
                backoff.reset()

    async def _watch(self) -> None:
        try:
            async with trio.open_nursery() as nursery:
                await self._begin()
                nursery.start_soon(self._listen)
                nursery.start_soon(self._serve_listeners)
                nursery.start_soon(self._scans.run)
                nursery.start_soon(self._idle)
                nursery.start_soon(self._check_health)
        finally:
            self._close_watcher()

    async def scan(self, paths: Iterable[TreePath] | None, at_once: bool = False) -> int:
        """Scan these paths, or the whole tree (None), and wait until the node has the result.

        Returns the number of differences. Raises the scan's error. ``at_once``: no large file is deferred.
        """
        return await self._wait(lambda done: self.scheduler.request(paths, done, at_once))

    async def catch_up(self) -> int:
        """Scan all changes that were reported up to now; returns the number of differences. Raises a scan's error."""
        found = await self._hear_all()
        if (due := self.scheduler.pending.whole_at()) is not None and due <= self._clock():
            found += await self.scan(None)
        return found + await self._wait(self.scheduler.catch_up)

    async def see_all(self, unreported: bool = False) -> None:
        """Return when the node has all changes that were reported up to now. Raises an error if the tree is paused.

        ``unreported``: also check every path by stat. The kernel reports a write through a memory mapping only when
        that is closed, and a write through a name outside of the tree never.
        """
        await self._hear_all()
        if unreported and not self.blind:
            paths = await self.tree_executor.worker.run(lambda: unreported_paths(self.tree_executor.store))
            if paths is None or paths:
                await self.scan(paths)
        await self._scan_pending()
        await self._scans.await_removals(self._scan_pending)

    async def _scan_pending(self) -> None:
        await self._wait(lambda done: self.scheduler.flush(done, self._clock()))

    async def _hear_all(self) -> int:
        """Make all changes up to now pending, or scan them; returns the number of differences. Raises as `see_all`."""
        if (reason := self.tree_executor.jobs.paused_reason) is not None:
            raise RuntimeError(f"{self.tree_executor.name} is {paused_predicate(reason)}")
        found = await self.scan(None) if self.blind else 0
        if not self.blind:
            await self._drain()
        return found

    async def _wait(self, ask: Callable[[Done], None]) -> int:
        finished, results = trio.Event(), list[int | Exception]()

        def done(result: int | Exception) -> None:
            results.append(result)
            finished.set()

        ask(done)
        try:
            self._scans.act()
            await finished.wait()
        finally:
            self.scheduler.cancel_flush(done)
        if isinstance(results[0], Exception):
            raise results[0]
        return results[0]

    def hear(self) -> bool:
        """Read the kernel's reports, unless that takes long; returns whether all of them have been read."""
        if self._reading.locked():
            return False
        touched = None if self.watcher is None else self.watcher.read_some()
        if touched is not None:
            self._take(touched)
        elif self.watcher is not None:
            self._behind = True
            self._ear.cancel()
        return not self._behind

    def owed(self) -> str | None:
        """The scans that are pending after all reports up to now, in words; None if there are none."""
        heard = self.hear()
        return summary(self.scheduler, self._clock()) or (None if heard else "scanning for changes")

    def scanned_until(self) -> int | None:
        """The time before which all writes were scanned and reported to the node (ns); None if that is unknown now."""
        return self.scheduler.reported_until(self._clock()) if self.hear() else None

    def _after_events(self, callback: Callable[[], None]) -> None:
        """Call back when all that the kernel has reported up to now is pending: at once, unless that takes long."""
        with suppress(OSError):  # `_listen` meets the same error
            if not self.hear():
                self._listeners.append(callback)
                self._listener_added.set()
                return
        callback()

    async def _serve_listeners(self) -> None:
        while True:
            await self._listener_added.wait()
            self._listener_added, count = trio.Event(), len(self._listeners)
            try:
                with suppress(OSError, ValueError):  # `_listen` meets the same error
                    await self._drain()
            except BaseException:
                self._listener_added.set()  # the next watch serves them
                raise
            served, self._listeners = self._listeners[:count], self._listeners[count:]
            for callback in served:
                callback()

    async def _begin(self) -> None:
        """Open the watcher, then scan the whole tree. In this order, no change can go unnoticed in between."""
        try:
            async with self._reading:
                self._close_watcher()
                self.watcher = await trio.to_thread.run_sync(self._open_watcher)
                own_arrivals(self.tree_executor.store).watcher = self.watcher
            self._log.info("watching", by=self.way)
        except OSError as error:
            remedy = f"the whole tree is scanned every {BLIND_INTERVAL // SECOND} s"
            self._log.warning("not_watched", reason=str(error), remedy=remedy)
        self._warn_of_limit()
        self._opened.set()
        self.scheduler.pending.lost_events(self._clock())
        self._scans.act()

    def _warn_of_limit(self) -> None:
        warning = None if self.watcher is None else self.watcher.warning
        if warning is not None and not self._warned:
            self._log.warning("watch_limit", reason=warning)
        self._warned = warning is not None

    def _close_watcher(self) -> None:
        watcher, self.watcher = self.watcher, None
        self._opened, self._behind = trio.Event(), False
        if watcher is not None:
            trio.lowlevel.notify_closing(watcher.fileno())
            watcher.close()

    async def _listen(self) -> None:
        while True:
            watcher = self.watcher
            if watcher is None:
                await self._opened.wait()
                if self.watcher is None:
                    await trio.sleep(PAUSED_S)
                continue
            try:
                if not self._behind:
                    with trio.CancelScope() as self._ear:
                        await trio.lowlevel.wait_readable(watcher.fileno())
                    if self.scheduler.expects_many_events(self._clock()):
                        await trio.sleep(GATHER_S)
                if self._behind or not self.hear():
                    await self._drain()
                if self.watcher is watcher and watcher.outgrown:
                    await self._begin()
            except trio.ClosedResourceError, OSError, ValueError:
                await trio.lowlevel.checkpoint()

    async def _drain(self) -> None:
        """Read the kernel's reports. This runs in a thread if new directories have to be read for it."""
        async with self._reading:
            if self.watcher is None:
                return
            touched = None if self._behind else self.watcher.read_some()
            if touched is None:
                self._behind = True
                with trio.CancelScope(shield=True):  # the result must not be lost
                    touched = await trio.to_thread.run_sync(self.watcher.read)
                assert touched is not None
            self._behind = False
            self._take(touched)

    def _take(self, touched: Touched) -> None:
        """Make reported changes pending."""
        if touched.overflow:
            assert self.watcher is not None
            self._log.warning(
                "watch_overflow",
                reason="the kernel's queue of file events overflowed; the whole tree is scanned",
                remedy=f"raise {self.watcher.queue_limit} with sysctl if this is frequent",
            )
        self._warn_of_limit()
        if touched.paths or touched.open or touched.overflow:
            self.scheduler.touched(touched, self._clock())
            self._scans.set_timer()  # the caller may be in the middle of a report to the node

    def _mute(self, placing: bool) -> None:
        """Let no report wake the agent during a small commit: most are its own. They are read when it has ended."""
        if self.watcher is None:
            return
        with suppress(OSError):  # `_listen` meets the same error
            self.watcher.mute(placing)
            if not placing:
                self.hear()  # now, because the next commit may follow at once

    async def _idle(self) -> None:
        while True:
            await self._coalesced_timers.sleep(min(HEALTH_S, self.scheduler.interval / SECOND))
            self.scheduler.idle(self._clock())
            self._scans.act()

    async def _check_health(self) -> None:
        while True:
            await self._coalesced_timers.sleep(HEALTH_S if self.tree_executor.jobs.paused_reason is None else PAUSED_S)
            await self.check_health()

    async def check_health(self) -> None:
        """Pause the tree if it can't be used. If it can be used again, watch it anew and scan all of it."""
        held = remounted = False
        try:
            reason, remounted, news, has_room = await self.tree_executor.worker.run(self._ask_store)
            for what in news:
                self._log.warning("private_directory_restored", reason=what)
            held = self.tree_executor.store.held
            self._log_lease_warning()
            self._log_mount_faults()
            if reason is None and (written := written_through_mounts(self.tree_executor.store)):
                self._scans.begin(written)
            if has_room:
                self.tree_executor.jobs.report(SpaceFreed(self.tree_executor.name))
        except OSError as error:
            reason = str(error)
        if reason is not None:
            self.tree_executor.jobs.set_paused(reason, held)
            self._scans.act()
            if self.tree_executor.store.paused_until is not None and self.watcher is not None:
                async with self._reading:
                    self._close_watcher()  # so that the tree's file system can be unmounted
                self._opened.set()
        elif self.tree_executor.jobs.paused_reason is not None:
            await self._begin()
            self.tree_executor.jobs.set_paused(None)
            self._scans.act()
        elif remounted or (news and self.tree_executor.store.options.copies_aside):  # no watcher reports those copies
            await self._begin()

    def _log_lease_warning(self) -> None:
        warning = self.tree_executor.store.open_files.writers.warning
        if warning is not None and warning != self._lease_warning:
            self._log.warning("no_leases", reason=warning.reason, remedy=warning.remedy)
        self._lease_warning = warning

    def _log_mount_faults(self) -> None:
        faults = {str(one) for one in mount_notices(self.tree_executor.store) if one.is_fault}
        for text in sorted(faults - self._logged_faults):
            self._log.warning("mounted_file", reason=text)
        self._logged_faults = faults

    def _ask_store(self) -> tuple[str | None, bool, list[str], bool]:
        """Check the tree. It runs in the worker's thread.

        Returns the reason why the tree can't be used (or None), whether its root or a mount has changed or a missing
        account has appeared, what was repaired in the private directory, and whether a refused file would fit.
        """
        store = self.tree_executor.store
        if (reason := store.health()) is None:
            try:
                self.tree_executor.forget({})
            except Paused as error:
                reason = reason_of(error)
        if reason is None and not self._has_checked_proc:
            self._has_checked_proc = True
            if (hidden := hidden_mounts(store.guard.root)) is not None:  # `check` may have another view of /proc
                self._log.warning("mounted_file", reason=f"{hidden.reason}; {hidden.remedy}")
        watcher = self.watcher
        rescan = reason is None and (
            store.remounted() or store.accounts_added() or (watcher is not None and has_lost_root(watcher))
        )
        return reason, rescan, store.take_news(), reason is None and has_room_again(store)
