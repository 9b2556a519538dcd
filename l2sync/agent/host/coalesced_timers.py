"""Coalesced timers: periodic work that is done when the agent is awake for something else (decision 44).

A wake-up of a sleeping agent costs more than most of this work.
"""

from __future__ import annotations

import math

import trio

from l2sync.base.wakeups import Wake


class CoalescedTimers:
    """All coalesced timers of one agent. Code that has just been woken up calls `awake`."""

    def __init__(self) -> None:
        self.due: dict[trio.Event, float] = {}
        """The timers that run, and when each is due."""
        self._first_due = math.inf
        """No timer is due before this. It spares `awake` a pass over all timers for each batch of frames."""

    async def sleep(self, seconds: float, slack: float = Wake.HOUSEKEEPING.delay_s) -> None:
        """Return at the first wake-up after ``seconds``, but at most ``slack`` seconds later."""
        event = trio.Event()
        due = trio.current_time() + seconds
        self.due[event], self._first_due = due, min(due, self._first_due)
        try:
            with trio.move_on_at(due + slack):
                await event.wait()
        finally:
            del self.due[event]

    def awake(self) -> None:
        """Let all timers that are due go on, because the loop is awake."""
        if (now := trio.current_time()) < self._first_due:
            return
        self._first_due = min((due for due in self.due.values() if due > now), default=math.inf)
        for event, due in self.due.items():
            if due <= now:
                event.set()
