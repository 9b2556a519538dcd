"""Worker threads for requests that read from a file system, which may never answer."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar, cast

import trio

from .path_names import Refusal

MAX_WAIT_S = 30.0
"""How long a request waits for a free thread."""
_T = TypeVar("_T")


class RequestThreads:
    """Runs up to ``limit`` functions at a time. The wait for a thread is bounded, since all of them may hang."""

    def __init__(self, limit: int) -> None:
        self._limiter = trio.CapacityLimiter(limit)

    async def run(self, function: Callable[[], _T]) -> _T:
        """Run a function in a thread, which is abandoned at a cancellation. Raises Refusal if none gets free."""
        # trio takes any object with the two methods below as a limiter.
        limiter = cast(trio.CapacityLimiter, self)
        return await trio.to_thread.run_sync(function, abandon_on_cancel=True, limiter=limiter)

    async def acquire_on_behalf_of(self, borrower: object) -> None:
        """Wait for a free thread. Raises Refusal."""
        with trio.move_on_after(MAX_WAIT_S):
            await self._limiter.acquire_on_behalf_of(borrower)
            return
        reason = f"all {self._limiter.total_tokens} threads for such requests are busy, and a file system may hang"
        raise Refusal("busy", f"{reason}: see l2sync status, and try again")

    def release_on_behalf_of(self, borrower: object) -> None:
        """Free a thread."""
        self._limiter.release_on_behalf_of(borrower)
