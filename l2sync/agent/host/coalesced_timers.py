"""Coalesced timers: periodic work that is done when the agent is awake for something else (decision 44).

A wake-up of a sleeping agent costs more than most of this work.
"""

from __future__ import annotations

from collections.abc import Callable

import trio

from l2sync.base.wakeups import Wake


class CoalescedTimers:
    """All coalesced timers of one agent. Code that has just been woken up calls `awake`."""

    def __init__(self, put_off: Callable[[], bool] = lambda: False) -> None:
        """While ``put_off`` returns True, `awake` lets no timer go on: somebody waits for the agent's other work."""
        self._put_off = put_off
        self._due: dict[trio.Event, float] = {}

    @property
    def sleeping(self) -> int:
        """The number of timers that run."""
        return len(self._due)

    async def sleep(self, seconds: float, slack: float = Wake.HOUSEKEEPING.delay_s) -> None:
        """Return at the first wake-up after ``seconds``, but at most ``slack`` seconds later."""
        event = trio.Event()
        due = trio.current_time() + seconds
        self._due[event] = due
        try:
            with trio.move_on_at(due + slack):
                await event.wait()
        finally:
            del self._due[event]

    def awake(self) -> None:
        """Let all timers that are due go on, because the loop is awake."""
        if self._put_off():
            return
        now = trio.current_time()
        for event, due in self._due.items():
            if due <= now:
                event.set()
