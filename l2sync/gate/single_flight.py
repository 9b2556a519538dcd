"""One answer for all who have the same question at the same time."""

from __future__ import annotations

import math
import time
from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

import trio

_T = TypeVar("_T")


class _Question(Generic[_T]):
    """A question that is not asked yet, with all who want to know the answer."""

    def __init__(self) -> None:
        self.ended = trio.Event()
        self.answers: list[_T] = []
        """Empty in the end: nobody has asked, because the caller who was to do so was cancelled."""


class SingleFlight(Generic[_T]):
    """Asks for many callers. All who come while a question runs share the next one.

    So nobody gets an answer that is older than his call, and a thousand callers cost what one does.
    """

    def __init__(self, ask: Callable[[], Awaitable[_T]], pause_s: float) -> None:
        """``ask`` must not raise. It is not called again within ``pause_s``, however many callers there are."""
        self._ask, self._pause_s = ask, pause_s
        self._next: _Question[_T] | None = None
        self._asking = trio.Lock()
        self._asked_at = -math.inf
        self._latest: list[_T] = []

    async def take(self, oldest_s: float = 0) -> _T:
        """The answer now, or one that is at most ``oldest_s`` old."""
        answers = self._latest if time.monotonic() - self._asked_at < oldest_s else []
        while not answers:
            if (question := self._next) is None:
                question = self._next = _Question()
                await self._settle(question)
            else:
                await question.ended.wait()
            answers = question.answers
        return answers[0]

    async def _settle(self, question: _Question[_T]) -> None:
        try:
            async with self._asking:
                await trio.sleep(max(0.0, self._asked_at + self._pause_s - time.monotonic()))
                self._next, self._asked_at = None, time.monotonic()
                question.answers = self._latest = [await self._ask()]
        finally:
            if self._next is question:
                self._next = None
            question.ended.set()
