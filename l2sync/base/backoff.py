"""Exponential back-off."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Generic, TypeVar

_Time = TypeVar("_Time", int, float)


@dataclass(slots=True)
class Backoff(Generic[_Time]):
    """A delay that starts at ``first`` and doubles with each failure in a row, up to ``limit``. Any unit will do."""

    first: _Time
    limit: _Time
    failures: int = 0

    def delay(self, failures: int) -> _Time:
        """The delay after so many failures in a row, for callers that count them."""
        return min(self.first * (1 << min(failures, 64) >> 1), self.limit)

    @property
    def next_delay(self) -> _Time:
        """What `fail` will return."""
        return self.delay(self.failures + 1)

    def fail(self) -> _Time:
        """Count a failure; returns the delay before the next attempt."""
        self.failures += 1
        return self.delay(self.failures)

    def reset(self) -> None:
        """Forget the failures."""
        self.failures = 0
