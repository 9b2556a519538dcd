"""Sets the rate at which data is sent to receivers on other segments.

A wide link has a queue of one second in front of it. Losses would tell of its rate only when that is full. So there is
a third limit: as much may be on its way as has arrived in the last round trip and `QUEUE`. That doubles while the queue
is empty, and then keeps it filled for this time.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from statistics import median_low

from l2sync.base.time_units import MS, SECOND
from l2sync.frames import Repair

from .feedback import report_interval
from .pacer import Pacer

QUEUE = 600 * MS
"""How long data is to wait for a wide link (ns). So a sender or receiver may be busy for a moment."""
_LEAST_WINDOW = 128 << 10
_SAMPLES = 256


@dataclass(slots=True)
class _Arrivals:
    """How far a receiver was at its last reports: the time (ns), and the bytes."""

    samples: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=_SAMPLES))
    awaited_since: int | None = None
    """Since when its window is closed, without progress (ns)."""

    def within(self, span: int) -> int:
        """The bytes that arrive in this time (ns). Samples that cover more, as after a silence, are scaled down."""
        if not self.samples:
            return 0
        (begin, before), (end, after) = self.samples[0], self.samples[-1]
        return (after - before) * span // max(end - begin, span)


@dataclass
class FarPacer(Pacer):
    """The third limit follows the receiver in the middle. Slower ones are left behind, as on one segment."""

    look_again = 50 * MS  # the window is closed most of the time, and a queue keeps the link busy meanwhile

    delivered: float = 0
    """Bytes per second that arrived when the wide links were last in full use; 0: not known."""
    _arrivals: dict[int, _Arrivals] = field(default_factory=dict)

    def forget(self, peer: int) -> None:
        """A receiver has everything, or is offline."""
        super().forget(peer)
        self._arrivals.pop(peer, None)

    def on_report(self, peer: int, report: Repair, now: int) -> None:
        """A receiver reports the last serial that it has processed, and how many symbols it got."""
        super().on_report(peer, report, now)
        arrivals, seen = self._arrivals.setdefault(peer, _Arrivals()), self._receivers[peer].seen
        samples = arrivals.samples
        if samples and seen <= samples[-1][1]:
            return
        arrivals.awaited_since = None
        samples.append((now, seen))
        while len(samples) > 2 and now - samples[1][0] >= self._span(peer):
            samples.popleft()
        if (elapsed := now - samples[0][0]) >= QUEUE:
            self.delivered = (seen - samples[0][1]) * SECOND / elapsed

    def carries(self, time: int) -> float:
        """The bytes that can be sent within this time (ns), as far as is known."""
        return max(_LEAST_WINDOW, self.delivered * time / SECOND)

    def _span(self, peer: int) -> int:
        """The time (ns) whose data may be on its way. Many receivers report seldom."""
        return (self._receivers[peer].trip or 0) + report_interval(len(self._receivers)) + QUEUE

    def _window_left(self, now: int) -> int:
        usual = super()._window_left(now)
        rooms = [self._room(peer, now) for peer in self._receivers if peer not in self._lagging]
        return min(usual, median_low([room for room in rooms if room is not None] or [usual]))

    def _room(self, peer: int, now: int) -> int | None:
        """The bytes that may be sent to a receiver. None: it needs none of the data, or the last of it was lost."""
        arrivals = self._arrivals.get(peer) or self._arrivals.setdefault(peer, _Arrivals())
        room = max(arrivals.within(self._span(peer)), _LEAST_WINDOW) - (self.sent_bytes - self._receivers[peer].seen)
        if room > 0:
            return room
        if arrivals.awaited_since is None:
            arrivals.awaited_since = now
        return room if now - arrivals.awaited_since < self._span(peer) + self.settings.patience else None
