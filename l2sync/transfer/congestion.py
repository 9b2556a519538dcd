"""Congestion control for a routed path to one receiver, which TCP flows may share. Times are in ns, sizes in bytes.

While a queue stands, it behaves as CUBIC (RFC 9438). While none does, it grows faster, and learns which losses are
random (as YeAH and Veno). Receivers report seldom, so their interval counts as part of the round trip.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from math import cbrt, sqrt

from l2sync.base.time_units import MS, SECOND

INITIAL_WINDOW, MIN_WINDOW, MAX_WINDOW = 128 << 10, 8 << 10, 64 << 20
_SEGMENT = 1448
_CUBIC_C, _BETA, _MAX_BETA, _RENO_ALPHA = 0.4, 0.7, 0.85, 0.53
_FAST_GROWTH, _MAX_FAST_GROWTH = 0.005, 0.08
"""The growth in a round, for each round in a row without a queue. So TCP gets its part of what a cut has freed."""
_QUEUE = 4 * MS
"""So much delay above the least is a queue. Less may be the scheduling of either host."""
_LOSS_MARGIN, _SLOW_START_MARGIN, _MAX_RANDOM_LOSS = 0.01, 0.03, 0.2
_MAX_SAMPLE = 2000
_START_GAIN, _MAX_GAIN = 2.9, 1.6
"""The highest pacing rate, as a multiple of the delivery rate."""
_CALM_ROUNDS = 2
"""For so many rounds after a cut the path has room, so losses without a queue are random ones."""
_MIN_RTT_SLOT, _MIN_RTT_SLOTS = 30 * SECOND, 10
"""The least round trip is that of the last five minutes, since a route may change (as in RFC 6817)."""


@dataclass(slots=True)
class _Round:
    """The reports of one round trip."""

    began: int
    sent: int = 0
    lost: int = 0
    delivered: float = 0
    min_rtt: int | None = None


@dataclass(slots=True)
class CongestionControl:
    """The congestion window and pacing rate for one receiver. ``interval``: the time between its reports."""

    interval: int
    rtt: int
    window: float = INITIAL_WINDOW
    in_slow_start: bool = True
    _minima: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=_MIN_RTT_SLOTS))
    _round: _Round | None = None
    _random_loss: float = 0.0
    _sample: int = 0
    """The share of frames that is lost without congestion, and the number of frames that it is the mean of."""
    _had_queue: bool = False
    _max_window: float = 0.0
    _cut_at: int = 0
    _adapted_at: int = 0
    _is_recovering: bool = False
    """Whether reports still cover frames from before the last cut."""
    _rounds_without_queue: int = 0
    _rounds_since_cut: int = _CALM_ROUNDS

    @property
    def rate(self) -> float:
        """Bytes per second."""
        return self.window * SECOND / (self.rtt + self.interval)

    @property
    def min_rtt(self) -> int:
        """The round trip without queues."""
        return min((rtt for _, rtt in self._minima), default=self.rtt)

    def on_report(self, sent: int, got: int, frame_size: float, sent_at: int, now: int) -> None:
        """Of ``sent`` further frames, ``got`` have arrived. The last of them was sent at ``sent_at``."""
        rtt, slot = now - sent_at, now // _MIN_RTT_SLOT
        least = min(rtt, self._minima.pop()[1]) if self._minima and self._minima[-1][0] == slot else rtt
        self._minima.append((slot, least))
        self.rtt += (rtt - self.rtt) // 2
        if self._is_recovering:
            self._is_recovering, self._round = sent_at <= self._cut_at, _Round(now)
            return
        this = self._round = self._round or _Round(sent_at)
        this.sent, this.lost, this.delivered = (
            this.sent + sent,
            this.lost + sent - got,
            this.delivered + got * frame_size,
        )
        this.min_rtt = rtt if this.min_rtt is None else min(rtt, this.min_rtt)
        if this.sent and sent_at >= this.began and now - this.began >= self.interval * 3 // 4:
            gap = MIN_WINDOW * SECOND / self.rate  # a report may be so much later than the last burst
            self._end_round(this, this.min_rtt - self.min_rtt > _QUEUE + gap, now)
            self._round = _Round(now)

    def _end_round(self, this: _Round, has_queue: bool, now: int) -> None:
        loss, elapsed = max(this.lost, 0) / this.sent, now - this.began
        delivery_rate, margin = this.delivered * SECOND / elapsed, 0.0 if has_queue else _LOSS_MARGIN
        tolerated = this.sent * (self._random_loss + (_SLOW_START_MARGIN if self.in_slow_start else margin))
        is_congested = this.lost > tolerated + 3 * sqrt(tolerated)
        # A full buffer has its losses in few rounds. Only rounds without a queue can tell what is random.
        is_calm = not has_queue and (not is_congested or self._rounds_since_cut < _CALM_ROUNDS)
        if is_calm or not this.lost:
            self._sample = min(self._sample, _MAX_SAMPLE) + this.sent
            self._random_loss += (min(loss, _MAX_RANDOM_LOSS) - self._random_loss) * this.sent / self._sample
        self._rounds_since_cut = 0 if is_congested else self._rounds_since_cut + 1
        has_queue, self._had_queue = has_queue and self._had_queue, has_queue  # a single late round is jitter
        self._rounds_without_queue = 0 if has_queue or is_congested else self._rounds_without_queue + 1
        # TCP's window also grows in the rounds that a cut takes here, since reports come late.
        elapsed, self._adapted_at = min(now - self._adapted_at, 4 * elapsed), now
        if is_congested:
            self.window += min(self._additive_increase(elapsed), self.window / 8)
            self._cut(delivery_rate, loss, now)
            return
        # A window that is not in use doesn't grow (RFC 7661).
        gain = _START_GAIN if self.in_slow_start and not has_queue else _MAX_GAIN
        if (limit := self.window * gain * delivery_rate / self.rate) > self.window:
            self.window = min(self._grown(has_queue, elapsed, now), limit, MAX_WINDOW)

    def _cut(self, delivery_rate: float, loss: float, now: int) -> None:
        """Give up this flow's part of the queue (as Westwood), within bounds."""
        unqueued = delivery_rate * (self.min_rtt + self.interval) / SECOND
        beta = 0.5 if self.in_slow_start or loss > 0.5 else _BETA
        self.window = max(min(max(unqueued, beta * self.window), _MAX_BETA * self.window), MIN_WINDOW)
        self._max_window, self._cut_at = self.window / _BETA, now
        self.in_slow_start, self._is_recovering = False, True

    def _additive_increase(self, elapsed: int) -> float:
        """It lets the rate grow as Reno's would, whose window lacks the report interval."""
        rtt = max(self.rtt, self.interval // 2)  # else one step could overflow the buffer
        return _RENO_ALPHA * _SEGMENT * elapsed / rtt * (rtt + self.interval) / rtt

    def _grown(self, has_queue: bool, elapsed: int, now: int) -> float:
        if self.in_slow_start:
            return self.window * (1.25 if has_queue else 2)  # as HyStart++ (RFC 9406)
        plateau_s = cbrt(self._max_window / _SEGMENT * (1 - _BETA) / _CUBIC_C)
        cubic = self._max_window + _SEGMENT * _CUBIC_C * ((now - self._cut_at) / SECOND - plateau_s) ** 3
        reno = self.window + self._additive_increase(elapsed)
        fast = self.window * (1 + min(_FAST_GROWTH * self._rounds_without_queue, _MAX_FAST_GROWTH))
        return min(max(cubic, reno, fast), 1.25 * self.window)
