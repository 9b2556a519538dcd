"""The pending paths of a tree: one record for each, with the reason why it waits.

A reported path has a record until the node has the result of a scan that began after the report. Until then the tree
isn't in sync, because the path may have changed.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from functools import cache
from itertools import islice
from typing import NamedTuple

from l2sync.base.backoff import Backoff
from l2sync.base.time_units import MS, SECOND
from l2sync.base.transitions import Transitions
from l2sync.modtree import TreePath, ancestors
from l2sync.store import Debouncer, Naming
from l2sync.store.scan.scan_result import Deferral, Delay, Logs
from l2sync.store.watch.debounce import first_due

WHOLE = TreePath(b"/")
"""The key of the record that stands for every path of the tree. It is no valid path."""
NEVER = 1 << 63
RETRY = Backoff(2 * SECOND, 60 * SECOND)
"""The delay after failed scans of one record."""
MAX_FAILED = 16
"""If more paths than this fail one by one, the whole tree is scanned instead: the cause isn't a single file."""
_MAX_UNSETTLED = 3 * SECOND
"""For how long a path may hold up pointers that has no new reports, but that scans keep deferring."""
_MIN_POLL, _MAX_POLL = 20 * MS, SECOND
"""The limits of the time after which a deferred path is scanned again without a report."""
PORTION = 3000
"""The most paths in a scan of which none has got or lost its name. Peers apply one portion while the next is read."""


class Reason(Enum):
    """Why a path is pending."""

    NONE = auto()
    """It isn't: it has no record."""
    SETTLING = auto()
    """It was reported, and is scanned once it has been left alone for `settle_ms`."""
    SCANNING = auto()
    """The current scan covers it."""
    OPEN = auto()
    """It has new content, and its writer hasn't closed it."""
    HASHING = auto()
    """It is large, and is read in the background."""
    PACED = auto()
    """It is large, and was written or reported a moment ago."""
    CHANGING = auto()
    """It changed while it was read."""
    WITHHELD = auto()
    """It is an opened directory, and something in it is deferred."""
    FAILED = auto()
    """A scan of it alone has failed, and is repeated with a back-off."""
    ORDERED = auto()
    """It is scanned, and its result waits for the changes that were made before it."""


_DEFERRED = {delay: Reason[delay.name] for delay in Delay}
PENDING_PATH = Transitions(
    "Pending path",
    {
        Reason.NONE: {Reason.SETTLING, Reason.SCANNING},
        Reason.SCANNING: {Reason.NONE, Reason.SETTLING, *_DEFERRED.values(), Reason.FAILED, Reason.ORDERED},
        **{reason: {Reason.SCANNING} for reason in (Reason.SETTLING, *_DEFERRED.values(), Reason.FAILED)},
        Reason.ORDERED: {Reason.NONE, Reason.SETTLING, Reason.SCANNING},
    },
)
_UNSETTLED = Reason.PACED, Reason.CHANGING, Reason.WITHHELD


class NameEvent(NamedTuple):
    """An event that gave or took a path's name. ``number``: its position among all such events; 0 if unknown."""

    heard: int
    number: int
    naming: Naming


@dataclass(slots=True, eq=False)
class Record:
    """One pending path."""

    since: int
    """The time of the oldest report whose result the node lacks."""
    last: int
    """The time of the last report."""
    complete: int = NEVER
    """The earliest time at which its unscanned change may have been complete. Later pointers wait for it."""
    unscanned: int | None = None
    """The time of the first report since its last scan began."""
    reason: Reason = Reason.NONE
    attributes_only: bool = True
    """Whether it is a directory that need not be listed, by all reports since its last scan began."""
    writing: bool = False
    """Whether it is deferred and open for writing. Then it is complete at its next report at the earliest."""
    name_event: NameEvent | None = None
    source: TreePath | None = None
    """The name that it had before its unscanned renames."""
    deferral: Deferral | None = None
    failures: int = 0
    error: str = ""
    retry_at: int = 0

    def enter(self, reason: Reason) -> None:
        """Make a transition."""
        self.reason = PENDING_PATH.enter(self.reason, reason)


class PendingPaths:
    """The records of one tree.

    Invariant: each record is in the current scan, or has a result that is held, or has a time at which it is due. That
    of `WHOLE` is ``retry_at``; the others are in ``timers``.
    """

    def __init__(self, timers: Debouncer) -> None:
        self.records: dict[TreePath, Record] = {}
        self.timers = timers
        self.logs: Logs = {}
        """As the last scan has returned them. A log has no record between its writes, because it is in sync then."""
        self.discarded: set[TreePath] = set()
        """The paths whose results were not used since the last scan began. See `ScanRequest`."""
        self._deferred: dict[TreePath, Record] = {}
        """At least the records that have a deferral. Each loses that before it ends."""
        self._name_events = 0
        self.max_paths: int | None = None
        """The most paths in one scan, after a scan of more has failed. So the path that causes it is isolated."""

    # --- reports ----------------------------------------------------------------------------------

    def report(
        self,
        paths: Collection[TreePath],
        now: int,
        rest: int = 0,
        attributes_only: Container[TreePath] = (),
        still_open: bool = False,
    ) -> None:
        """Note paths that may have changed. ``rest``: the time that they need to settle, if longer than usual.

        ``still_open``: the last event of each path was a write, not a close.
        """
        for path in paths:
            record = self._touch(path, now)
            record.attributes_only &= path in attributes_only
            if record.deferral is not None:
                if record.writing or _DEFERRED[record.deferral.delay] in _UNSETTLED:
                    record.complete = now
                record.writing = still_open
        self.timers.touched(paths, now, rest)

    def report_all(self, now: int) -> None:
        """Note that any path may have changed, so that the whole tree has to be scanned."""
        self._touch(WHOLE, now).retry_at = 0

    def note_names(self, named: Mapping[TreePath, Naming], now: int) -> None:
        """Add the name events of reported paths, in order. Of a pair, the new name precedes the old one.

        Renames in a row count as one while the first name is pending. Else its deletion would precede the last name.
        """
        new: Record | None = None
        for number, (path, naming) in enumerate(named.items(), self._name_events + 1):
            if (record := self.records.get(path)) is not None:
                source, record.source, record.name_event = record.source, None, NameEvent(now, number, naming)
                if new is not None and naming is Naming.REMOVED:
                    new.source = source if source is not None and self._is_removed(source) else path
                    if new.source != path:
                        self.report([new.source], now)
                        self.records[new.source].name_event = record.name_event
            new = record if naming is Naming.RENAMED else None
        self._name_events += len(named)

    def _is_removed(self, path: TreePath) -> bool:
        event = record.name_event if (record := self.records.get(path)) is not None else None
        return event is not None and event.naming is Naming.REMOVED

    def lost_events(self, now: int) -> None:
        """Note that events up to now may be missing. One scan of the whole tree follows, however often that happens."""
        self.report_all(now)
        for record in self.records.values():
            if record.name_event is not None:  # it may have been named again, so only its ctime tells when
                record.name_event = NameEvent(now, 0, record.name_event.naming)

    def again(self, paths: Collection[TreePath], since: int, attributes_only: bool = False) -> None:
        """Make paths pending again, as if reported at this time, because the result of their scan was not used."""
        for path in paths:
            record = self._touch(path, since)
            record.since, record.attributes_only = min(record.since, since), record.attributes_only and attributes_only
        self.discarded.update(paths)
        self.timers.touched(paths, since)

    def _touch(self, path: TreePath, now: int) -> Record:
        if (record := self.records.get(path)) is None:
            record = self.records[path] = Record(now, now)
        if record.reason is Reason.NONE or record.reason is Reason.ORDERED:
            record.enter(Reason.SETTLING)
        if record.unscanned is None or now < record.unscanned:
            record.unscanned = now
        if now < record.complete and not record.failures:
            record.complete = now
        if now > record.last:
            record.last = now
        return record

    # --- what is due ------------------------------------------------------------------------------

    def whole_at(self) -> int | None:
        """When a scan of the whole tree is due; None if none is pending."""
        whole = self.records.get(WHOLE)
        return None if whole is None or whole.reason is Reason.SCANNING else whole.retry_at

    def due(self, now: int) -> list[TreePath]:
        """Take the paths that have settled, and those that a rename among them would wait for. Scan them next."""
        found = first_due(self.timers, now, PORTION)
        if len(found) == PORTION and self._has_name_event(found):
            found += self.timers.due(now)
        records = [(path, self.records[path]) for path in found]
        # A path that has failed alone is scanned alone, so that it doesn't make the scan of others fail.
        suspects = [path for path, record in records if record.failures]
        if suspects or self.max_paths is not None:
            taken = suspects[:1] or found[: self.max_paths]
            self.timers.touched(set(found).difference(taken), now)
            return taken
        events = (record.name_event for _, record in records if record.name_event is not None)
        renamed = max((event.heard for event in events if event.naming is Naming.RENAMED), default=None)
        return found if renamed is None else list({*found, *self.complete_by(renamed)})

    def _has_name_event(self, paths: Iterable[TreePath]) -> bool:
        """If so, other paths have to be scanned with these: a move is only recognised by both of its names."""
        return any(self.records[path].name_event is not None for path in paths)

    def reported_by(self, until: int, in_portions: bool = False) -> list[TreePath]:
        """The paths that a scan is owed for reports up to this time, settled or not.

        Those whose scan fails are left out: they are not tried more often because somebody waits.
        """
        unscanned = ((path, one) for path, one in self.records.items() if one.reason is not Reason.ORDERED)
        owed = (path for path, one in unscanned if one.since <= until and not one.failures and path != WHOLE)
        first = list(islice(owed, PORTION))
        return first if in_portions and not self._has_name_event(first) else [*first, *owed]

    def complete_by(self, until: int) -> list[TreePath]:
        """The paths that may have been complete at this time, and that a scan could read now."""
        ready = Reason.SETTLING, Reason.OPEN
        found = (path for path, one in self.records.items() if one.complete <= until and one.reason in ready)
        return [path for path in found if path != WHOLE][: self.max_paths]

    def oldest(self) -> int:
        """The time of the oldest report whose result the node lacks; `NEVER` if there is none."""
        return min((record.since for record in self.records.values()), default=NEVER)

    def oldest_complete(self) -> int:
        """The earliest time at which an unscanned change may have been complete; `NEVER` if there is none.

        Files that are still being written don't count, nor do paths whose scans fail.
        """
        return min((record.complete for record in self.records.values()), default=NEVER)

    @property
    def failing(self) -> bool:
        """Whether scans of the whole tree fail."""
        return WHOLE in self.records and self.records[WHOLE].failures > 0

    def deferrals(self) -> dict[TreePath, Deferral]:
        """The last outcome of each deferred path."""
        self._deferred = {path: one for path, one in self._deferred.items() if one.deferral is not None}
        return {path: one.deferral for path, one in self._deferred.items() if one.deferral is not None}

    # --- scans ------------------------------------------------------------------------------------

    def begin(self, paths: Collection[TreePath] | None, now: int) -> tuple[dict[TreePath, Record], set[TreePath]]:
        """Begin a scan of these paths, or of the whole tree (None). End it with `succeed`, `fail` or `break_off`.

        Returns its records, and the directories among them that need not be listed.
        """
        scanned, unlisted = dict[TreePath, Record](), set[TreePath]()
        for path in list(self.records) if paths is None else paths:
            if (record := self.records.get(path)) is None:
                record = self.records[path] = Record(now, now, now, attributes_only=False)
            elif record.attributes_only and record.reason is Reason.SETTLING:
                unlisted.add(path)
            record.enter(Reason.SCANNING)
            record.unscanned, record.attributes_only = None, True
            scanned[path] = record
        self.timers.forget(scanned)
        return scanned, unlisted

    def meet(self, scanned: dict[TreePath, Record], paths: Iterable[TreePath], began: int) -> None:
        """Add paths to a scan's records that it has deferred, or whose results are held.

        Each is as old as a directory that led to it. Reports of unrelated paths don't count: busy files would pass an
        old time on to each other for ever.
        """
        met = {}

        @cache
        def since_of(directory: TreePath) -> int:
            times = (scanned[path].since for path in (directory, *ancestors(directory), WHOLE) if path in scanned)
            return min(times, default=NEVER)

        for path in paths:
            since = min(since_of(TreePath(path.rpartition(b"/")[0])), scanned[path].since if path in scanned else NEVER)
            since = began if since == NEVER else since
            record = met[path] = self.records.get(path) or self.records.setdefault(path, Record(since, since))
            record.since = min(record.since, since)
            if record.deferral is None:
                record.complete = min(record.complete, since)
            record.enter(Reason.SCANNING)
        scanned.update(met)
        self.timers.forget(path for path, record in met.items() if record.unscanned is None)

    def succeed(
        self,
        scanned: Mapping[TreePath, Record],
        deferred: Mapping[TreePath, Deferral],
        held: Container[TreePath],
        now: int,
    ) -> None:
        """End a scan whose result has reached the node, except for the paths that are ``deferred`` or ``held``."""
        if self.max_paths is not None and scanned:
            self.max_paths = 2 * self.max_paths if len(scanned) >= self.max_paths else None
        for path, record in scanned.items():
            record.failures = 0
            if path in deferred:
                self._defer(path, record, deferred[path], now)
            else:
                record.deferral, record.writing = None, False
                self._close(path, record, path in held)

    def _defer(self, path: TreePath, record: Record, deferral: Deferral, now: int) -> None:
        reason, retried = _DEFERRED[deferral.delay], record.deferral is not None
        record.enter(reason)
        record.deferral, record.attributes_only, self._deferred[path] = deferral, False, record
        rest = _MAX_POLL if reason is Reason.HASHING else _MIN_POLL
        if reason is Reason.HASHING:
            record.complete = min(record.complete, now)
        elif record.unscanned is not None:
            record.complete = record.last
        elif reason is Reason.OPEN or (retried and now - record.last > _MAX_UNSETTLED):
            record.complete = NEVER
        else:
            record.complete = min(record.complete, now)
        if reason is Reason.OPEN:
            # The kernel reports a close just before the file ceases to count as open, and not under another name.
            rest = max(_MIN_POLL, min(now - record.last, deferral.until - now, _MAX_POLL))
            record.writing |= record.unscanned is None
        if record.unscanned is None:
            self.timers.touched([path], now, rest)

    def _close(self, path: TreePath, record: Record, held: bool) -> None:
        """All reports of a path up to its last scan are dealt with. ``held``: but the node lacks the result."""
        if record.unscanned is not None:
            record.enter(Reason.SETTLING)
            record.complete = record.unscanned
            if not held:
                record.since = record.unscanned
                if record.name_event is not None and record.name_event.heard < record.unscanned:
                    record.name_event = None
        elif held:
            record.enter(Reason.ORDERED)
            record.complete = NEVER
        else:
            self.records.pop(path).enter(Reason.NONE)

    def released(self, paths: Iterable[TreePath]) -> None:
        """The results of these paths are no longer held."""
        for path in paths:
            if (record := self.records.get(path)) is not None and record.reason in (Reason.ORDERED, Reason.SETTLING):
                self._close(path, record, False)

    def fail(self, scanned: Mapping[TreePath, Record], error: str, held: Container[TreePath], now: int) -> None:
        """End a scan of some paths that has failed. They are tried again in halves, and at last with a back-off."""
        if len(scanned) != 1:
            self.max_paths = len(scanned) // 2 or None
            self.break_off(scanned, now)
            return
        ((path, record),) = scanned.items()
        _fail(record, error, now)
        self.timers.touched([path], now, record.retry_at - now)
        if sum(one.failures > 0 for one in self.records.values()) > MAX_FAILED:
            self.max_paths = None
            self.fail_all(self.begin(None, now)[0], error, held, now)

    def fail_all(self, scanned: dict[TreePath, Record], error: str, held: Container[TreePath], now: int) -> None:
        """End a scan that has failed, and that only one of the whole tree can replace."""
        since = min((record.since for record in scanned.values()), default=now)
        whole = self.records.setdefault(WHOLE, Record(since, since))
        whole.since = min(whole.since, since)
        scanned.pop(WHOLE, None)
        self.succeed(scanned, {}, held, now)
        whole.enter(Reason.SCANNING)
        _fail(whole, error, now)

    def break_off(self, scanned: Mapping[TreePath, Record], now: int) -> None:
        """End a scan without a result. It is repeated without a back-off."""
        for record in scanned.values():
            record.enter(Reason.SETTLING)
            record.unscanned, record.attributes_only = record.since, False
        self.timers.touched(scanned.keys() - {WHOLE}, now)


def _fail(record: Record, error: str, now: int) -> None:
    record.enter(Reason.FAILED)
    record.failures += 1
    record.error, record.retry_at = error, now + RETRY.delay(record.failures)
    record.complete, record.attributes_only, record.deferral = NEVER, False, None
