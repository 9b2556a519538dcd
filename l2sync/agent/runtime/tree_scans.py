"""The scans of a tree: their results are reported to the node, and what fails is scanned again later."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

import outcome

from l2sync.base.error_text import reason_of
from l2sync.modtree import Entry, Observation, TreePath
from l2sync.node import api
from l2sync.node.api.scan_parts import SCAN_PARTS
from l2sync.store import ScanResult
from l2sync.store.scan.scan_result import rewritten_paths

from .crash_marker import Work
from .disk_jobs import DiskJobs
from .ordered_reports import AfterEvents, OrderedReports
from .pending_scans import PendingScans, Scan
from .scan_barrier import ScanBarrier

Done = Callable[[int | Exception], None]


class Look(NamedTuple):
    """The result of a scan or of a part of one. ``more``: parts of the tree are still to be scanned."""

    found: list[Observation]
    more: bool
    unsettled: set[TreePath]
    unreadable: dict[TreePath, str]
    unwitnessed: frozenset[TreePath]
    adopted: tuple[Entry, ...]
    waiting: Mapping[TreePath, int]
    """The files that wait until they are closed, each with the end of its wait (ns)."""
    logs: frozenset[TreePath]
    """The other files that are open for writing."""
    hashing: Set[TreePath]
    """The files that are read in the background, or may be waiting for their turn."""
    details: ScanResult


class NodeView(NamedTuple):
    """What scans need to know of the node's state of their tree."""

    has_unsent_changes: Callable[[], bool]
    """Whether the tree may have local changes that are not sent. Then a scan that finds none is news to the node."""
    has_backlog: Callable[[], bool]
    """Whether results of scans wait for their versions, and so are not in the index yet."""
    being_sent: Callable[[], Sequence[Sequence[Entry]]]
    """The entries of the batches that a peer has yet to commit."""


@dataclass(slots=True)
class _Portions:
    """A scan that runs in parts. ``whole``: of the whole tree. ``found``: the number of differences so far."""

    scan: Scan
    done: Done
    whole: bool
    found: int = 0
    number: int = 0
    turn: api.ScanParts = api.ScanParts.REPORTED
    """Whether a part is being scanned now, or the next one begins when the node asks for it."""


def _unheard(result: int | Exception) -> None:
    """Ignore the result of a scan."""


class TreeScans:
    """Scans one tree. A large scan runs in parts, and goes on when the node asks for the next one.

    Invariant: a path that is owed a scan stays in ``pending`` until the node has the result.
    """

    def __init__(
        self,
        jobs: DiskJobs,
        pending: PendingScans,
        node: NodeView,
        after_events: AfterEvents,
        on_pending: Callable[[], None],
        clock: Callable[[], int],
        is_blind: Callable[[], bool],
    ) -> None:
        """``on_pending`` is called when paths have to be scanned again. ``is_blind``: changes may go unreported."""
        self._jobs = jobs
        self._store = jobs.store
        self._log = jobs.log
        self._clock = clock
        self.pending = pending
        """Paths that have to be scanned."""
        self.under_way = 0
        """The number of scans that were requested and have not ended."""
        self._node, self.on_pending = node, on_pending
        self._store.hashing.background.subscribe(partial(jobs.worker.call_in_loop, self._hashed))
        self._hashed_paths: set[TreePath] = set()
        """Paths whose readings in the background have ended while a scan was under way."""
        self.reports = OrderedReports(jobs, pending, self, after_events, clock)
        """The results on their way to the node."""
        self.barrier = ScanBarrier(pending, self.reports, after_events, self._owe_unreported, clock)
        self._is_blind = is_blind
        self._portions: _Portions | None = None
        self._unreadable: dict[TreePath, str] = {}
        """The unreadable paths and their reasons, as last reported to the node."""
        self._carried: list[str] = []
        """The namespaces of carried attributes, as last logged."""
        self._warnings: tuple[str, ...] = ()
        """The store's warnings, as last logged."""

    @property
    def in_parts(self) -> Scan | None:
        """The scan that has further parts to come, if any."""
        return None if self._portions is None else self._portions.scan

    def begin(
        self,
        paths: Iterable[TreePath] | None,
        done: Done = _unheard,
        reported: bool = True,
        number: int = 0,
        at_once: bool = False,
        await_report: bool = True,
    ) -> None:
        """Scan these paths, or the whole tree (None).

        Differences are reported to the node. Then ``done`` is called with their number, or with the error. What fails
        is scanned again later. ``reported``: False for a periodic scan of the whole tree, which no event has caused.
        ``number``: the node's number for this scan. ``at_once``: see the store's `look_at`. ``await_report``: False
        if ``done`` is to be called at the scan's end, even if its result is held for earlier changes.
        """
        if await_report and done is not _unheard:
            done = partial(self._when_reported, done)
        now = self._clock()
        wanted = None if paths is None else list(paths)
        if wanted is None and reported:
            self.pending.report_all(now)
        scan = self.pending.begin(wanted, now)
        self.under_way += 1
        if wanted is None and self._portions is None:
            self._portions = _Portions(scan, done, True)
            self.go_on(anew=True)
            return

        def finish(look: Look | Exception) -> None:
            if isinstance(look, Look):
                if look.more and self._portions is not None:
                    look = look._replace(more=False)  # a scan of the whole tree is under way, and will find the rest
                if look.more and self._jobs.paused_reason is None:
                    self._portions = _Portions(scan, done, False, len(look.found), number)
                    self._tell(look, False)
                    self.reports.advance()
                    return
                self._tell(look, wanted is None, None if wanted is None else tuple(wanted), number)
            self._end(scan, look)
            done(len(look.found) if isinstance(look, Look) else look)

        def look_at() -> tuple[list[Observation], bool]:
            if wanted is None:
                return self._store.scan(None), False
            return self._store.look_at(wanted, at_once, scan.attributes_only)

        self._post_look(look_at, finish)

    def go_on(self, anew: bool = False) -> None:
        """Scan the next part of the current scan. ``anew``: begin a scan of the whole tree."""
        if (portions := self._portions) is None:
            return

        portions.turn = SCAN_PARTS.enter(portions.turn, api.ScanParts.SCANNING)

        def finish(look: Look | Exception) -> None:
            goes_on = isinstance(look, Look) and look.more and self._jobs.paused_reason is None
            # before the report, because the node may ask for the next part at once
            portions.turn = SCAN_PARTS.enter(portions.turn, api.ScanParts.REPORTED if goes_on else api.ScanParts.NONE)
            if isinstance(look, Look):
                portions.found += len(look.found)
                number = 0 if look.more else portions.number
                self._tell(look, portions.whole and not look.more, number=number, ends_parts=not look.more)
                if goes_on:
                    self.reports.advance()
                    return
            self._portions = None
            self._end(portions.scan, look)
            portions.done(portions.found if isinstance(look, Look) else look)

        self._post_look(lambda: self._store.look_on(anew), finish)

    def _hashed(self, path: TreePath) -> None:
        """A reading in the background has ended: have a scan take its result, unless one has."""
        self._hashed_paths.add(path)
        self._take_hashed()

    def _take_hashed(self) -> None:
        if self._hashed_paths and not self.under_way:
            paths = [path for path in self._hashed_paths if path in self._store.hashing.background]
            self._hashed_paths.clear()
            if paths and self._jobs.paused_reason is None and not self._jobs.worker.closed:
                self.begin(paths)

    def _when_reported(self, done: Done, result: int | Exception) -> None:
        self.reports.when_reported(partial(done, result))

    def _end(self, scan: Scan, look: Look | Exception) -> None:
        """Note the end of a scan. Paths whose result did not reach the node are scanned again."""
        self.under_way -= 1
        now = self._clock()
        if self._jobs.paused_reason is not None:
            self.pending.break_off(scan, now)
        elif isinstance(look, Exception):
            self.pending.fail(scan, reason_of(look), now)
        else:
            self.pending.succeed(scan, look.unsettled, now, look.waiting, look.logs, look.hashing)
        self.reports.advance()
        self.barrier.advance()
        self._take_hashed()

    def _post_look(
        self, scan: Callable[[], tuple[list[Observation], bool]], finish: Callable[[Look | Exception], None]
    ) -> None:
        def look() -> Look:
            found, more = scan()
            store = self._store
            store.note_databases([*(one.path for one in found), *store.unsettled, *store.open_files.waiting])
            unsettled, unreadable = set(store.unsettled), dict(store.unreadable)
            open_files = store.open_files.waiting, store.open_files.logs
            hashing = unsettled if store.hashing.background.full else store.hashing.background.paths
            adopted, details = store.take_adopted(), store.take_scan_result()
            return Look(found, more, unsettled, unreadable, store.unwitnessed, adopted, *open_files, hashing, details)

        def finished(result: outcome.Outcome[Look]) -> None:
            try:
                found = result.unwrap()
            except Exception as error:
                self._jobs.failed("scan", error)
                finish(error)
            else:
                if found.adopted:
                    self.committed(found.adopted)
                    self._jobs.report(api.Adopted(self._jobs.name, found.adopted))
                finish(found)
            if self._store.freeing.waiting and not self._jobs.worker.closed:
                # Large replaced files are deleted now (decision 46). The scan after a commit has usually just ended, so
                # nobody waits for the disk.
                self._jobs.attempt("free", self._store.freeing.finish)

        self._store.hashing.busy.under_way = self._node.being_sent()
        self._jobs.post(Work.SCAN, look, finished)

    def _tell(
        self,
        look: Look,
        whole: bool,
        looked: tuple[TreePath, ...] | None = None,
        number: int = 0,
        ends_parts: bool = False,
    ) -> None:
        """Report the result of a scan to the node, unless it contains nothing new.

        The last part of a scan is always news (``ends_parts``), because the node waits for it.
        """
        news = number or look.found or whole or look.more or ends_parts
        news = news or look.unreadable != self._unreadable or self._node.has_unsent_changes()
        if self._jobs.paused_reason is None and news:
            self._unreadable = look.unreadable
            if looked is not None:
                looked = tuple(path for path in looked if path not in look.unsettled and path not in look.waiting)
            told = (look.unreadable, look.more, looked, number, look.unwitnessed)
            rewritten = frozenset(rewritten_paths(look.details))
            event = api.Observed(self._jobs.name, tuple(look.found), whole, *told, rewritten=rewritten)
            self.reports.add(event, look.details, settled=not look.unsettled)
        if whole:
            self._tell_carried()
        self._tell_warnings()

    def _tell_carried(self) -> None:
        if self._store.carried != self._carried:
            self._carried = self._store.carried
            self._log.info(
                "attributes_carried",
                namespaces=", ".join(self._carried),
                reason="the file system or the agent's rights don't allow them here; other nodes still get them",
            )

    def _tell_warnings(self) -> None:
        for warning in self._store.warnings:
            if warning not in self._warnings:
                self._log.warning("tree_warning", reason=warning)
        self._warnings = self._store.warnings

    def start_over(self) -> None:
        """The node has dropped its state of the tree: end the scan whose next part it would ask for."""
        self.reports.drop()
        if (portions := self._portions) is not None and portions.turn is api.ScanParts.REPORTED:
            self._portions = None
            self._end(portions.scan, RuntimeError("the tree was restarted"))
            portions.done(RuntimeError("the tree was restarted"))
        self._unreadable = {}

    def committed(self, entries: Iterable[Entry]) -> None:
        """These entries were put in place. Call it before the node is told."""
        if self.reports.holding:
            self.reports.committed({entry.path for entry in entries})

    def unfinished(self, path: TreePath) -> str | None:
        """Why a file at or below this path isn't sent yet, in words that follow "It is"; None if none waits."""
        return self.pending.unclosed.explain(path, self._clock())

    def _owe_unreported(self) -> None:
        if self._is_blind():
            self.owe_all()

    def owe_all(self) -> None:
        """The whole tree has to be scanned."""
        self.pending.report_all(self._clock())
        self.on_pending()
