"""Request coalescing: concurrent callers share one call of an expensive function."""

from __future__ import annotations

import math
import time
from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

import trio

_T = TypeVar("_T")


class _Flight(Generic[_T]):
    """One call of the function, shared by all who wait for its result."""

    def __init__(self) -> None:
        self.done = trio.Event()
        self.results: list[_T] = []
        """The result, once there is one. It stays empty if the caller who was to make the call is cancelled."""


class SingleFlight(Generic[_T]):
    """Coalesces calls of an async function. All callers who arrive while it runs share its next call.

    So no result is older than the request for it, and a thousand callers cost as much as one.
    """

    def __init__(self, fetch: Callable[[], Awaitable[_T]], min_interval_s: float) -> None:
        """``fetch`` must not raise. Its calls start at least ``min_interval_s`` apart."""
        self._fetch, self._min_interval_s = fetch, min_interval_s
        self._next: _Flight[_T] | None = None
        self._lock = trio.Lock()
        self._started_at = -math.inf
        self._latest: list[_T] = []

    async def get(self, max_age_s: float = 0) -> _T:
        """A fresh result, or a cached one that is at most ``max_age_s`` old."""
        results = self._latest if time.monotonic() - self._started_at < max_age_s else []
        while not results:
            if (flight := self._next) is None:
                flight = self._next = _Flight()
                await self._run(flight)
            else:
                await flight.done.wait()
            results = flight.results
        return results[0]

    async def _run(self, flight: _Flight[_T]) -> None:
        try:
            async with self._lock:
                await trio.sleep(max(0.0, self._started_at + self._min_interval_s - time.monotonic()))
                self._next, self._started_at = None, time.monotonic()
                flight.results = self._latest = [await self._fetch()]
        finally:
            if self._next is flight:
                self._next = None
            flight.done.set()
