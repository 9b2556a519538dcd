"""A concurrency limit that is shared fairly among callers."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from contextvars import ContextVar

import trio

from .errors import RequestFailed

MAX_WAIT_S = 20.0
"""How long a caller waits for a slot before the request is refused."""
caller_name: ContextVar[str] = ContextVar("caller_name", default="")
"""Whose request the current task answers; empty: it works for the service itself."""
only_reads: ContextVar[bool] = ContextVar("only_reads", default=False)
"""Whether that caller may do no more than read."""


class FairLimiter:
    """A semaphore with ``limit`` slots, of which one caller gets at most half, so that nobody starves the others.

    All read-only callers together get three quarters, so that writers are always served.
    A caller waits up to ``max_wait_s`` for a slot, and the service itself without a limit.
    """

    def __init__(self, limit: int, max_wait_s: float = MAX_WAIT_S) -> None:
        self._max_wait_s = max_wait_s
        self._slots = trio.CapacityLimiter(limit)
        self._reader_slots = trio.CapacityLimiter(max(1, limit * 3 // 4))
        self._shares: dict[str, trio.CapacityLimiter] = {}
        """The slots of each caller who has or awaits one."""

    @asynccontextmanager
    async def take(self) -> AsyncIterator[None]:
        """Wait for a slot, and keep it within this context. Raises RequestFailed with the code ``busy``."""
        name, limit = caller_name.get(), self._slots.total_tokens
        share = self._shares.setdefault(name, trio.CapacityLimiter(max(1, limit // 2) if name else limit))
        deadline = trio.current_time() + self._max_wait_s if name else math.inf
        try:
            with ExitStack() as taken:
                for limiter in (share, self._reader_slots, self._slots) if only_reads.get() else (share, self._slots):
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
