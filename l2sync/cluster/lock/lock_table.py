"""The lock table: lock requests in one total order (Lamport 1978), so that no two wait for each other."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Iterator
from dataclasses import dataclass, field
from enum import Enum, auto

from l2sync.base.transitions import Transitions
from l2sync.frames import Purpose

HELD = 0
"""The logical time that is sent for a lock that is already held. It comes before all requests."""
FIRST_STAND_IN = 0xFFFF0000
"""Lock numbers from here on are those of `StandIns`."""
_AFTER_ALL_SESSIONS = 1 << 64
_EACH = 64
"""Bytes of overhead for each path."""
_BASE = 16
"""The overhead of a request itself, as a number of paths."""


class LockState(Enum):
    """How far a lock is, as this node knows it."""

    REQUESTED = auto()
    """It is requested. Another node's lock stays in this state when it is granted."""
    GRANTED = auto()
    """This node holds the lock."""
    OUTLIVING = auto()
    """A user's lock in its grace period: its node went offline, but the user's command may still run."""
    ENDED = auto()
    """It was released or withdrawn, or has expired."""


LOCK = Transitions(
    "Lock",
    {
        LockState.REQUESTED: {LockState.GRANTED, LockState.OUTLIVING, LockState.ENDED},
        LockState.GRANTED: {LockState.ENDED},
        LockState.OUTLIVING: {LockState.REQUESTED, LockState.ENDED},
        LockState.ENDED: set(),
    },
)


def _within(path: bytes, locked: Container[bytes]) -> bool:
    """Whether ``locked`` has the path or a directory above it (``b""``: the root). One step for each path component."""
    while path not in locked:
        if not path:
            return False
        path = path.rpartition(b"/")[0]
    return True


def _any_below(paths: Iterable[bytes], locked: Container[bytes]) -> bool:
    """Whether ``locked`` has a directory above any of the paths. Those of one directory take one search together."""
    return any(_within(directory, locked) for directory in {path.rpartition(b"/")[0] for path in paths})


@dataclass(slots=True)
class LockEntry:
    """One node's lock, or its request for one, on paths of one tree. It gets all of the paths or none.

    ``stamp`` is the same on all nodes, and orders all requests: logical time, then session, then number. A peer's
    entry with logical time 0 is held already, and so comes before all requests. Stand-ins come between the two.

    For a request of our own: ``waiting`` has the sessions whose ack is missing, or doesn't count yet. ``last`` is the
    sequence number in our broadcast stream up to which they must have acked. ``ack_barrier`` has, by session, the
    sequence number that the peer's stream must reach here before its ack counts.
    """

    session: int
    number: int
    node: int
    lamport: int
    tree: int
    purpose: int
    paths: tuple[bytes, ...]
    waiting: set[int] = field(default_factory=set)
    ack_barrier: dict[int, int] = field(default_factory=dict)
    stalled_acks: dict[int, tuple[int, int]] = field(default_factory=dict)
    """By session: where a stream stands that has yet to reach its ack barrier, and since when (ns)."""
    last_progress_ns: int = 0
    """For a peer's entry: when its batch last made progress, or it last waited for another (ns)."""
    first_in_line_ns: int = 0
    """For a peer's entry: since when no earlier request overlaps it (ns)."""
    last: int = 0
    state: LockState = LockState.REQUESTED
    ends_at: int = 0
    """When the grace period of a lock ends, or a stand-in of this node (ns)."""

    def enter(self, state: LockState) -> None:
        """Note how far the lock is."""
        self.state = LOCK.enter(self.state, state)

    @property
    def granted(self) -> bool:
        """Whether this node holds the lock."""
        return self.state is LockState.GRANTED

    @property
    def key(self) -> tuple[int, int]:
        return self.session, self.number

    @property
    def stamp(self) -> tuple[int, int, int]:
        if is_stand_in(self):
            return HELD, _AFTER_ALL_SESSIONS + self.session, self.number
        return self.lamport, self.session, self.number

    @property
    def size(self) -> int:
        """The memory that it takes, in bytes, roughly."""
        return sum(map(len, self.paths)) + _EACH * (len(self.paths) + _BASE)

    def covers(self, paths: Iterable[bytes]) -> bool:
        """Whether the lock includes all of these paths."""
        locked = set(self.paths)
        return all(_within(path, locked) for path in paths)

    def overlaps(self, other: LockEntry) -> bool:
        """Whether the two have a path in common. A directory includes all paths below it."""
        if self.tree != other.tree:
            return False
        ours, theirs = set(self.paths), set(other.paths)
        return not ours.isdisjoint(theirs) or _any_below(ours, theirs) or _any_below(theirs, ours)


def is_stand_in(entry: LockEntry) -> bool:
    """Whether an entry stands in for the user locks of a node that went offline."""
    return entry.number >= FIRST_STAND_IN and entry.purpose == Purpose.USER


class LockTable:
    """All known locks and lock requests, by session and number."""

    MOST_PER_SESSION = 256
    MOST_PATHS = 8192
    MOST_BYTES = 1 << 20
    """The most entries of one session, and the most paths and bytes of paths in all of them."""

    def __init__(self) -> None:
        self._entries: dict[tuple[int, int], LockEntry] = {}
        self._sizes: Counter[int] = Counter()
        self._rivals: dict[tuple[int, int], list[LockEntry]] = {}
        """For each entry, those that overlap it. They are looked up often, so they are compared only once."""

    def __iter__(self) -> Iterator[LockEntry]:
        return iter(self._entries.values())

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, session: int, number: int) -> LockEntry | None:
        """The entry with this number, or None."""
        return self._entries.get((session, number))

    def add(self, entry: LockEntry) -> bool:
        """Add an entry; returns False if it is known already, or its session has too many."""
        if entry.key in self._entries:
            return False
        if not self.fits(entry.session, entry.paths):
            return False
        rivals = [other for other in self._entries.values() if other.overlaps(entry)]
        for other in rivals:
            self._rivals[other.key].append(entry)
        self._rivals[entry.key] = rivals
        self._entries[entry.key] = entry
        self._sizes[entry.session] += entry.size
        return True

    def size(self, session: int) -> int:
        """The memory that a session's entries take, in bytes, roughly."""
        return self._sizes[session]

    def fits(self, session: int, paths: tuple[bytes, ...]) -> bool:
        """Whether a session can have one more entry, for these paths."""
        return self._load(session, paths) <= 1

    def spare(self, session: int, paths: tuple[bytes, ...]) -> bool:
        """Whether a session can lock these paths for a user, and keep half of its limits for batches."""
        return self._load(session, paths) <= 0.5

    def _load(self, session: int, paths: tuple[bytes, ...]) -> float:
        """The share of its limits that a session uses, with a further entry for these paths."""
        held = [paths, *(c.paths for c in self._entries.values() if c.session == session)]
        size = sum(sum(map(len, some)) for some in held)
        number = sum(map(len, held))
        return max(len(held) / self.MOST_PER_SESSION, number / self.MOST_PATHS, size / self.MOST_BYTES)

    def release(self, session: int, number: int) -> list[LockEntry]:
        """Remove an entry, or all of a session with number 0; returns what was removed."""
        if number:
            gone = self._entries.pop((session, number), None)
            found = [gone] if gone is not None else []
        else:
            found = [entry for entry in self._entries.values() if entry.session == session]
        for entry in found:
            entry.enter(LockState.ENDED)
            self._entries.pop(entry.key, None)
            self._sizes[session] -= entry.size
            for other in self._rivals.pop(entry.key):
                if other.key in self._rivals:
                    self._rivals[other.key].remove(entry)
        if not self._sizes[session]:
            del self._sizes[session]
        return found

    def earlier(self, entry: LockEntry) -> LockEntry | None:
        """The earliest entry that overlaps this one and comes before it; None if there is none."""
        first = min(self._rivals.get(entry.key, ()), key=lambda c: c.stamp, default=None)
        return first if first is not None and first.stamp < entry.stamp else None


def is_waiting(table: LockTable, entry: LockEntry) -> bool:
    """Whether a peer's entry waits for another one. If not, it may be held: only its own node knows that.

    An earlier entry alone does not show that. A user's lock that was announced as held waits for nothing, nor does a
    stand-in. And a user's lock and the batches under it are held together, whichever comes first.
    """
    if entry.purpose == Purpose.USER and entry.lamport == HELD:
        return False
    rivals = table._rivals.get(entry.key, ())  # noqa: SLF001 - a method would be exported with the class
    earlier = (other for other in rivals if other.stamp < entry.stamp)
    return any(not _nested(entry, other) and not _nested(other, entry) for other in earlier)


def _nested(batch: LockEntry, user: LockEntry) -> bool:
    """Whether the first of two overlapping entries is a batch under a lock of its own node's user."""
    under_a_lock = batch.purpose == Purpose.BATCH and batch.lamport == HELD
    return under_a_lock and user.purpose == Purpose.USER and user.session == batch.session
