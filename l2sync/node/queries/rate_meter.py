"""A moving average of a transfer's rate, and the time left that follows from it."""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from l2sync.base.time_units import SECOND

_WINDOW = 10 * SECOND
_MIN_SPAN = SECOND // 2
_ENTRY_COST = 512
"""An entry takes about as long as so many bytes of content. So deletions and empty files have a time left, too."""


class _Sample(NamedTuple):
    at: int
    size: int
    entries: int


class RateMeter:
    """Measures one transfer. ``start``: the counter of bytes before it began. Times are in ns."""

    def __init__(self, start: int) -> None:
        self.start = start
        self._entries = 0
        self._samples = deque[_Sample]()

    def sample(self, now: int, size: int, new_entries: int) -> None:
        """Record the counter of bytes, and the entries that were finished since the last sample."""
        self._entries += new_entries
        samples = self._samples
        if samples and samples[-1][1:] == (self.start, 0):
            samples.clear()  # the wait for the first byte says nothing about the rate
        samples.append(_Sample(now, size, self._entries))
        while len(samples) > 2 and samples[1].at <= now - _WINDOW:
            samples.popleft()

    def estimate(self, now: int, size: int, size_left: int, entries_left: int) -> tuple[int, int | None]:
        """Bytes per second, and the seconds left; None if nothing has moved lately. ``size``: the counter now."""
        if not self._samples or (span := now - (first := self._samples[0]).at) < _MIN_SPAN:
            return 0, None
        work = size - first.size + _ENTRY_COST * (self._entries - first.entries)
        work_left = size_left + _ENTRY_COST * entries_left
        left_s = max(1, round(work_left * span / (work * SECOND))) if work > 0 else None
        return (size - first.size) * SECOND // span, left_s
