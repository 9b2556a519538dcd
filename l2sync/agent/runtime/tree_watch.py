"""Watches one tree: scans what the kernel reports as changed, and from time to time the whole tree."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress

import structlog
import trio

from l2sync.agent.host.coalesced_timers import CoalescedTimers
from l2sync.base.backoff import Backoff
from l2sync.base.time_units import SECOND
from l2sync.base.wakeups import Wake
from l2sync.modtree import TreePath
from l2sync.store import Touched, Watcher
from l2sync.store.fs.writers import LeaseWarning

from .disk_jobs import DiskJobs
from .pending_scans import PendingScans
from .tree_executor import TreeExecutor
from .tree_scans import NodeView, TreeScans
from .worker import Worker

HEALTH_S = 5.0
PAUSED_S = 1.0
"""How often a paused tree is checked for whether the cause is gone (s)."""
BLIND_S = 10.0
"""How often the whole tree is scanned while the kernel can't watch all of it (s). If a scan takes long, less often."""

_OWED_S = 0.05
AGAIN_S = 1.0
_AGAIN_MOST_S = 60.0
"""The first and the longest wait before a tree is watched again after an error (s)."""
_LONG = 600 * SECOND
"""If the watch has lasted longer than this (ns), its error doesn't count as a repetition of the one before."""
_CLOSING = 10_000_000
"""A file that is open for writing gets this extra time to be closed before it is scanned (ns)."""
GATHER_S = Wake.OWN_WRITES.delay_s
"""While a large batch is committed, its thousands of reports are collected for this long before each read (s)."""
_ECHO = Wake.OWN_SCAN.delay
"""Scans of what the agent itself has just written are delayed by this (ns), because they rarely find anything."""


class TreeWatch:
    """Watches one tree, has its changes scanned, and pauses it when its root can't be used.

    If the kernel can't report all changes, the whole tree is scanned at intervals. It owns the tree's executor.
    """

    def __init__(
        self,
        jobs: DiskJobs,
        looker: Worker,
        pending: PendingScans,
        node: NodeView,
        open_watcher: Callable[[], Watcher],
        rescan_s: float,
        coalesced_timers: CoalescedTimers,
        clock: Callable[[], int] = time.monotonic_ns,
    ) -> None:
        scans = TreeScans(jobs, pending, node, self._after_events, self._awake, clock, lambda: self.blind)
        self.tree_executor = TreeExecutor(jobs, scans, looker, self._mute, clock)
        self.pending = pending
        self._node = node
        self.rescan_s = rescan_s
        self.watcher: Watcher | None = None
        self._open_watcher = open_watcher
        self._clock = clock
        self._coalesced_timers = coalesced_timers
        self._wake = trio.Event()
        self._reading = trio.Lock()
        self._opened = trio.Event()
        self._warned = False
        self._lease_warning: LeaseWarning | None = None
        self._ear = trio.CancelScope()
        self._behind = False
        """Whether the watcher has read reports from the kernel that it has yet to process in a thread."""
        self._heard_at = deque[int](maxlen=64)
        """The last times at which `scanned_until` has read all of the kernel's reports (ns)."""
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
            # Changes during the wait are not reported, so the whole tree has to be scanned.
            self.pending.report_all(self._clock())
            await trio.sleep(backoff.fail())
            if self._clock() - began >= _LONG:
                backoff.reset()

    async def _watch(self) -> None:
        try:
            async with trio.open_nursery() as nursery:
                await self._begin()
                nursery.start_soon(self._listen)
                nursery.start_soon(self._serve_listeners)
                nursery.start_soon(self._settle)
                nursery.start_soon(self._look_at_all)
                nursery.start_soon(self._check_health)
        finally:
            self._close_watcher()

    async def catch_up(self) -> int:
        """Scan all changes that were reported up to now; returns the number of differences. Raises a scan's error."""
        found, _ = await self._catch_up()
        return found

    async def see_all(self, unreported: bool = False) -> None:
        """Return when all changes that were reported up to now have been scanned. Raises a scan's error.

        Later changes are not awaited: otherwise this would never end while a log file grows. ``unreported``: scan the
        whole tree, because the kernel doesn't report every write. It reports a write through a memory mapping only
        when that is closed, and a write through a name outside of the tree never.
        """
        _, began = await self._catch_up(unreported)
        while self.pending.owes(began):
            await trio.sleep(_OWED_S)
            if late := self.pending.now(began):  # an earlier scan has put them off, or they changed while it ran
                await self.scan(late, at_once=True)

    async def _catch_up(self, unreported: bool = False) -> tuple[int, int]:
        """As `catch_up`, but returns also when the last scan began (ns). All awaited changes were reported before."""
        if self.tree_executor.jobs.paused_reason is not None:
            raise RuntimeError(f"{self.tree_executor.name} is paused: {self.tree_executor.jobs.paused_reason}")
        found = 0
        if self.blind or unreported:
            found = await self.scan(None)
        if not self.blind:
            await self._drain()
        if self.pending.whole_due(self._clock()):
            found += await self.scan(None)
        began = self._clock()
        # Scan even if nothing was reported: scans run in order, so an earlier one has then ended, too.
        return found + await self.scan(self.pending.now(), at_once=True), began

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
        heard = self.hear() and not self.tree_executor.scans.reports.holding
        return self.pending.reason(self._clock()) or (None if heard else "reports of changes are being read")

    def scanned_until(self) -> int | None:
        """The time before which all writes were scanned and reported to the node (ns); None if that is unknown now."""
        scans = self.tree_executor.scans
        if not self.hear():
            return None
        self._heard_at.append(self._clock())
        if scans.reports.holding or (self.blind and (scans.under_way or scans.reports.blind_since is None)):
            return None
        # A report has the time at which it was read. Its write is only known to follow the last reading before that.
        limits = [at for at in (self.pending.oldest(), scans.reports.blind_since) if at is not None]
        return max((at for at in self._heard_at if all(at < limit for limit in limits)), default=None)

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

    async def scan(self, paths: Iterable[TreePath] | None, at_once: bool = False, await_report: bool = True) -> int:
        """Scan these paths, or the whole tree (None), and wait; returns the number of differences.

        ``at_once``: somebody waits, so no path is put off. ``await_report``: wait also until the node has the result.
        Raises the scan's error.
        """
        finished, results = trio.Event(), list[int | Exception]()

        def done(result: int | Exception) -> None:
            results.append(result)
            finished.set()

        if paths is None:
            self._note_blindness()
        self.tree_executor.scans.begin(paths, done, reported=False, at_once=at_once, await_report=await_report)
        await finished.wait()
        if isinstance(results[0], Exception):
            raise results[0]
        return results[0]

    async def _begin(self) -> None:
        """Open the watcher, then scan the whole tree. In this order, no change can go unnoticed in between."""
        try:
            async with self._reading:
                self._close_watcher()
                self.watcher = await trio.to_thread.run_sync(self._open_watcher)
            self._log.info("watching", by=self.way)
        except OSError as error:
            self._log.warning("not_watched", reason=str(error), remedy=f"the whole tree is scanned every {BLIND_S:g} s")
        self._warn_of_limit()
        self._opened.set()
        self._note_blindness()
        self.tree_executor.scans.begin(None)

    def _note_blindness(self) -> None:
        """Call it before a scan of the whole tree."""
        self.tree_executor.scans.reports.blind_since = self._clock() if self.blind else None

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
                    if self.tree_executor.own_writes.many:
                        await trio.sleep(GATHER_S)
                if self._behind or not self.hear():
                    await self._drain()
                if self.watcher is watcher and watcher.outgrown:
                    await self._begin()
            except (trio.ClosedResourceError, OSError, ValueError):
                await trio.lowlevel.checkpoint()

    async def _drain(self) -> None:
        """Read the kernel's reports. This runs in a thread if new directories have to be read for it."""
        async with self._reading:
            if self.watcher is None:
                return
            touched = None if self._behind else self.watcher.read_some()
            if touched is None:
                self._behind = True
                touched = await _to_its_end(self.watcher.read)
            self._behind = False
            self._take(touched)

    def _take(self, touched: Touched) -> None:
        """Make reported changes pending."""
        now = self._clock()
        if touched.overflow:
            assert self.watcher is not None
            self._log.warning(
                "watch_overflow",
                reason="the kernel's queue of reports overflowed; the whole tree is scanned",
                remedy=f"raise {self.watcher.queue_limit} with sysctl if this is frequent",
            )
            self.pending.report_all(now)  # one scan follows, however often the queue overflows before it begins
        self._warn_of_limit()
        self.tree_executor.scans.reports.name_events.note(touched.named, now, touched.overflow)
        if not (touched.paths or touched.open or touched.overflow):
            return
        ours = self.tree_executor.own_writes.touching(touched.paths)
        if closed := touched.paths - touched.open - ours:
            self.pending.report(closed, now, attributes_only=touched.attributes_only)
        if still_open := touched.open - ours:
            self.pending.report(still_open, now, _CLOSING, still_open=True)
        if ours:
            self.pending.report(ours, now, _ECHO, touched.attributes_only)
        self._awake()

    def _mute(self, placing: bool) -> None:
        """Let no report wake the agent during a small commit: most are its own. They are read when it has ended."""
        if self.watcher is None:
            return
        with suppress(OSError):  # `_listen` meets the same error
            self.watcher.mute(placing)
            if not placing:
                self.hear()  # now, because the next commit may follow at once

    def _awake(self) -> None:
        self._wake.set()

    async def _settle(self) -> None:
        while True:
            # Only one scan runs at a time. Changes that are reported meanwhile go into the next one.
            if self.tree_executor.jobs.paused_reason is not None:
                self.tree_executor.scans.reports.advance()  # nobody is to wait for held results
                await trio.sleep(PAUSED_S)
                continue
            scans = self.tree_executor.scans
            if scans.under_way == 0 and not scans.reports.awaits_events and not self._whole_waits():
                now = self._clock()
                whole = self.pending.whole_due(now)
                paths = None if whole else self._due(now)
                if paths or whole:
                    await self._try_scan(paths)
                    continue
                deadline = self.pending.next_deadline()
            else:
                deadline = self._clock() + SECOND // 100
            self._wake = trio.Event()
            wait = float("inf") if deadline is None else max(0.0, (deadline - self._clock()) / SECOND)
            with trio.move_on_after(wait):
                await self._wake.wait()

    def _whole_waits(self) -> bool:
        """Whether a scan of the whole tree waits for the index: it would read again all that the index lacks."""
        return self.pending.whole_due(self._clock()) and self._node.has_backlog()

    def _due(self, now: int) -> list[TreePath]:
        due = self.pending.due(now)
        return self.pending.with_predecessors(due, self.tree_executor.scans.reports.name_events.last_rename(due))

    async def _look_at_all(self) -> None:
        last = self._clock()
        took = 0
        while True:
            blind = self.blind
            every = max(BLIND_S, 10 * took / SECOND) if blind else self.rescan_s
            if self.rescan_s > 0 and blind:
                every = min(every, self.rescan_s)
            await self._coalesced_timers.sleep(min(HEALTH_S, every))
            if (
                self._clock() - last < every * SECOND
                or self.tree_executor.jobs.paused_reason is not None
                or self.tree_executor.scans.under_way
                or self._node.has_backlog()
            ):
                continue
            last = self._clock()
            await self._try_scan(None)
            took = self._clock() - last

    async def _try_scan(self, paths: Iterable[TreePath] | None) -> None:
        # An error needs no handling here: the executor has logged it, and the paths stay pending.
        try:
            await self.scan(paths, await_report=False)
        except Exception as error:
            self._log.debug("scan_failed", reason=str(error))

    async def _check_health(self) -> None:
        while True:
            await self._coalesced_timers.sleep(HEALTH_S if self.tree_executor.jobs.paused_reason is None else PAUSED_S)
            await self.check_health()

    async def check_health(self) -> None:
        """Pause the tree if it can't be used. If it can be used again, watch it anew and scan all of it."""
        held = remounted = False
        try:
            reason, remounted, news = await self.tree_executor.worker.run(self._ask_store)
            for what in news:
                self._log.warning("private_directory_restored", reason=what)
            held = self.tree_executor.store.held
            self._log_lease_warning()
        except OSError as error:
            reason = str(error)
        if reason is not None:
            self.tree_executor.jobs.set_paused(reason, held)
            if self.tree_executor.store.paused_until is not None and self.watcher is not None:
                async with self._reading:
                    self._close_watcher()  # so that the tree's file system can be unmounted
                self._opened.set()
        elif self.tree_executor.jobs.paused_reason is not None:
            self.tree_executor.jobs.set_paused(None)
            await self._begin()
        elif remounted:
            await self._begin()

    def _log_lease_warning(self) -> None:
        warning = self.tree_executor.store.open_files.writers.warning
        if warning is not None and warning != self._lease_warning:
            self._log.warning("no_leases", reason=warning.reason, remedy=warning.remedy)
        self._lease_warning = warning

    def _ask_store(self) -> tuple[str | None, bool, list[str]]:
        """Check the tree. It runs in the worker's thread.

        Returns the reason why the tree can't be used (or None), whether a mount in it has changed or a missing
        account has appeared, and what was repaired in the private directory.
        """
        store = self.tree_executor.store
        reason = store.health()
        return reason, reason is None and (store.remounted() or store.accounts_added()), store.take_news()


async def _to_its_end(read: Callable[[], Touched]) -> Touched:
    """Run ``read`` in a thread, and wait for its end even if cancelled, because its result must not be lost."""
    found = list[Touched]()
    with trio.CancelScope(shield=True):
        found.append(await trio.to_thread.run_sync(read))
    return found[0]
