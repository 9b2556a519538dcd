"""Counts wrong tokens, to limit the rate of guesses and of their log lines."""

from __future__ import annotations

import time
from collections import OrderedDict
from collections.abc import Callable

WINDOW_S = 60.0
MOST = 10
"""The most wrong tokens of one caller within `WINDOW_S`."""
_MOST_CALLERS = 4096


class FailedAttempts:
    """Counts wrong tokens of each caller, over all its connections. Beyond `MOST`, it has to wait."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._seen: OrderedDict[str, tuple[float, int]] = OrderedDict()
        """When a caller's first attempt was, and how many there were since. The oldest comes first."""

    def wait_s(self, caller: str) -> int:
        """How long this caller has to wait (s); 0: not at all."""
        since, count = self._seen.get(caller, (0.0, 0))
        left = since + WINDOW_S - self._clock()
        return int(left) + 1 if count >= MOST and left > 0 else 0

    def add(self, caller: str) -> None:
        """Count a wrong token."""
        now = self._clock()
        since, count = self._seen.get(caller, (now, 0))
        if since + WINDOW_S <= now:
            self._seen.pop(caller)
            since, count = now, 0
        self._seen[caller] = since, count + 1
        if len(self._seen) > _MOST_CALLERS:
            self._seen.popitem(last=False)
