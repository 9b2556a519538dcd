"""Turns for what only a few requests may do at a time, shared fairly among callers."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from contextvars import ContextVar

import trio

from .errors import RequestFailed

MAX_WAIT_S = 20.0
"""How long a caller waits for a turn before the request is refused."""
caller_name: ContextVar[str] = ContextVar("caller_name", default="")
"""Whose request the current task answers; empty: it works for the service itself."""
only_reads: ContextVar[bool] = ContextVar("only_reads", default=False)
"""Whether that caller may do no more than read."""


class FairLimiter:
    """No caller gets more than half of ``most`` turns. So nobody keeps the others waiting by what takes long.

    All callers together who may only read get three quarters. So however many they are, those who act are served.
    A caller waits up to ``max_wait_s`` for a turn, and the service itself without a limit.
    """

    def __init__(self, most: int, max_wait_s: float = MAX_WAIT_S) -> None:
        self._max_wait_s = max_wait_s
        self._turns = trio.CapacityLimiter(most)
        self._of_readers = trio.CapacityLimiter(max(1, most * 3 // 4))
        self._shares: dict[str, trio.CapacityLimiter] = {}
        """The turns of each caller who has or awaits one."""

    @asynccontextmanager
    async def take(self) -> AsyncIterator[None]:
        """Wait for a turn, and keep it within this context. Raises RequestFailed with the code ``busy``."""
        name, most = caller_name.get(), self._turns.total_tokens
        share = self._shares.setdefault(name, trio.CapacityLimiter(max(1, most // 2) if name else most))
        deadline = trio.current_time() + self._max_wait_s if name else math.inf
        try:
            with ExitStack() as taken:
                for limiter in (share, self._of_readers, self._turns) if only_reads.get() else (share, self._turns):
                    await _acquire(limiter, deadline, "this caller has" if limiter is share else "the gate has")
                    taken.callback(limiter.release)
                yield
        finally:
            if not share.borrowed_tokens and not share.statistics().tasks_waiting:
                self._shares.pop(name, None)


async def _acquire(limiter: trio.CapacityLimiter, deadline: float, who_has: str) -> None:
    """Take a token: a free one even after the deadline. Raises RequestFailed."""
    try:
        limiter.acquire_nowait()
    except trio.WouldBlock:
        with trio.move_on_at(deadline):
            await limiter.acquire()
            return
        text = f"{who_has} {limiter.total_tokens} such requests open, which is the limit: try again when one has ended"
        raise RequestFailed("busy", text) from None
