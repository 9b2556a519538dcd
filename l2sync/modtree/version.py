"""Version vectors (Parker et al. 1983): the number of writes by each replica that a version includes (decision 37)."""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, auto

MOST_DOTS = 255
"""The most replicas in a version. Above that, those with the lowest counters are dropped.

At worst, their writes then count as concurrent, and leave a conflict copy. A host that restarts often reaches this
with a file that it writes each time."""
MOST_COUNT = (1 << 63) - 1
"""The highest counter of a replica. No replica can reach it by writing."""


class Order(Enum):
    """The order of one version relative to another."""

    EQUAL = auto()
    BEFORE = auto()
    AFTER = auto()
    CONCURRENT = auto()


class VersionVector:
    """An immutable vector of dots ``(replica, counter)``, sorted by replica, counters above 0."""

    __slots__ = ("dots",)
    dots: tuple[tuple[int, int], ...]

    def __init__(self, dots: Iterable[tuple[int, int]] = ()) -> None:
        self.dots = tuple(sorted(dots))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, VersionVector) and self.dots == other.dots

    def __hash__(self) -> int:
        return hash(self.dots)

    def __repr__(self) -> str:
        return "VersionVector(" + ", ".join(f"{r:x}:{c}" for r, c in self.dots) + ")"

    def counter(self, replica: int) -> int:
        """The number of a replica's writes that this version includes."""
        for known, count in self.dots:
            if known == replica:
                return count
        return 0

    def covers(self, other: VersionVector) -> bool:
        """Whether this version includes all writes of the other, but for those that a full vector has to drop.

        So it does not prove that a write was seen: `merge.supersedes` does.
        """
        if self.dots == other.dots:
            return True
        mine = dict(self.dots)
        if all(mine.get(replica, 0) >= count for replica, count in other.dots):
            return True
        return len(self.dots) >= MOST_DOTS and self.join(other) == self

    def compare(self, other: VersionVector) -> Order:
        """Compare two versions. AFTER: this one includes all writes of the other, and more."""
        if self.dots == other.dots:
            return Order.EQUAL
        if self.covers(other):
            return Order.AFTER
        return Order.BEFORE if other.covers(self) else Order.CONCURRENT

    def join(self, other: VersionVector) -> VersionVector:
        """The least version that includes both."""
        if self.dots == other.dots:
            return self
        joined = dict(self.dots)
        for replica, count in other.dots:
            if joined.get(replica, 0) < count:
                joined[replica] = count
        if len(joined) > MOST_DOTS:
            # Keep the highest counters. What a part of a join drops, the whole join drops, too. So this remains
            # associative.
            kept = sorted(joined.items(), key=lambda dot: (dot[1], dot[0]))[-MOST_DOTS:]
            return VersionVector(kept)
        return VersionVector(joined.items())

    def cut(self, replica: int, counter: int) -> VersionVector:
        """This version with only those writes of one replica that are numbered up to ``counter``."""
        cut = ((known, min(count, counter) if known == replica else count) for known, count in self.dots)
        return VersionVector((known, count) for known, count in cut if count)

    def advance(self, replica: int, counter: int) -> VersionVector:
        """This version with one more write."""
        return self.join(VersionVector(((replica, counter),)))
