"""Sets the rate at which data is sent: what the slowest receiver that keeps up can take.

There are two limits. The window limits the bytes on their way to the slowest receiver that counts, so that no socket
buffer overflows while its processor is busy. Receivers report the last serial that they have processed. What a long way
holds by itself does not count. The rate follows what is delivered (after BBR). It grows while losses are as usual, and
falls to the delivered rate when they are higher.
A receiver that is far behind the others for a second no longer counts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import deque
from dataclasses import dataclass, field, replace
from statistics import median, median_low
from typing import ClassVar

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.time_units import MS, SECOND
from l2sync.frames import Repair

_MIN_QUANTUM, _SAFE_QUANTUM, _MAX_QUANTUM = 4096, 64 << 10, 1536 << 10
_QUANTUM_TIME, _BUCKET_TIME = 2 * MS, 5 * MS
"""Data is sent in quanta: the bytes of the first time (ns), or of the second as far as any switch's queue holds them.

Each burst wakes the sender, has a salt of its own, and is one unit of work for each receiver.
"""
_STARTUP_GAIN = 3
"""Until the first loss, the rate is at least this multiple of the delivery rate to the slowest receiver (as in BBR)."""
_MIN_SAMPLE = 64 << 10
"""Fewer bytes tell nothing of a delivery rate."""
_GIGABIT, _MAX_WINDOW_GROWTH = 125_000_000, 3
_MAX_QUEUE_TIME = SECOND
"""The rate falls while data for longer (ns) is on its way to all receivers. The deep queue of a slow link drops
nothing, but delays acks until peers seem dead."""
_NEAR = 10 * MS
"""A shorter round trip (ns) is mostly the time that the receiver takes to answer. Meanwhile frames fill its buffer."""
_PROBE_AFTER = 500 * MS
"""A closed window lets a frame through this often (ns). If all that was on its way is lost, no report would open it."""
_OUTAGE = 250 * MS
"""If nothing arrives for so long (ns), that is no congestion."""
_RECENT_ROUNDS = 3
"""The rate falls to no less than half of the best delivery in so many rounds. A shorter outage spoils at most two."""
_LEAST_FRAMES = 8
"""A round with fewer frames tells nothing of losses."""
_BATCHES = 16
"""The number of batches whose progress is remembered: those that were last sent or reported on."""


@dataclass(frozen=True, slots=True)
class PacerSettings:
    """Rates in bytes per second, sizes in bytes, times in ns."""

    first_rate: int = 8_000_000
    least_rate: int = 100_000
    most_rate: int = 4_000_000_000
    window: int = 3 << 20
    burst: int = 96 << 10
    round: int = 50 * MS
    loss_margin: float = 0.12
    patience: int = SECOND


@dataclass(slots=True)
class _Sent:
    """The frames of one batch that were sent, in runs of consecutive serials.

    For each run: its last serial, and the numbers of frames and of bytes up to its end.
    """

    began: int
    """When the first frame was sent (ns)."""
    serials: list[int] = field(default_factory=list)
    counts: list[int] = field(default_factory=list)
    totals: list[int] = field(default_factory=list)
    frames: int = 0

    def bytes_of(self, frames: int) -> float:
        """The bytes of the first so many frames."""
        at = min(bisect_left(self.counts, frames), len(self.counts) - 1)
        count, total = (self.counts[at - 1], self.totals[at - 1]) if at else (0, 0)
        return total + (self.totals[at] - total) * (frames - count) / (self.counts[at] - count)

    def add(self, last_serial: int, frames: int, size: int) -> None:
        self.totals.append(size + (self.totals[-1] if self.totals else 0))
        self.frames += frames
        self.serials.append(last_serial)
        self.counts.append(self.frames)
        if len(self.serials) > 8192:
            del self.serials[:4096], self.counts[:4096], self.totals[:4096]

    def until(self, serial: int) -> int:
        """The number of frames with serials up to this one, which may be in the middle of a run."""
        at = bisect_left(self.serials, serial)
        if at == len(self.serials):
            return self.frames
        before = self.counts[at - 1] if at else 0
        return max(before, self.counts[at] - (self.serials[at] - serial))


@dataclass(slots=True)
class _Receiver:
    """What one receiver has reported. A round adds up frames sent and symbols received between reports of one batch.

    What came before the first report of a batch does not count, nor what comes after the last one. A receiver that has
    everything sends no more reports, so the end of a batch would pass for lost.
    """

    seen: int = 0
    trip: int | None = None
    """The shortest round trip to it (ns), if one is known."""
    by_batch: dict[int, tuple[int, int, int]] = field(default_factory=lambda: BoundedDict(_BATCHES))
    """By batch, at its last report: frames sent, symbols received, and the time (ns)."""
    delivery_rate: float = 0.0
    """Bytes per second that it got of a batch without unusual losses, from the first frame to its last report."""
    sent: int = 0
    got: int = 0
    elapsed: int = 0
    behind_since: int | None = None
    heard: int = 0
    stalled_since: int | None = None
    """Since when (ns) it is known to get nothing of what is on its way."""
    lost_at: int = 0
    capacity: float = 0.0
    """When (ns) it last had a round with more losses than usual, and the bytes per second that it got then."""
    blamed_since: int | None = None
    blamed_at: int = 0
    blamed_rate: float = 0.0
    """For its losses alone the rate falls: since when (ns), when it last did, and the rate before."""
    weak: bool = False
    well_since: int | None = None
    """``weak``: it lost more than all others, so the rate ignores it. ``well_since``: when that ended (ns)."""

    def count(self, batch: int, frames: int, symbols: int, now: int) -> None:
        """Add up what a report says about one batch."""
        before = self.by_batch.get(batch)
        self.by_batch[batch] = frames, symbols, now
        if before is not None and symbols >= before[1]:
            self.sent += max(0, frames - before[0])
            self.got += symbols - before[1]
            self.elapsed += now - before[2]


@dataclass(slots=True)
class Pacer:
    """The sending rate of one node. ``budget`` tells how many bytes may be sent now.

    ``rate``: bytes per second. ``starting``: until the first loss, the rate follows deliveries, and doubles each round.
    ``cuts``: how often losses have lowered it. Receivers in ``_lagging`` count neither for the window nor for the rate.
    """

    look_again: ClassVar[int] = 5 * MS
    """How often a closed window is looked at without a report (ns)."""

    settings: PacerSettings = field(default_factory=PacerSettings)
    rate: float = 0.0
    starting: bool = True
    sent_bytes: int = 0
    sent_frames: int = 0
    _tokens: float = 0.0
    _filled: int | None = None
    _serials: list[int] = field(default_factory=list)
    _totals: list[int] = field(default_factory=list)
    _by_batch: dict[int, _Sent] = field(default_factory=lambda: BoundedDict(_BATCHES))
    _receivers: dict[int, _Receiver] = field(default_factory=dict)
    _losses: deque[float] = field(default_factory=lambda: deque(maxlen=16))
    _delivered: deque[float] = field(default_factory=lambda: deque(maxlen=_RECENT_ROUNDS), init=False)
    _lagging: set[int] = field(default_factory=set)
    _round_at: int = 0
    _round_loss: float = 0.0
    _round_delivered: float = 0.0
    _round_worst: int = -1
    _round_sent: int = 0
    _ready_at: int = 0
    _sent_at: int = field(default=0, init=False)
    cuts: int = 0

    def __post_init__(self) -> None:
        self.rate = float(min(self.settings.first_rate, self.settings.most_rate))

    def limit(self, most_rate: int | None) -> None:
        """Set the highest rate in bytes per second; None: the default."""
        most = PacerSettings().most_rate if most_rate is None else most_rate
        self.settings = replace(self.settings, most_rate=most)
        self.rate = min(self.rate, most)

    def on_sent(self, batch: int, last_serial: int, frames: int, size: int) -> None:
        """Record that ``frames`` frames of a batch were sent, ``size`` bytes together, the last with this serial."""
        self.sent_bytes += size
        self.sent_frames += frames
        self._tokens -= size
        self._sent_at = self._filled or 0
        self._ready_at = self._refilled()
        self._serials.append(last_serial)
        self._totals.append(self.sent_bytes)
        if len(self._serials) > 8192:
            del self._serials[:4096], self._totals[:4096]
        sent = self._by_batch.get(batch) or _Sent(self._filled or 0)
        self._by_batch[batch] = sent
        sent.add(last_serial, frames, size)

    def begin(self, peer: int, now: int, trip: int | None = None) -> None:
        """A receiver begins to get data: it does not count as behind yet. ``trip``: the round trip to it (ns)."""
        receiver = self._receivers.setdefault(peer, _Receiver())
        receiver.trip = min((known for known in (receiver.trip, trip) if known is not None), default=None)
        if receiver.seen < self.sent_bytes and now - receiver.heard > self.settings.patience:
            receiver.seen, receiver.behind_since = self.sent_bytes, None
            receiver.heard = now

    def forget(self, peer: int) -> None:
        """A receiver has everything, or is offline."""
        self._receivers.pop(peer, None)
        self._lagging.discard(peer)
        self._ready_at = 0
        if self._lagging and self._lagging >= self._receivers.keys():
            self._readmit(*self._lagging)

    def on_report(self, peer: int, report: Repair, now: int) -> None:
        """A receiver reports the last serial that it has processed, and how many symbols it got."""
        receiver = self._receivers.setdefault(peer, _Receiver())
        receiver.heard = now
        self._ready_at = min(self._ready_at, max(now, self._refilled()))
        at = bisect_right(self._serials, report.last_serial)
        if at and self._totals[at - 1] > receiver.seen:
            receiver.seen = self._totals[at - 1]
            if receiver.stalled_since is not None and now - receiver.stalled_since >= _OUTAGE:
                receiver.by_batch.clear()  # what an outage has swallowed tells nothing of the rate
            receiver.stalled_since = None
        elif receiver.stalled_since is None and receiver.seen < self.sent_bytes:
            receiver.stalled_since = now
        sent = self._by_batch.get(report.batch)
        if sent is None:
            return
        frames = sent.until(report.last_serial)
        receiver.count(report.batch, frames, report.symbols, now)
        self._adapt(peer, report, frames, now)

    def _adapt(self, peer: int, report: Repair, frames: int, now: int) -> None:
        """Set the rate after a report that covers so many frames of its batch."""
        receiver = self._receivers[peer]
        if self.starting:
            self._start_up(receiver, frames, min(report.symbols, frames), now - self._by_batch[report.batch].began)
        # At a low rate a round takes longer. Otherwise none would count, and the rate would never grow again.
        if receiver.elapsed < max(self.settings.round, 2 * _LEAST_FRAMES * self._frame_size() * SECOND / self.rate):
            return
        frames, got, elapsed = receiver.sent, receiver.got, receiver.elapsed
        receiver.sent = receiver.got = receiver.elapsed = 0
        if frames >= _LEAST_FRAMES:
            loss = max(0.0, 1 - got / frames)
            if peer not in self._lagging:
                self._measure(peer, loss, got * self._frame_size() * SECOND / elapsed, now)
            elif receiver.weak:
                self._see_recovery(peer, receiver, loss, now)

    def _start_up(self, receiver: _Receiver, frames: int, got: int, elapsed: int) -> None:
        """Raise the rate by a report that shows no congestion. Doubling it each round would take 0.3 s to 1 Gbit/s."""
        size = got * self._frame_size()
        if size < _MIN_SAMPLE or elapsed <= 0 or (loss := 1 - got / frames) > self.settings.loss_margin:
            return
        if not self._losses:
            self._losses.append(loss)  # or the losses of a first round that is too fast would pass for usual
        receiver.delivery_rate = size * SECOND / elapsed
        slowest = min((r.delivery_rate for p, r in self._receivers.items() if p not in self._lagging), default=0.0)
        self.rate = min(max(self.rate, _STARTUP_GAIN * slowest), self.settings.most_rate)

    def _frame_size(self) -> float:
        return self.sent_bytes / self.sent_frames if self.sent_frames else 1500.0

    def _see_recovery(self, peer: int, receiver: _Receiver, loss: float, now: int) -> None:
        if loss > max(self._losses, default=0.0) + self.settings.loss_margin:
            receiver.well_since = None
        elif receiver.well_since is None:
            receiver.well_since = now
        elif now - receiver.well_since > self.settings.patience:
            self._readmit(peer)

    def _readmit(self, *peers: int) -> None:
        """Let these receivers count again."""
        self._lagging.difference_update(peers)
        for peer in peers:
            receiver = self._receivers[peer]
            receiver.weak, receiver.well_since, receiver.behind_since, receiver.blamed_since = False, None, None, None

    def _blame(self, peer: int, now: int) -> bool:
        """Whether the receiver with the worst losses stops to count, instead of lowering the rate.

        It does if the rate has fallen to less than half for its losses alone, while most others had none.
        """
        worst = self._receivers.get(peer)
        if worst is None:
            return False
        if worst.blamed_since is None or now - worst.blamed_at > 2 * self.settings.patience:
            worst.blamed_since, worst.blamed_rate = now, self.rate
        worst.blamed_at = now
        if now - worst.blamed_since <= self.settings.patience:
            return False
        begin = worst.blamed_since - 2 * self.settings.round
        others = [r for p, r in self._receivers.items() if p != peer and p not in self._lagging]
        # The rate before may have been too high for the others as well.
        rates = [worst.blamed_rate if r.lost_at < begin else min(r.capacity, worst.blamed_rate) for r in others]
        worst.blamed_rate = median_low(rates or [0.0])
        if self.rate > worst.blamed_rate / 2:
            worst.blamed_since = None
            return False
        if 2 * sum(now - r.lost_at > self.settings.patience for r in others) <= len(others):
            return False
        worst.weak, worst.well_since = True, None
        self._lagging.add(peer)
        self.rate = min(worst.blamed_rate, self.settings.most_rate)
        self._losses.clear()
        return True

    def _measure(self, peer: int, loss: float, delivered: float, now: int) -> None:
        if loss >= self._round_loss:
            self._round_loss, self._round_delivered, self._round_worst = loss, delivered, peer
        if loss > min(self._losses, default=0.0) + self.settings.loss_margin:
            receiver = self._receivers[peer]
            # The round in which the rate is cut has losses too, but delivers less than the receiver can take.
            before = receiver.capacity if now - receiver.lost_at < 3 * self.settings.round else 0.0
            receiver.lost_at, receiver.capacity = now, max(before, delivered)
        if now - self._round_at < self.settings.round:
            return
        self._losses.append(self._round_loss)
        usual = min(self._losses)
        self._delivered.append(self._round_delivered)
        least = max(min(self.rate, max(self._delivered)) / 2, self.settings.least_rate)
        slower = max(0.95 * self._round_delivered / max(1 - usual, 0.1), least)
        if self._round_loss > usual + self.settings.loss_margin and not self._blame(self._round_worst, now):
            self.rate = min(slower, self.settings.most_rate)
            self.starting = False
            self.cuts += 1
        elif self._least_in_flight() > self.rate * _MAX_QUEUE_TIME / SECOND:
            self.rate = min(self.rate, slower)
        elif self.sent_bytes - self._round_sent > 0.7 * self.rate * (now - self._round_at) / SECOND:
            self.rate = min(self.rate * (2.0 if self.starting else 1.06), self.settings.most_rate)
        self._round_at, self._round_loss, self._round_sent = now, 0.0, self.sent_bytes

    def _least_in_flight(self) -> int:
        return self.sent_bytes - max(map(self._reached, self._receivers.values()), default=self.sent_bytes)

    def budget(self, now: int, urgent: bool = False) -> int:
        """The number of bytes that may be sent now. ``urgent``: they are so few that the window needn't be open."""
        if self._filled is None:
            self._filled = now
            self._tokens = float(self.settings.burst)
        self._tokens = min(
            self._tokens + self.rate * (now - self._filled) / SECOND,
            max(self.settings.burst, self.rate * _BUCKET_TIME / SECOND),
        )
        self._filled = now
        left = self.settings.burst if urgent else self._window_left(now)
        if left <= 0 and now - self._sent_at >= _PROBE_AFTER:
            left = 1
            for receiver in self._receivers.values():
                receiver.stalled_since = self._sent_at
        if left <= 0:
            # A report opens the window. Look again even without one, since a lagging receiver may be what closes it.
            self._ready_at = now + self.look_again
        else:
            self._ready_at = self._refilled()
        return max(0, min(int(self._tokens), left)) if self._refilled() <= now else 0

    def _least_quantum(self) -> float:
        return min(self.rate * _BUCKET_TIME / SECOND, _SAFE_QUANTUM)

    def _refilled(self) -> int:
        """When there are tokens for a quantum (ns)."""
        least = max(_MIN_QUANTUM, self._least_quantum())
        quantum = min(max(min(least, self.settings.burst), self.rate * _QUANTUM_TIME / SECOND), _MAX_QUANTUM)
        short = quantum - self._tokens
        return (self._filled or 0) + (int(short * SECOND / max(self.rate, 1.0)) + 1 if short >= 1 else 0)

    def _window_left(self, now: int) -> int:
        self._find_laggards(now)
        counted = [self._reached(r) for peer, r in self._receivers.items() if peer not in self._lagging]
        return self._window - (self.sent_bytes - min(counted, default=self.sent_bytes))

    @property
    def _window(self) -> int:
        """In bytes. At a high rate it grows, so that a receiver may be busy for as long as at 1 Gbit/s."""
        return int(self.settings.window * min(max(self.rate / _GIGABIT, 1), _MAX_WINDOW_GROWTH))

    def _reached(self, receiver: _Receiver) -> int:
        """How far a receiver has got (bytes), with what is on the way to it and back."""
        way = max(0, (receiver.trip or 0) - _NEAR)
        return min(receiver.seen + int(self.rate * way / SECOND), self.sent_bytes)

    def _find_laggards(self, now: int) -> None:
        if len(self._receivers) < 2:
            return
        middle = median(self._reached(r) for r in self._receivers.values())
        for peer, receiver in self._receivers.items():
            behind = middle - self._reached(receiver)
            if behind > self._window // 2:
                if receiver.behind_since is None:
                    receiver.behind_since = now
                elif now - receiver.behind_since > self.settings.patience:
                    self._lagging.add(peer)
            else:
                receiver.behind_since = None
                if peer in self._lagging and not receiver.weak and behind < self.settings.window // 8:
                    self._lagging.discard(peer)

    def laggards(self) -> frozenset[int]:
        """Receivers that are too slow, so that the others no longer wait for them."""
        return frozenset(self._lagging)

    def next_deadline(self) -> int:
        """When to ask for a budget again (ns). Asking does not move this time."""
        return self._ready_at
