"""Pacers that tell what each report adds, for the comparison of receivers and routes. Times are in ns."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

from l2sync.base.time_units import MS, SECOND
from l2sync.frames import Repair

from .pacer import _MIN_QUANTUM, _OUTAGE, _Receiver
from .routed_pacer import RoutedPacer, _Path

_FIRST_WINDOW = 256 << 10
"""The bytes that may be on their way to a receiver that has yet to show its speed. A slow link queues them, and all
locks wait behind them. The window is twice what the receiver has reported, once that is more."""
_FIRST_QUEUE = 100 * MS
"""The window is also no less than what the receiver has been seen to take in this time."""
_REPORTING = _OUTAGE
"""That window holds for so long after a report, or the beginning. A silent receiver has no queue to drain. If the end
of the window was lost, so long a pause counts as an outage, and not as a low rate."""
_HOP = 3 * MS
"""About how long a node of a chain collects frames before it passes them on."""
_TARGET_DELAY, _DRAIN_TIME = 5 * MS, 300 * MS
LONG_QUEUE = 500 * MS
_PAUSE = 2 * SECOND
_SPARSE = 100
"""Below so many frames in a second, the rounds of `Pacer` are too long to let the rate grow in good time."""
_REPAIRED = 1.5
"""If a slow receiver gets this multiple of its former rate, slow start finds the new one."""


class Delivery(NamedTuple):
    """What a report adds to the one before: frames sent and received, and the bytes received.

    ``delay``: the time since the newest of these frames was sent.
    """

    sent: int
    got: int
    size: float
    delay: int


@dataclass
class MeasuringPacer(RoutedPacer):
    """A pacer that can begin anew when its receivers or their route have changed."""

    ignored: set[int] = field(default_factory=set)
    """Receivers whose losses don't lower the rate for now."""
    hops: int = 0
    """The number of nodes that pass the data on to the last receiver."""
    _first_serial: int = 0
    _reported: Counter[int] = field(default_factory=Counter)
    """By receiver, the bytes that all its reports have covered."""

    def speed_up(self, rate: float) -> None:
        """Go on at no less than this rate (bytes per second), and double it until there are losses."""
        self.rate, self.starting = min(max(self.rate, rate), self.settings.most_rate), True

    def slow_down(self, delivered: float) -> None:
        """A receiver gets so many bytes per second, behind a long queue. If all receivers wait for that, let it drain.

        Losses would tell only when it is full, and by then peers seem dead.
        """
        is_common = self._least_in_flight() > delivered * LONG_QUEUE / SECOND
        if is_common and (rate := max(0.9 * delivered, self.settings.least_rate)) < self.rate:
            self.rate, self.starting, self.cuts = rate, False, self.cuts + 1

    def restart(self, rate: float, serial: int, slow_start: bool) -> None:
        """Go on at this rate (bytes per second). What happens to frames before ``serial`` no longer counts."""
        self.rate = min(max(rate, self.settings.least_rate), self.settings.most_rate)
        self.starting, self._first_serial = slow_start, serial
        self._round_loss, self._ready_at = 0.0, 0
        self._paths.clear()
        for peer, receiver in self._receivers.items():
            self._receivers[peer] = _Receiver(self.sent_bytes, receiver.trip, heard=receiver.heard)
        self._lagging.clear()

    def begin(self, peer: int, now: int, trip: int | None = None) -> None:
        """A receiver begins to get data. ``trip``: the round trip to it (ns)."""
        is_new = peer not in self._receivers
        super().begin(peer, now, trip)
        if is_new:
            self._receivers[peer].heard = now

    def forget_speed(self, peer: int) -> None:
        """A receiver has to show again what it takes."""
        self._reported.pop(peer, None)

    def delivery(self, peer: int, report: Repair, now: int) -> Delivery | None:
        """What a report adds; None if it only repeats one. Call this before `on_report`."""
        sent, at = self._by_batch.get(report.batch), bisect_left(self._serials, report.last_serial)
        if sent is None or at == len(self._serials) or report.last_serial < self._first_serial:
            return None
        receiver, delay = self._receivers.get(peer), now - self._times[at]
        if receiver is None or (before := receiver.by_batch.get(report.batch)) is None:
            return Delivery(0, 0, 0, delay)
        frames, got = sent.until(report.last_serial) - before[0], report.symbols - before[1]
        if frames <= 0 or got < 0:
            return None
        got = min(got, frames)
        size = sent.bytes_of(before[0] + frames) - sent.bytes_of(before[0])
        return Delivery(frames, got, size * got / frames, delay)

    def on_report(self, peer: int, report: Repair, now: int) -> None:
        """A receiver reports the last serial that it has processed, and how many symbols it got."""
        if report.last_serial >= self._first_serial:
            seen = self._receivers[peer].seen if peer in self._receivers else self.sent_bytes
            super().on_report(peer, report, now)
            self._reported[peer] += max(0, self._receivers[peer].seen - seen)
        elif peer in self._receivers:
            self._receivers[peer].heard = now

    def _adapt(self, peer: int, report: Repair, frames: int, now: int) -> None:
        if peer in self.ignored:
            receiver = self._receivers[peer]
            receiver.sent = receiver.got = receiver.elapsed = 0
        else:
            super()._adapt(peer, report, frames, now)

    def _counted(self, now: int) -> dict[int, _Path]:
        return {peer: path for peer, path in super()._counted(now).items() if peer not in self.ignored}

    def _window_left(self, now: int) -> int:
        left = super()._window_left(now)
        for peer, receiver in () if self.is_routed else self._receivers.items():
            window = max(_FIRST_WINDOW, 2 * self._reported[peer], int(receiver.delivery_rate * _FIRST_QUEUE / SECOND))
            if window < self.settings.window and now - receiver.heard < _REPORTING and peer not in self._lagging:
                left = min(left, window - (self.sent_bytes - self._reached(receiver)))
        if self.hops and not self.is_routed:
            left += int(self.rate * self.hops * _HOP / SECOND)
        self._window_end = self.sent_bytes + left
        return left


@dataclass
class SlowPacer(MeasuringPacer):
    """The pacer of one slow receiver. It also yields to delay, as LEDBAT does (RFC 6817).

    Each lock waits for that receiver's ack, so a full queue before its link would delay the changes of all nodes.
    """

    link_rate: float = 1.0
    """What the receiver was found to take, in bytes per second."""
    base_delay: int = SECOND
    """The least delay so far."""
    _least_delay: int | None = None
    """The least delay in this round."""
    _had_queue: bool = False
    _unanswered_since: int | None = None
    """Since when data has been sent without a pause, and without a report."""

    def on_sent(self, batch: int, last_serial: int, frames: int, size: int) -> None:
        """Record that ``frames`` frames of a batch were sent, ``size`` bytes together, the last with this serial."""
        super().on_sent(batch, last_serial, frames, size)
        if self._unanswered_since is None or self._sent_at - self._times[-2] > _PAUSE:
            self._unanswered_since = self._sent_at

    def forget(self, peer: int) -> None:
        """The receiver has everything, or is given up."""
        super().forget(peer)
        self._unanswered_since = None

    def is_unanswered(self, timeout: int) -> bool:
        """Whether data has been sent for so long without a report."""
        return self._unanswered_since is not None and self._sent_at - self._unanswered_since >= timeout

    def on_report(self, peer: int, report: Repair, now: int) -> None:
        """A receiver reports the last serial that it has processed, and how many symbols it got."""
        self._unanswered_since = None
        if (delivery := self.delivery(peer, report, now)) is not None:
            self.base_delay = min(self.base_delay, delivery.delay)
            self._least_delay = min(delivery.delay, self._least_delay or delivery.delay)
        super().on_report(peer, report, now)

    def _adapt(self, peer: int, report: Repair, frames: int, now: int) -> None:
        if not self._losses:
            self._losses.append(0.0)  # or the losses of a first round that is too fast would pass for usual
        super()._adapt(peer, report, frames, now)

    def end_round(self, delivered: float, loss: float, peak: float) -> None:
        """End a round in which so many bytes per second have arrived. If a queue stood, go below the link's rate.

        ``peak``: the highest rate of the latest rounds.
        """
        delivered, self.link_rate = delivered / (1 - loss), min(self.link_rate, peak)
        # A report may be as much later than a frame as the next burst is.
        unqueued = self.base_delay + (_MIN_QUANTUM + 2 * self._frame_size()) * SECOND / self.rate
        excess, self._least_delay = (self._least_delay or 0) - unqueued - _TARGET_DELAY, None
        stands, self._had_queue = excess > 0 and self._had_queue, excess > 0  # a single late round is jitter
        if excess > 0:
            self.starting = False
        elif delivered > _REPAIRED * self.link_rate:
            self.link_rate, self.starting = delivered, True
        elif not loss and 2 * self.rate < self.link_rate:  # an outage has lowered it
            self.rate = min(2 * self.rate, self.settings.most_rate)
        elif not loss and self.rate < min(1.2 * delivered, _SPARSE * self._frame_size()):
            self.rate = min(1.06 * self.rate, self.settings.most_rate)
        if stands:
            drained = delivered * max(0.5, 0.95 - excess / _DRAIN_TIME)
            self.rate = min(self.rate, max(drained, self.link_rate / 4))  # other traffic may cause the delay
