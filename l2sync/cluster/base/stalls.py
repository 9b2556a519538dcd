"""The times in which this node did not run its timers. They don't count toward any peer's time-out."""

from __future__ import annotations

from collections import deque

from l2sync.base.time_units import MS

_MIN_STALL = 100 * MS
"""A timer that is less late than this (ns) counts as on time."""
_MAX_STALLS = 32
"""Stalls that are remembered. Timers are checked for lateness about once a second, and time-outs are a few seconds."""


class Stalls:
    """Recent stalls of this node: its process was stopped, its event loop was busy, or it waited for its disk.

    In a stall, frames are not sent or not read, so a peer's silence says nothing about the peer. Times are in ns.
    """

    def __init__(self) -> None:
        self._stalls: deque[tuple[int, int]] = deque(maxlen=_MAX_STALLS)
        """Start and end of each, oldest first. They don't overlap."""

    def timer_ran(self, due: int | None, now: int) -> None:
        """Note that timers run now, of which one was ``due`` then."""
        if due is not None and now - due >= _MIN_STALL:
            self._stalls.append((max(due, self._stalls[-1][1]) if self._stalls else due, now))

    def running_time(self, since: int, now: int) -> int:
        """The time from ``since`` to ``now``, without the stalls in it."""
        if not self._stalls or self._stalls[-1][1] <= since:
            return now - since
        return now - since - sum(end - max(start, since) for start, end in self._stalls if end > since)
