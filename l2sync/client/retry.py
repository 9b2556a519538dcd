"""Retry of requests while the agent is away, or has no quorum."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TypeVar

import trio

from .errors import AgentError

_T = TypeVar("_T")


async def retry(attempt: Callable[[], Awaitable[_T]], delay_s: float, on: type[Exception] = AgentError) -> _T:
    """Call ``attempt`` until it returns a result. Each error of type ``on`` is followed by a pause of ``delay_s``."""
    while True:
        with suppress(on):
            return await attempt()
        await trio.sleep(delay_s)
