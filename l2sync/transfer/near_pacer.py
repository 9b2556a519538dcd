"""The pacer for receivers on the same segment, where the sender's CPU may be slower than the link."""

from __future__ import annotations

from dataclasses import dataclass

from l2sync.base.time_units import MS, SECOND

from .pacer import Pacer

_SAMPLE_TIME = 200 * MS
_IDLE_RESET = SECOND


@dataclass
class NearPacer(Pacer):
    """A pacer that tells whether its sender is application-limited, as BBR calls it. Times are in ns.

    Time is unused while the token bucket overflows, although data waits, and window and link have room.
    """

    app_limited: bool = False
    """Whether more than half of the last sample was unused."""
    backlog: bool = False
    """Whether data waits to be sent. The sender sets it after each burst."""
    _backlog_at: int = 0
    _window_end: int = 0
    """The value of `sent_bytes` up to which the window is known to be open."""
    _sampled: int = 0
    _unused: int = 0

    def on_link_full(self) -> None:
        """The link has refused a frame, so it is the limit until a whole new sample shows otherwise."""
        self._reset()
        self._window_end = 0

    def budget(self, now: int, urgent: bool = False) -> int:
        """The number of bytes that may be sent now. ``urgent``: they are so few that the window needn't be open."""
        elapsed = 0 if self._filled is None else now - self._filled
        uncapped = self._tokens + self.rate * elapsed / SECOND
        was_open, self._window_end = self.sent_bytes < self._window_end, 0
        budget = super().budget(now, urgent)
        overflow = min(elapsed, int(max(0.0, uncapped - self._tokens) * SECOND / self.rate))
        self._sample(now, elapsed, overflow if was_open else 0)
        return budget

    def _window_left(self, now: int) -> int:
        left = super()._window_left(now)
        self._window_end = self.sent_bytes + left
        return left

    def _reset(self) -> None:
        self.app_limited, self._sampled, self._unused = False, 0, 0

    def _sample(self, now: int, elapsed: int, unused: int) -> None:
        if now - self._backlog_at > _IDLE_RESET:
            self._reset()
            elapsed = unused = 0
        if not self.backlog:
            return
        self._backlog_at = now
        self._sampled += elapsed
        self._unused += unused
        if self._sampled >= _SAMPLE_TIME:
            self.app_limited = 2 * self._unused > self._sampled
            self._sampled = self._unused = 0
