"""Sets of serials, and the round trip time (RFC 6298)."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from l2sync.base.time_units import MS

from .settings import ClusterSettings

_MOST_RANGES = 64


class RangeSet:
    """A set of integers, kept as sorted, disjoint, inclusive ranges. Above 64 ranges, the lowest ones are dropped."""

    __slots__ = ("ranges",)

    def __init__(self) -> None:
        self.ranges: list[tuple[int, int]] = []

    def add(self, number: int) -> None:
        """Add one number."""
        ranges = self.ranges
        if ranges and number == ranges[-1][1] + 1:
            ranges[-1] = (ranges[-1][0], number)
            return
        at = len(ranges)
        while at and ranges[at - 1][0] > number:
            at -= 1
        if at and ranges[at - 1][1] >= number:
            return
        low = high = number
        if at < len(ranges) and ranges[at][0] == number + 1:
            high = ranges.pop(at)[1]
        if at and ranges[at - 1][1] == number - 1:
            at -= 1
            low = ranges.pop(at)[0]
        ranges.insert(at, (low, high))
        if len(ranges) > _MOST_RANGES:
            ranges.pop(0)

    def __contains__(self, number: int) -> bool:
        return any(low <= number <= high for low, high in self.ranges)

    def __iter__(self) -> Iterator[int]:
        for low, high in self.ranges:
            yield from range(low, high + 1)


@dataclass(slots=True)
class RoundTrip:
    """The smoothed round trip time to one peer (ns), and the retransmission time-out (RFC 6298, section 2)."""

    settings: ClusterSettings
    smoothed: int | None = None
    variation: int = 0

    def sample(self, measured: int) -> None:
        """Add a measured round trip (ns), without the time for which the peer delayed its ack."""
        measured = max(measured, 1)
        if self.smoothed is None:
            self.smoothed, self.variation = measured, measured // 2
            return
        self.variation += (abs(self.smoothed - measured) - self.variation) // 4
        self.smoothed += (measured - self.smoothed) // 8

    @property
    def timeout(self) -> int:
        """The time without an ack after which a message is sent again (ns)."""
        if self.smoothed is None:
            return self.settings.initial_rto
        rto = self.smoothed + max(4 * self.variation, MS) + self.settings.ack_delay
        return min(max(rto, self.settings.min_rto), self.settings.max_rto)
