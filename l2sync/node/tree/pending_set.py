"""The pending set: the entries that a tree has received, and not yet applied (decision 166). Pure. Times are in ns.

Invariant: an entry of a released batch is applied, superseded, pending, or covered by an incomplete source.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from l2sync.base.display_path import display_path
from l2sync.base.in_use import IN_USE
from l2sync.base.time_units import SECOND
from l2sync.modtree import Entry, Kind, ModTree, TreePath, ancestors
from l2sync.modtree.merge import supersedes
from l2sync.modtree.opened_directory import opens
from l2sync.modtree.renames import likeness

from .merge_plan import is_news


class Reason(Enum):
    """Why an entry waits. The value is the sentence for users; ``{blocker}`` and ``{error}`` are as in `Wait`."""

    FAILED = "{error}"
    REFUSED = 'this host accepts no changes from other hosts: direction = "send"'
    IN_USE = IN_USE
    CHANGED = "it, or a directory above it, was changed here meanwhile"
    HELD = "it waits until the held mass deletion is approved or restored"
    RELAYED = "it came from a host that excludes a part of the tree, and waits for the host that wrote it"
    CATCH_UP = "it follows older changes, which this host is fetching"
    DIRECTORY = "the directory above it has not arrived yet"
    CLOSING = "it waits for the stricter permissions of {blocker}"
    COMPARISON = "its wider permissions wait until its content is compared"
    OPENING = "its wider permissions wait until {blocker} is in sync"
    NEW_NAME = "its deletion waits for the new name {blocker}"
    TARGET = "the link waits for {blocker}"
    LINK = "its deletion waits for the link {blocker}, which still leads to it"
    ORDER = "it follows the older change of {blocker}"
    NOT_EMPTY = "the directory that it replaces still has content"
    CONTENT = "its content is being fetched again"
    NEXT_COMMIT = "it is applied next"


_AFTER_FAULT = {
    Reason.DIRECTORY: "the directory above it could not be made",
    Reason.CLOSING: "the stricter permissions of {blocker} could not be set",
}
FAULTS = frozenset({Reason.FAILED, Reason.REFUSED, Reason.IN_USE})
"""The reasons that are an entry's own fault. It is tried again when its wait is over, however often it is sent."""
RETRIED = FAULTS | {Reason.CHANGED, Reason.CONTENT}
"""The reasons that the planner can't check. Only another attempt tells whether they still hold."""


class Wait(NamedTuple):
    """Why an entry is not applied. One that waits for another entry has that one's last three fields."""

    reason: Reason
    blocker: TreePath | None = None
    """The path that it waits for."""
    error: str = ""
    """The fault at the end of the chain of blockers; empty if there is none."""
    is_brief: bool = False
    """Whether it ends by itself. All later pointers wait for such an entry; for any other, only those that need it."""
    retry_at: int | None = None
    """When the attempt is repeated that has failed; None if no time is set."""

    def passed_on(self, reason: Reason, blocker: TreePath) -> Wait:
        """The wait of an entry that depends on this one, which is at ``blocker``."""
        return self._replace(reason=reason, blocker=blocker)

    def is_due(self, now: int) -> bool:
        """Whether the time for another attempt has come."""
        return self.retry_at is not None and self.retry_at <= now

    @property
    def text(self) -> str:
        """The reason in words, with the fault behind it."""
        blocker = display_path(self.blocker) if self.blocker else "the root"
        sentence = self.reason.value
        if self.error and self.reason not in FAULTS:
            sentence = _AFTER_FAULT.get(self.reason, sentence) + ": {error}"
        return sentence.format(blocker=blocker, error=self.error)


@dataclass(frozen=True, slots=True, eq=False)
class Source:
    """The batch that has brought entries. ``arrival`` numbers a tree's batches in the order of their commits."""

    session: int
    batch: int
    arrival: int
    arrived_at: int
    closed: Mapping[TreePath, Entry]
    """The closed directories that the batch carried."""
    carries_closed: bool = True
    """Whether those are all that its entries rely on. That isn't so with 0.2.0."""


_MAX_REPEAT_DELAY = 5 * SECOND
"""How long (ns) a path that keeps changing backs off after a peer has sent its entry again.

It can't be 0: each attempt at an opening starts a comparison, which makes the peer send again.
"""


@dataclass(slots=True, eq=False)
class Record:
    """A pending entry. ``since``, ``attempts``, ``was_missed`` and ``first_likeness`` outlast its version."""

    entry: Entry
    source: Source
    since: int
    """The first arrival of a version of the path. The pointers that came after that follow the path."""
    is_staged: bool = False
    """Whether the disk was given the content. Only a commit tells whether it has kept that."""
    wait: Wait | None = None
    """None while its batch is being planned or committed, also if that repeats it and no back-off is running."""
    attempts: int = 0
    """How many commits have found the path changed."""
    failures: int = 0
    """How often this version has failed."""
    was_missed: bool = False
    """Whether its content was lost once. That starts one catch-up: a second one would not find more."""
    first_likeness: int | None = None
    """The `likeness` of the first version, if that was another: a file may be written after its move."""
    is_overdue: bool = False
    """Whether it is an opening that has been blocked for some seconds."""

    @property
    def path(self) -> TreePath:
        return self.entry.path

    @property
    def reason(self) -> Reason | None:
        return None if self.wait is None else self.wait.reason

    @property
    def error(self) -> str:
        """See `Wait.error`."""
        return "" if self.wait is None else self.wait.error

    @property
    def is_fault(self) -> bool:
        """Whether users are shown the path as failing."""
        return bool(self.error) or (self.is_overdue and self.reason is Reason.OPENING)

    def needs_content(self, tree: ModTree) -> bool:
        """Whether the entry is a file with other content than the tree has at its path."""
        if self.entry.kind is not Kind.FILE or not self.entry.chunks:
            return False
        return (mine := tree.get(self.path)) is None or not mine.same_content(self.entry)

    def has_content(self, tree: ModTree) -> bool:
        """Whether the entry can be applied without another transfer."""
        return self.is_staged or not self.needs_content(tree)


class PendingSet:
    """The pending entries of one tree. A path has several records if their versions are concurrent."""

    def __init__(self) -> None:
        self.by_path: dict[TreePath, tuple[Record, ...]] = {}
        self.sessions = Counter[int]()
        """The number of records from each session."""
        self.chunk_bytes = 0
        """The size of all their chunk lists."""
        self.changes = 0
        """Counts the events after which an entry may have become ready."""
        self.next_retry: int | None = None
        """No wait ends before this time; None if none has a time."""
        self.arrivals = 0
        """The last `Source.arrival`."""

    def __len__(self) -> int:
        return self.sessions.total()

    def __bool__(self) -> bool:
        return bool(self.by_path)

    def __contains__(self, record: Record) -> bool:
        return record in self.at(record.path)

    def __iter__(self) -> Iterator[Record]:
        return (record for records in self.by_path.values() for record in records)

    def at(self, path: TreePath) -> tuple[Record, ...]:
        """The records of a path."""
        return self.by_path.get(path, ())

    def find(self, entry: Entry) -> Record | None:
        """The record of exactly this version."""
        return next((record for record in self.at(entry.path) if record.entry == entry), None)

    def waiting(self) -> Iterator[tuple[Record, Wait]]:
        """The records that wait, each with its reason."""
        return ((record, record.wait) for record in self if record.wait is not None)

    def faults(self) -> dict[TreePath, Record]:
        """The records that wait because of a fault, their own or another's."""
        return {record.path: record for record in self if record.is_fault}

    def delayed(self) -> list[tuple[Record, Wait]]:
        """The records that wait without a fault, each with its reason."""
        return [(record, wait) for record, wait in self.waiting() if not record.is_fault]

    def add(self, entry: Entry, source: Source, is_staged: bool) -> Record:
        """Record a received entry, in place of the versions that it supersedes."""
        if (known := self.find(entry)) is not None:
            self._repeat(known, source, is_staged)
            return known
        record = Record(entry, source, source.arrival, is_staged)
        for older in [other for other in self.at(entry.path) if supersedes(entry, other.entry)]:
            record.since, record.attempts = min(record.since, older.since), max(record.attempts, older.attempts)
            record.was_missed |= older.was_missed
            if not (entry.deleted or older.entry.deleted):
                record.first_likeness = older.first_likeness or likeness(older.entry)
            self.remove(older)
        self.by_path[entry.path] = (*self.at(entry.path), record)
        self.sessions[source.session] += 1
        self.chunk_bytes += len(entry.chunks)
        return record

    def _repeat(self, record: Record, source: Source, is_staged: bool) -> None:
        """A peer has sent a pending version again."""
        wait = record.wait
        record.is_staged |= is_staged
        if wait is None or not wait.is_brief:  # else it would lose its turn among the pointers
            self._uncount(record.source.session)
            record.source = source
            self.sessions[source.session] += 1
        if wait is not None and is_staged:
            backs_off = wait.reason in FAULTS or (wait.reason is Reason.CHANGED and not wait.is_brief)
            record.wait = wait if backs_off and not wait.is_due(source.arrived_at) else None
            if record.wait is not None and wait.reason is Reason.CHANGED and wait.retry_at is not None:
                self.set_wait(record, wait._replace(retry_at=min(wait.retry_at, source.arrived_at + _MAX_REPEAT_DELAY)))

    def set_wait(self, record: Record, wait: Wait) -> None:
        """Give a record its reason."""
        if wait != record.wait:
            record.wait = wait
            self.changes += 1
        if wait.reason in RETRIED and wait.retry_at is not None:
            self.next_retry = wait.retry_at if self.next_retry is None else min(self.next_retry, wait.retry_at)

    def remove(self, record: Record) -> None:
        """Forget a record, if it is still here."""
        if record not in (records := self.at(record.path)):
            return
        if len(records) == 1:
            del self.by_path[record.path]
        else:
            self.by_path[record.path] = tuple(other for other in records if other is not record)
        self._uncount(record.source.session)
        self.chunk_bytes -= len(record.entry.chunks)
        self.changes += 1

    def _uncount(self, session: int) -> None:
        self.sessions[session] -= 1
        if not self.sessions[session]:
            del self.sessions[session]

    def remove_superseded(self, tree: ModTree, paths: Iterable[TreePath]) -> None:
        """The tree has new entries at these paths: forget the waiting records that those include."""
        for path in paths if self.by_path else ():
            for record in self.at(path):
                if record.wait is not None and not is_news(tree.get(path), record.entry):
                    self.remove(record)

    def drop_unprotected(self, entries: Iterable[Entry]) -> bool:
        """Forget what waits below a failed closing that one of these entries supersedes by an opening.

        Its host may have removed or replaced it before the opening. Anti-entropy fetches what still holds. Returns
        whether anything was dropped.
        """
        directories = (entry for entry in entries if entry.kind is Kind.DIR) if self.by_path else ()
        failed = ((old.entry, new) for new in directories for old in self.at(new.path) if old.reason in RETRIED)
        if not (tops := {new.path for old, new in failed if opens(old, new) and supersedes(new, old)}):
            return False
        dropped = [record for record, _ in self.waiting() if not tops.isdisjoint(ancestors(record.path))]
        for record in dropped:
            self.remove(record)
        return bool(dropped)

    def retry(self, records: Iterable[Record], now: int) -> None:
        """End the back-off of those of the records that have one."""
        for record in records:
            if record.wait is not None and record.wait.reason in RETRIED and not record.wait.is_due(now):
                self.set_wait(record, record.wait._replace(retry_at=now))

    def retry_failed(self, now: int) -> None:
        """Try all failed versions again: after a full scan or a pause, or when space was freed."""
        self.retry([record for record in self if record.reason is not Reason.IN_USE], now)

    def take_due(self, now: int) -> list[Record]:
        """The records whose back-off has ended since the last call."""
        if (earliest := self.next_retry) is None or now < earliest:
            return []
        timed = [(record, wait.retry_at) for record, wait in self.waiting() if wait.reason in RETRIED]
        self.next_retry = min((at for _, at in timed if at is not None and at > now), default=None)
        self.changes += 1
        return [record for record, at in timed if at is not None and earliest <= at <= now]
