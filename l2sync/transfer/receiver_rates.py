"""Measures the rate of each receiver, and finds the slow ones (decision 159).

A receiver is *strained* while it has more loss or delay than a reference: the node before it in a chain, or else the
best other receiver. It is *slow* if meanwhile it gets much less than the others are known to take. Without a
reference, a prompt answer of another peer has to show that the queue is not on the sender's own link.

Times are in ns, rates in bytes per second.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from statistics import median

from l2sync.base.time_units import MS, SECOND

from .measuring_pacer import Delivery
from .pacer import PacerSettings

ALIKE = 0.7
"""A receiver that gets this share of another one's rate shares its transmissions."""
_RECOVERED = 0.8
_UNEXPLAINED = 0.25
"""The share that applies without a reference, or among several origins. Then the receiver need not be the cause."""
ASSUMED_RATE = PacerSettings().first_rate
"""What a receiver is taken to get until it has shown otherwise."""
_ROUND_TIME, _ROUND_FRAMES = 50 * MS, 4
_LOSS, _LOST_FRAMES, _QUEUE = 0.2, 4, 40 * MS
"""So much more than the reference has is a strain: the share and the number of lost frames, or the delay."""
_HEAVY_LOSS = 0.5
_CONTESTED_QUEUE = 250 * MS
"""Several origins fill the queue of a fast link too, but it is shorter than this."""
_STRAINED_ROUNDS = 3
_ROUNDS_KEPT = 32
_RECENT = 2 * SECOND
_MEMORY = 600 * SECOND
"""A receiver stays slow for so long after it was last measured."""


@dataclass(slots=True)
class Round:
    """The reports of one receiver in 50 ms or more. ``queue``: the delay at its end, above the least."""

    began: int
    ended: int
    sent: int = 0
    got: int = 0
    size: float = 0
    queue: int = 0
    least_queue: int = 0
    """The least such delay of its reports, and of the one before. A stalled host delays only one."""

    @property
    def rate(self) -> float:
        return self.size * SECOND / (self.ended - self.began)

    @property
    def loss(self) -> float:
        return 1 - self.got / self.sent

    def loses_more(self, other: Round | None) -> bool:
        """Whether it has clearly more loss than another round, or than none."""
        due = self.sent * (1 if other is None else 1 - other.loss)
        return due - self.got > max(_LOSS * due, _LOST_FRAMES - 1)

    def shares_heavy_loss(self, other: Round) -> bool:
        """Whether both lose most of their frames. Under storm control, what gets through then varies widely."""
        return other.loss > _HEAVY_LOSS and 1 - self.loss > _UNEXPLAINED * (1 - other.loss)

    def queues_more(self, other: Round | None) -> bool:
        """Whether it has clearly more delay than none, or than another round, in which a common queue was shorter."""
        return self.queue - (0 if other is None else 2 * other.queue) > _QUEUE


@dataclass(slots=True)
class _Strain:
    """The rounds in a row in which a receiver was strained."""

    began: int
    rounds: int = 0
    peak: float = 0
    has_loss: bool = False
    has_reference: bool = False


@dataclass(slots=True)
class _History:
    """What is known of one receiver. ``congested``: the number of its rounds with much loss or delay."""

    rates: deque[float] = field(default_factory=lambda: deque(maxlen=_ROUNDS_KEPT))
    peak: float = 0
    congested: int = 0
    current: Round | None = None
    last: Round | None = None
    strain: _Strain | None = None
    least_trip: int = SECOND
    least_delay: int | None = None

    @property
    def capacity(self) -> float:
        """The rate that it is known or assumed to take."""
        is_untried = len(self.rates) < _ROUNDS_KEPT and self.congested < _STRAINED_ROUNDS
        return max(self.peak, ASSUMED_RATE) if is_untried else self.peak


class ReceiverRates:
    """The rates of the online peers. Invariant: the fastest of them is not slow."""

    def __init__(self) -> None:
        self.slow: dict[int, float] = {}
        """The slow receivers, with their rates."""
        self.suspects: set[int] = set()
        """Receivers that lose frames, and will be slow if that lasts. A lower rate for all would hide it."""
        self.cleared: set[int] = set()
        """Receivers that were slow. The cause may have been the node before them, so they lead a chain."""
        self._histories: dict[int, _History] = {}
        self._reviewed_at = 0
        self._unqueued_at = -1
        """When the sender's own link was last seen without a queue."""

    def add(self, peer: int) -> None:
        """A peer is online."""
        self._histories.setdefault(peer, _History())

    def remove(self, peer: int) -> None:
        """A peer is offline."""
        self._histories.pop(peer, None)
        self.slow.pop(peer, None)
        self.suspects.discard(peer)
        self.cleared.discard(peer)
        self._readmit()

    def note_trip(self, peer: int, trip: int | None) -> None:
        """Take the smoothed round trip to a peer, if one is known."""
        if trip is not None and (history := self._histories.get(peer)) is not None:
            history.least_trip = min(history.least_trip, trip)

    def note_answer(self, peer: int, asked_at: int, trip: int) -> None:
        """Take the round trip of a single frame that went to a peer directly."""
        if (history := self._histories.get(peer)) is not None and trip - history.least_trip < _QUEUE // 2:
            self._unqueued_at = max(self._unqueued_at, asked_at + trip)

    def doubts_own_link(self, peer: int) -> bool:
        """Whether a receiver is strained without a reference, so that only `note_answer` can show it to be slow."""
        strain = self._histories[peer].strain
        return strain is not None and not strain.has_reference

    def least_trip(self, peer: int) -> int:
        """The round trip to a peer without queues."""
        return self._histories[peer].least_trip

    def typical(self, peer: int) -> float:
        """The median rate of a slow receiver."""
        return median(self._histories[peer].rates)

    def interrupt(self) -> None:
        """The route or the pace has changed, so the rounds under way tell nothing."""
        self.suspects.clear()
        for history in self._histories.values():
            history.current = history.strain = None

    def measure(self, peer: int, delivery: Delivery, is_relayed: bool, is_busy: bool, now: int) -> Round | None:
        """Add a report. Returns the round that it ends, if it does. ``is_busy``: whether more data waits."""
        if (history := self._histories.get(peer)) is None:
            return None
        if history.least_delay is None or delivery.delay < history.least_delay:
            history.least_delay = delivery.delay
        queue, this = delivery.delay - history.least_delay, history.current
        if not is_busy and queue <= _QUEUE:
            history.current = history.strain = None
            self.suspects.discard(peer)
            return None
        if this is None or (not delivery.sent and now - this.ended > _ROUND_TIME):
            history.current, history.strain = Round(now, now), None
            return None
        this.sent, this.got, this.size = this.sent + delivery.sent, this.got + delivery.got, this.size + delivery.size
        this.least_queue = min(queue, this.least_queue)
        this.ended, this.queue = now, queue
        if now - this.began < _ROUND_TIME or this.sent < _ROUND_FRAMES:
            return None
        history.last, history.current = this, Round(now, now, least_queue=queue)
        history.rates.append(this.rate)
        history.peak = max(history.rates)
        history.congested += not is_relayed and (this.loses_more(None) or this.queues_more(None))
        return this

    def judge(self, peer: int, this: Round, upstreams: Mapping[int, int | None], origins: int) -> None:
        """Update `slow` and `suspects` after a round.

        ``upstreams``: the chains; none if data goes to all at once. ``origins``: the number of nodes that send bulk
        data now, with this one.
        """
        if peer in self.slow:
            self.slow[peer] = self._histories[peer].peak
        else:
            self._judge_strain(peer, this, upstreams, origins)
        if self.slow and this.ended - self._reviewed_at >= _ROUND_TIME:
            self._reviewed_at = this.ended
            self._readmit()

    def _judge_strain(self, peer: int, this: Round, upstreams: Mapping[int, int | None], origins: int) -> None:
        history = self._histories[peer]
        strain, history.strain = history.strain or _Strain(this.began), None
        self.suspects.discard(peer)
        if not this.loses_more(None) and not this.queues_more(None):
            return
        references = self._references(peer, upstreams, this.ended)
        if not upstreams and references and all(map(this.shares_heavy_loss, references)):
            return
        # A limit on multicast looks like a slow receiver, if there is no other. A trial of unicast tells them apart.
        has_loss = any(map(this.loses_more, references)) if references else bool(upstreams) and this.loses_more(None)
        has_queue = any(map(this.queues_more, references)) if references else this.queues_more(None)
        if not has_loss and not has_queue:
            return
        strain.rounds, strain.peak = strain.rounds + 1, max(strain.peak, this.rate)
        strain.has_loss |= has_loss
        strain.has_reference = bool(references)
        expected = self.expected(peer) / origins  # they share its link, and not evenly
        if strain.peak >= expected * (ALIKE if references and origins == 1 else _UNEXPLAINED):
            return
        # The clearer the case, the sooner it is decided. Delay alone may come from a busy CPU, which is seldom so slow.
        share = strain.peak / expected / 2 if strain.has_loss else min(strain.peak / min(expected, ASSUMED_RATE), 1)
        if origins > 1 and this.queue < _CONTESTED_QUEUE:
            share = 1  # one origin may starve another for a while
        rounds = _STRAINED_ROUNDS - (bool(upstreams) and not strain.has_loss)  # a chain has no common queue
        may_be_own_link = not references and self._unqueued_at < this.began
        if strain.rounds < rounds or this.ended - strain.began < share * SECOND or may_be_own_link:
            history.strain = strain
            self.suspects.update([peer] if strain.has_loss and origins == 1 else ())
        else:
            self.set_slow(peer, strain.peak)

    def set_slow(self, peer: int, rate: float) -> None:
        """A receiver is slow, and has this rate whatever it had before."""
        history = self._histories[peer]
        history.rates.clear()
        history.rates.append(rate)
        history.congested = _STRAINED_ROUNDS
        self.slow[peer] = history.peak = rate

    def _references(self, peer: int, upstreams: Mapping[int, int | None], now: int) -> list[Round]:
        others: Iterable[int | None] = [upstreams.get(peer)] if upstreams else self._histories.keys() - self.slow.keys()
        rounds = (self._histories[other].last for other in others if other != peer and other in self._histories)
        return [round_ for round_ in rounds if round_ is not None and now - round_.ended < _RECENT]

    def expected(self, peer: int) -> float:
        """The rate that the other receivers would get without this one; 0 if there are none."""
        others = [history for other, history in self._histories.items() if other != peer and other not in self.slow]
        if not others:
            return max((rate for other, rate in self.slow.items() if other != peer), default=0)
        return max((history.capacity for history in _last_measured(others)), default=ASSUMED_RATE)

    def proven(self) -> float:
        """The highest rate that a receiver has got lately."""
        return max((history.peak for history in _last_measured(self._histories.values())), default=0)

    def _readmit(self) -> None:
        for peer, rate in sorted(self.slow.items(), key=lambda item: -item[1]):
            if rate < _RECOVERED * self.expected(peer):
                break
            del self.slow[peer]
            self.cleared.add(peer)

    def expire(self, now: int) -> None:
        """Forget what is known of the slow receivers that were not measured for long."""
        for peer in list(self.slow):
            if (last := self._histories[peer].last) is None or now - last.ended > _MEMORY:
                del self.slow[peer]
                self._histories[peer] = _History()


def _last_measured(histories: Iterable[_History]) -> list[_History]:
    """Those that took part in the latest transfer."""
    measured = [(history.last.ended, history) for history in histories if history.last is not None]
    latest = max((ended for ended, _ in measured), default=0)
    return [history for ended, history in measured if latest - ended < _RECENT]
