"""The state machine of a tree's scans (decision 137).

Its inputs are the watcher's events, requests, results of scans, the agent's own commits and the time. After any of
them, `advance` returns the effects.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from enum import Enum, auto

from l2sync.base.deadlines import earliest
from l2sync.base.error_text import reason_of
from l2sync.base.pause_text import paused_predicate
from l2sync.base.time_units import MS, SECOND
from l2sync.base.transitions import Transitions
from l2sync.base.wakeups import Wake
from l2sync.modtree import TreePath
from l2sync.modtree.moves import with_moves_split
from l2sync.modtree.order import Change
from l2sync.modtree.packed_observations import PackedObservations
from l2sync.node.api import Observed
from l2sync.store import Debouncer, Naming, Touched
from l2sync.store.scan.scan_request import ScanReport, ScanRequest
from l2sync.store.scan.scan_result import Deferral, Delay, rewritten_paths

from .api import Done, Effect, Paths, ReadEvents, Reply, TreeView
from .barrier import HeldResults
from .moments import classify
from .own_writes import OwnWrites
from .records import NEVER, PORTION, PendingPaths, Reason, Record

BLIND_INTERVAL = 10 * SECOND
"""How often the whole tree is scanned while the kernel can't watch all of it. If a scan takes long, less often."""
MAX_UNSENT = 1000
"""The next part of a scan waits while more changes are unsent, so that reading them doesn't queue behind it."""
STALL = SECOND
"""If the node has begun no batch for this long, scans don't wait for it."""
BULK, BULK_INTERVAL = 32, 400 * MS
"""After two scans in a row that each find so many changes, the next begins no sooner than this after the last.

A command such as ``rm -r`` is still at work then. Each scan costs all hosts a sync, which slows that down, too.
"""
_POLL = 10 * MS
"""How often the node's progress is checked while a scan waits for it."""
_FLUSH_RETRY = 50 * MS
_LOG_POLL, _PER_LOG = SECOND, 20 * MS
"""The least time between two polls of the logs, in all and for each log."""
_CLOSING = 10 * MS
"""A file that is open for writing gets this extra time to be closed before it is scanned."""
_TICK = 10 * MS
"""By how much a ctime may be earlier than the change."""
_MAX_UNREAD = 10 * SECOND
"""How old a change can be that the watcher reports only after a scan has begun, generously."""


class Phase(Enum):
    """Whom the current scan waits for."""

    RUNNING = auto()
    """The disk."""
    RETURNED = auto()
    """The watcher: its events up to the scan's end tell the order of what was found."""
    REPORTED = auto()
    """The node, which makes versions of a part and then asks for the next."""
    PACED = auto()
    """The sending of the last part."""


SCAN = Transitions(
    "Scan",
    {
        Phase.RUNNING: {Phase.RETURNED},
        Phase.RETURNED: {Phase.REPORTED},
        Phase.REPORTED: {Phase.PACED},
        Phase.PACED: {Phase.RUNNING},
    },
)


@dataclass(slots=True, eq=False)
class _Request:
    """Somebody's request for a scan. ``paths``: None for the whole tree. ``pending``: also all reported paths."""

    paths: Paths | None
    done: Done | None
    at_once: bool = False
    pending: bool = False
    unlisted: Paths = ()


@dataclass(slots=True, eq=False)
class _Scan:
    began: int
    paths: frozenset[TreePath] | None
    records: dict[TreePath, Record]
    requests: list[_Request]
    at_once: bool
    progress_at: int
    """When the node was last seen to have begun a batch; ``batch`` is its number."""
    batch: int = 0
    phase: Phase = Phase.RUNNING
    report: ScanReport | None = None
    """The part that waits for the watcher."""
    parts: int = 0
    found: int = 0
    deferred: dict[TreePath, Deferral] = field(default_factory=dict)
    held: set[TreePath] = field(default_factory=set)

    def enter(self, phase: Phase) -> None:
        self.phase = SCAN.enter(self.phase, phase)


class Scheduler:
    """Schedules the scans of one tree, one at a time. Changes that are reported during one go into the next.

    Invariant: a path that is owed a scan stays in ``pending`` until the node has the result.
    """

    def __init__(self, tree: str, view: TreeView, timers: Debouncer, rescan_ns: int) -> None:
        self.pending = PendingPaths(timers)
        self.held = HeldResults()
        self.own_writes = OwnWrites()
        self.rescan_ns = rescan_ns
        """How often the whole tree is scanned without a cause."""
        self._tree, self._view = tree, view
        self._effects: list[Effect] = []
        self._scan: _Scan | None = None
        self._requests: list[_Request] = []
        self._replies: list[Reply] = []
        """Replies to requests whose scans have ended. They wait while results are held."""
        self._barriers: dict[Done, int] = {}
        """Callbacks that wait for the changes that were complete at a time."""
        self._flushes: dict[Done, int] = {}
        """Callbacks that wait for all changes that were reported up to a time."""
        self._flush_at = 0
        self._recheck = False
        """Whether a scan has ended, or a callback was added, since held results and callbacks were last checked."""
        self._hashed = False
        self._bulk_began, self._rest_until = -NEVER, 0
        """When the last scan began, if it found `BULK` changes; and until when settled paths wait."""
        self._follows_portion = False
        """Whether the last scan has left settled paths to the next."""
        self.found = 0
        """The number of changes that all scans have found."""
        self._logs, self._poll_at = set[TreePath](), 0
        """All that were logs since the last poll, and the time of the next."""
        self._last_whole: tuple[int, int] | None = None
        """When the last scan of the whole tree began, and how long it took."""
        self._blind_since: int | None = None
        """When it began, if the watcher was blind then."""
        self._heard_at = deque[int](maxlen=64)
        """The last times at which `reported_until` was called."""
        self.unreadable: dict[TreePath, str] = {}
        """The unreadable paths and their reasons, as last reported to the node."""
        self.deferred: frozenset[TreePath] = frozenset()
        """`Observed.deferred`, as last reported to the node."""

    # --- inputs -----------------------------------------------------------------------------------

    def touched(self, touched: Touched, now: int) -> None:
        """The watcher has reported these changes."""
        ours = self.own_writes.touching(touched.paths, now)
        self.pending.report(touched.paths - touched.open - ours, now, 0, touched.attributes_only)
        self.pending.report(touched.open - ours, now, _CLOSING, still_open=True)
        self.pending.report(ours, now, Wake.OWN_SCAN.delay, touched.attributes_only)  # scans rarely find anything there
        self.pending.note_names(touched.named, now)
        if touched.overflow:
            self.pending.lost_events(now)

    def request(
        self, paths: Iterable[TreePath] | None, done: Done | None = None, at_once: bool = False, unlisted: Paths = ()
    ) -> None:
        """Scan these paths next, or the whole tree (None), even if the tree is paused.

        ``done`` is called when the node has the result. ``at_once``: see `ScanRequest`. ``unlisted``: directories
        among the paths of which only the attributes are wanted.
        """
        self._requests.append(_Request(None if paths is None else list(paths), done, at_once, unlisted=unlisted))

    def catch_up(self, done: Done) -> None:
        """As `request`, for all reported paths, settled or not."""
        self._requests.append(_Request((), done, at_once=True, pending=True))

    def await_complete(self, done: Done, now: int) -> None:
        """Call back when the node has all changes that were complete by now. It waits for scans that are due anyway."""
        if self._view.blind():
            self.pending.report_all(now)
        self._barriers[done], self._recheck = now, True

    def flush(self, done: Done, now: int) -> None:
        """Call back when the node has all changes that were reported by now, or with an error if the tree is paused.

        Later changes are not awaited: otherwise this would never end while a log file grows.
        """
        self.pending.report(self._logs - self.pending.records.keys(), now)
        self._flushes[done], self._flush_at, self._recheck = now, now, True

    def cancel_flush(self, done: Done) -> None:
        """Forget a flush, if it hasn't ended."""
        self._flushes.pop(done, None)

    def scanned(self, report: ScanReport | Exception, now: int, epoch: int) -> None:
        """The scan, or its part, has ended. ``epoch``: the wall-clock time at which the monotonic clock was 0."""
        scan = self._scan
        assert scan is not None
        if isinstance(report, Exception):
            self._end(scan, report, now)
            return
        if not self.held.changes:
            self.held.began, self.held.epoch = scan.began, epoch
        scan.enter(Phase.RETURNED)
        scan.report, self.pending.logs = report, report.logs
        if not self._logs:
            self._poll_at = now + _LOG_POLL
        self._logs.update(report.logs)
        if report.observations:
            self._effects.append(ReadEvents(scan))
        else:
            self._take(scan, now)

    def events_read(self, order: ReadEvents, now: int) -> None:
        """All events up to this effect were reported."""
        if self._scan is not None and order.scan is self._scan:
            self._take(self._scan, now)

    def go_on(self) -> None:
        """The node asks for the next part of the scan."""
        if self._scan is not None and self._scan.phase is Phase.REPORTED:
            self._scan.enter(Phase.PACED)

    def hashed(self) -> None:
        """A reading in the background has ended."""
        self._hashed = True

    def committed(self, paths: Paths) -> None:
        """A commit has applied these paths, so what scans saw there may be out of date. Tell the node afterwards.

        They are scanned again: a commit that changes only a version causes no event, and a user's change still stands.
        """
        stale, since = self.held.changes.keys() & paths, self.held.began
        self.held.discard(stale)
        if self._scan is not None and (report := self._scan.report) is not None:
            seen = PackedObservations.of(report.observations)
            if (split := with_moves_split(seen)[0]) is not seen and any(path in paths for path in split.paths):
                seen = split
            stale.update(path for path in seen.paths if path in paths)
            self._scan.report = report._replace(observations=seen.without(stale))
        for path in sorted(stale):  # what a listing has found has results of its own
            record = self.pending.records.get(path)
            self.pending.again([path], since if record is None else min(since, record.since), attributes_only=True)

    def idle(self, now: int) -> None:
        """The agent is awake anyway. Call it at least every `interval`, for the periodic scan of the whole tree."""
        has_whole = self._wants_whole(now) or (self._scan is not None and self._scan.paths is None)
        if self._last_whole is None or has_whole or self._view.paused() is not None:
            return
        if now - self._last_whole[0] >= self.interval:
            self.request(None)

    def start_over(self, now: int) -> None:
        """The node has dropped its state of the tree, and the store its scan in parts."""
        if (scan := self._scan) is not None and scan.phase is not Phase.RUNNING:
            self._end(scan, RuntimeError("the tree was restarted"), now)
        self._drop_held(now)
        self.unreadable = {}

    # --- what can be asked ------------------------------------------------------------------------

    @property
    def interval(self) -> int:
        """The time between two periodic scans of the whole tree."""
        if not self._view.blind():
            return self.rescan_ns
        return min(max(BLIND_INTERVAL, 10 * self._last_whole[1] if self._last_whole else 0), self.rescan_ns)

    def reported_until(self, now: int) -> int | None:
        """The time before which all writes have reached the node; None if unknown. All events must have been read."""
        self._heard_at.append(now)
        if self.held or (self._view.blind() and (self._scan is not None or self._blind_since is None)):
            return None
        limit = min(self.pending.oldest(), NEVER if self._blind_since is None else self._blind_since)
        # A report has the time at which it was read. Its write is only known to follow the last reading before that.
        return max((at for at in self._heard_at if at < limit), default=None)

    def expects_many_events(self, now: int) -> bool:
        """Whether a commit or a user's command is changing many paths. It is cheaper to read those events together."""
        return self.own_writes.many(now) or now - self._bulk_began < 2 * BULK_INTERVAL

    def next_deadline(self, now: int) -> int | None:
        """When to call `advance` if there is no input until then; None if there is no need."""
        if self._scan is not None:
            return now + _POLL if self._scan.phase is Phase.PACED else None
        if self._view.paused() is not None:
            return None
        if self._wants_whole(now):
            return now + _POLL if self._view.has_backlog() else now
        if self._waits_for_node():
            return now + _POLL
        flush, poll = self._flush_at if self._flushes else None, self._poll_at if self._logs else None
        settled = self.pending.timers.next_deadline()
        return earliest([settled and max(settled, self._rest_until), self.pending.whole_at(), flush, poll])

    # --- effects ----------------------------------------------------------------------------------

    def advance(self, now: int) -> list[Effect]:
        """Take the effects. Call it again after they are carried out, until there are none."""
        paused = self._view.paused()
        if paused is not None:
            self._pause(paused, now)
        if (scan := self._scan) is not None:
            if scan.phase is Phase.PACED and not self._waits_for_sending(scan, now):
                scan.enter(Phase.RUNNING)
                deferred = self.pending.deferrals() | scan.deferred
                self._effects.append(ScanRequest(scan.paths, continues=True, deferred=deferred, logs=self.pending.logs))
        elif self._recheck:
            self._recheck = False
            self._release(now)
            self._reply()
        if self._scan is None and not self._effects:  # the node gets a result first: its disk work goes ahead
            self._begin_next(now, paused is not None)
        effects, self._effects = self._effects, []
        return effects

    def _pause(self, reason: str, now: int) -> None:
        """Let nobody wait for a paused tree. The whole tree is scanned when it is resumed."""
        error = RuntimeError(f"{self._tree} is {paused_predicate(reason)}")
        if (scan := self._scan) is not None and scan.phase is not Phase.RUNNING:
            self._end(scan, error, now)
        self._drop_held(now)
        self._effects += (Reply(done, error) for done in self._flushes)
        self._flushes.clear()

    def _waits_for_sending(self, scan: _Scan, now: int) -> bool:
        """Whether the next part has to wait. It doesn't if anything but a flush waits for the end of the scan."""
        unsent, batch = self._view.sending()
        if unsent <= MAX_UNSENT or batch != scan.batch:
            scan.batch, scan.progress_at = batch, now
        due = self.pending.timers.next_deadline()
        awaited = self._requests or self._barriers or self.held or (due is not None and due <= now)
        return unsent > MAX_UNSENT and now - scan.progress_at < STALL and not awaited

    def _wants_whole(self, now: int) -> bool:
        at = self.pending.whole_at()
        return (at is not None and at <= now) or any(one.paths is None for one in self._requests)

    def _begin_next(self, now: int, paused: bool) -> None:
        of_all = [one for one in self._requests if one.paths is None]
        whole = bool(of_all) if paused else self._wants_whole(now)
        is_next = not self._requests or self._requests[0].paths is None
        # A scan of the whole tree would read again all that the index lacks, so it waits for the node's backlog.
        if whole and is_next and (paused or not self._view.has_backlog()):
            self._begin(None, of_all, now)
        elif requests := [one for one in self._requests if one.paths is not None]:
            paths = {path for one in requests for path in one.paths or () if path not in one.unlisted}
            unlisted = {path for one in requests for path in one.unlisted} - paths
            self.pending.report(unlisted, now, attributes_only=unlisted)
            if any(one.pending for one in requests):
                paths.update(self.pending.reported_by(now))
            if self.held.barrier is not None:  # each commit that meets a held change asks for a scan, without end
                paths.update(self.pending.complete_by(self.held.barrier))
            self._begin(paths | unlisted, requests, now, any(one.at_once for one in requests))
        elif not (whole or paused or self._waits_for_node()):
            self._begin_due(now)

    def _waits_for_node(self) -> bool:
        """Else a busy file would make the index lag for ever, and no portion would be sent before the last is read."""
        return self._view.index_lags() or (self._follows_portion and self._view.has_backlog())

    def _begin_due(self, now: int) -> None:
        if self._flushes and now >= self._flush_at:
            self._flush_at = now + _FLUSH_RETRY
            if paths := self.pending.reported_by(max(self._flushes.values()), True)[: self.pending.max_paths]:
                self._begin(paths, [], now, at_once=True)
                return
        paths = [] if self.held.barrier is None else self.pending.complete_by(self.held.barrier)
        if self._hashed and not paths:
            self._hashed = False
            paths = [path for path, record in self.pending.records.items() if record.reason is Reason.HASHING]
        if self._logs and now >= self._poll_at and not paths:
            # The kernel reports a write by the name that was opened, if at all. No records: logs are in sync meanwhile.
            logs, self._logs = frozenset(self._logs - self.pending.records.keys()), set(self.pending.logs)
            self._poll_at = now + max(_LOG_POLL, _PER_LOG * len(logs))
            self._start(_Scan(now, logs, {}, [], False, now), set())
        elif paths := paths or (self.pending.due(now) if now >= self._rest_until else []):
            self._begin(paths, [], now)

    def _begin(self, paths: Paths | None, requests: list[_Request], now: int, at_once: bool = False) -> None:
        taken = set(requests)
        self._requests = [one for one in self._requests if one not in taken]
        wanted = None if paths is None else frozenset(paths)
        records, unlisted = self.pending.begin(wanted, now)
        if wanted is None:
            self._blind_since = now if self._view.blind() else None
        self._start(_Scan(now, wanted, records, requests, at_once, now), unlisted)

    def _start(self, scan: _Scan, unlisted: set[TreePath]) -> None:
        self._scan, deferred, logs = scan, self.pending.deferrals(), self.pending.logs
        request = ScanRequest(scan.paths, at_once=scan.at_once, attributes_only=unlisted, deferred=deferred, logs=logs)
        events = ((path, record.name_event) for path, record in scan.records.items() if record.name_event is not None)
        renamed = frozenset(path for path, event in events if event.naming is Naming.RENAMED)
        self._effects.append(replace(request, discarded=frozenset(self.pending.discarded), renamed=renamed))
        self.pending.discarded.clear()

    def _take(self, scan: _Scan, now: int) -> None:
        """Pass on a result, now that the watcher's events up to its end are known."""
        report, scan.report = scan.report, None
        assert report is not None
        scan.parts += 1
        scan.found += len(report.observations)
        self.found += len(report.observations)
        if self._view.paused() is not None:
            self._end(scan, scan.found, now)
            return
        scan.deferred.update(report.deferred)
        if report.retracted:
            self.committed(report.retracted)
        self._report(scan, report, now)
        if report.more:
            scan.enter(Phase.REPORTED)
        else:
            self._end(scan, scan.found, now)

    def _report(self, scan: _Scan, report: ScanReport, now: int) -> None:
        """Report a result as far as its order doesn't matter, and hold the rest. The node waits for each part."""
        in_parts, found = report.more or scan.parts > 1, report.details
        news = report.observations or scan.paths is None or in_parts or report.unreadable != self.unreadable
        if not (news or self.deferred - self._awaited(scan) or self._view.has_local_only()):
            return
        self.unreadable = dict(report.unreadable)
        event = Observed(
            self._tree,
            observations := PackedObservations.of(report.observations),
            scan.paths is None and not report.more,
            report.unreadable,
            report.more,
            None if scan.paths is None or in_parts else tuple(scan.paths.difference(report.deferred)),
            unwatched=report.unwatched,
            rewritten=frozenset(rewritten_paths(found)),
            new_names=report.new_names,
        )
        changes = classify(event.observations, found, self.pending.records, now, self.held.epoch)
        if report.more and found.only_links and self._precede_all(scan, changes):
            self._pass_on(event, scan)
        elif (rest := self.held.sort_in(event, changes, found.opened)) is not None:
            self._pass_on(rest, scan)
        if self.held:
            scan.held.update(self.held.changes.keys() & observations.paths)

    def _awaited(self, reported: _Scan | None) -> frozenset[TreePath]:
        """`Observed.deferred`. ``reported``: a scan whose outcomes its records don't have yet."""
        deferred = self.pending.deferrals()
        if reported is not None:
            deferred = {path: one for path, one in deferred.items() if path not in reported.records} | reported.deferred
        return frozenset(path for path, one in deferred.items() if one.delay is not Delay.OPEN).union(self.held.changes)

    def _pass_on(self, event: Observed, reported: _Scan | None) -> None:
        self.deferred = self._awaited(reported)
        self._effects.append(replace(event, deferred=self.deferred))

    def _precede_all(self, scan: _Scan, links: list[Change]) -> bool:
        """Whether links from the end of a scan in parts have nothing to wait for. Then they need not be kept."""
        moments = [link.moment for link in links if link.moment is not None and not link.renamed]
        if self.held or scan.deferred or len(moments) < len(links) or any(moment.number for moment in moments):
            return False
        others = (one.complete for one in self.pending.records.values() if one.reason is not Reason.SCANNING)
        oldest = min([NEVER, *others, *(one.unscanned for one in scan.records.values() if one.unscanned is not None)])
        if oldest == NEVER and self._blind_since is None:
            return True
        return max((moment.made for moment in moments), default=0) < scan.began - _MAX_UNREAD < scan.began < oldest

    def _end(self, scan: _Scan, result: int | Exception, now: int) -> None:
        self._scan, self._recheck, held = None, True, self.held.changes
        self.pending.meet(scan.records, [*scan.deferred, *(held.keys() & scan.held)], scan.began)
        if scan.paths is None:
            self._last_whole = scan.began, now - scan.began
        self._follows_portion = scan.paths is not None and len(scan.paths) == PORTION
        if scan.found >= BULK and scan.began - self._bulk_began < 2 * BULK_INTERVAL and not self._follows_portion:
            self._rest_until = scan.began + BULK_INTERVAL
        self._bulk_began = scan.began if scan.found >= BULK else -NEVER
        if scan.at_once:
            self._flush_at = now if self._follows_portion else now + _FLUSH_RETRY
        failed = isinstance(result, Exception)
        replies = [Reply(one.done, result) for one in scan.requests if one.done is not None]
        (self._effects if failed else self._replies).extend(replies)
        if self._view.paused() is not None or (failed and scan.phase is not Phase.RUNNING):
            self.pending.break_off(scan.records, now)
        elif not isinstance(result, Exception):
            self.pending.succeed(scan.records, scan.deferred, held, now)
        elif scan.paths is None or scan.parts:  # the index has directories by now whose content was not listed
            self.pending.fail_all(scan.records, reason_of(result), held, now)
        else:
            self.pending.fail(scan.records, reason_of(result), held, now)
        if not self.held.events:  # the scan has ended before its last part
            self._drop_held(now)

    def _drop_held(self, now: int) -> None:
        if self.held:
            self.held.split_moves()
            self.pending.again(self.held.changes, min(now, self.pending.oldest()))  # so they keep their order
            self.held, self._recheck = HeldResults(), True

    def _release(self, now: int) -> None:
        """Report the held results, unless an earlier change is unscanned."""
        if not (held := self.held):
            return
        if held.barrier is None:
            ordered = [(one.seen, one.moment) for one in held.changes.values() if one.moment is not None]
            held.barrier = max((moment.heard for _, moment in ordered), default=0)
            made = max((moment.made for seen, moment in ordered if not seen.deleted), default=None)
            if self._blind_since is not None and made is not None and made >= self._blind_since - _TICK:
                self.pending.report_all(held.barrier)  # what preceded it may be in a directory that the scan had passed
        if (oldest := self.pending.oldest_complete()) <= held.barrier:
            held.split_moves()
            return
        paths, self.held = list(held.changes), HeldResults()
        late, since = held.take_late(oldest) if oldest < NEVER else (set(), now)
        self.pending.released(path for path in paths if path not in late)
        for path in late & held.changes.keys():  # an earlier version is reported, so a flush from before it may end
            record = self.pending.records[path]
            record.since = max(record.since, held.began)
        self.pending.again(late, since)
        self._pass_on(held.merged(late), None)

    def _reply(self) -> None:
        if self.held:
            return
        self._effects, self._replies = [*self._effects, *self._replies], []
        for waiting, oldest in (self._barriers, self.pending.oldest_complete), (self._flushes, self.pending.oldest):
            limit = oldest() if waiting else 0
            for done in [done for done, until in waiting.items() if until < limit]:
                del waiting[done]
                self._effects.append(Reply(done, 0))
