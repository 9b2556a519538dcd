"""Chooses between multicast and a chain for bulk data, by the rates that both achieve (decision 160).

Times are in ns, rates in bytes per second.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from l2sync.base.time_units import MS, SECOND

from .receiver_rates import _HEAVY_LOSS, ASSUMED_RATE, Round

_WATCH_TIME, _TRIAL_TIME, _TRIAL_TIMEOUT = 300 * MS, 150 * MS, 2 * SECOND
_LOSSY, _LOST_FRAMES, _LOSSLESS = 0.1, 4, 0.05
_OFFERED_GAIN, _NEEDED_GAIN = 2, 1.5
_GAP, _RECURRENCE = _WATCH_TIME // 3, 3 * SECOND
"""Storm control may drop all frames for the rest of each second. A gap that doesn't recur so soon is an outage."""
_WORTH_A_TRIAL = 2 * SECOND
"""A transfer that ends sooner keeps its route."""
_FIRST_PAUSE, _MAX_PAUSE = 4 * SECOND, 1024 * SECOND
_CHAIN_TIME, _MEMORY = 60 * SECOND, 600 * SECOND
"""For how long a successful trial decides the route, and for how long the status names its result."""


class RouteTrial:
    """If all receivers lose multicast data, a chain is tried at twice their rate. It stays if they get most of that.

    Methods that return a rate have changed the route. The pacer has to begin anew at that rate.
    """

    def __init__(self) -> None:
        self.uses_chain = False
        self._rate = 0.0
        """What multicast achieved before the last trial."""
        self._rounds: dict[int, list[Round]] = {}
        self._tried_at = self._measured_at = self._retry_at = 0
        self._won_at: int | None = None
        self._gap_at: dict[int, int] = {}
        """By receiver, the end of its last gap: a long round in which it lost most frames."""
        self._pause = _FIRST_PAUSE

    @property
    def is_running(self) -> bool:
        """Whether the chain is being tried."""
        return self.uses_chain and (self._won_at is None or self._won_at < self._tried_at)

    def limit(self, now: int) -> float | None:
        """The rate to which multicast is limited; None if no limit is known."""
        return self._rate if self._won_at is not None and now - self._won_at < _MEMORY else None

    def interrupt(self) -> None:
        """The receivers have changed, so the rounds so far tell nothing."""
        self._rounds.clear()

    def watch(self, peer: int, this: Round, left: int) -> float | None:
        """Take a round of multicast. ``left``: the bytes that are still to be sent."""
        if self._is_outage(peer, this):
            self.interrupt()
            return None
        if not self._add(peer, this, _WATCH_TIME):
            return None
        periods, self._rounds = list(self._rounds.values()), {}
        lossy = [list(filter(_is_lossy, rounds)) for rounds in periods]
        # The mean is too low while the rate grows, and that of the lossy rounds if the switch drops all for a while.
        rate = max(_mean_rate(rounds) for rounds in (*periods, *lossy) if rounds)
        if not all(lossy):
            self._won_at = None if rate > _NEEDED_GAIN * self._rate else self._won_at
            return None
        if this.ended < self._retry_at or left * SECOND < rate * _WORTH_A_TRIAL:
            return None
        self.uses_chain, self._rate, self._tried_at = True, rate, this.ended
        return _OFFERED_GAIN * rate

    def compare(self, peer: int, this: Round, receivers: Collection[int], may_end: bool) -> float | None:
        """Take a round of the trial, which waits for a round of each of the ``receivers``."""
        if not self._add(peer, this, _TRIAL_TIME) or not may_end or not self._rounds.keys() >= set(receivers):
            return None
        for rounds in self._rounds.values():
            is_lossy = sum(round_.got for round_ in rounds) < (1 - _LOSSLESS) * sum(round_.sent for round_ in rounds)
            if is_lossy or _mean_rate(rounds) < _NEEDED_GAIN * self._rate:
                return self._fail(this.ended)
        self._won_at, self._pause = this.ended, _FIRST_PAUSE
        return max(2 * _OFFERED_GAIN * self._rate, ASSUMED_RATE)

    def expire(self, now: int, rate: float) -> float | None:
        """Return to multicast if the trial has no result, or that is old. ``rate``: the present one."""
        if self.is_running:
            return self._fail(now) if now - self._tried_at > _TRIAL_TIMEOUT else None
        if self.uses_chain and now - self._tried_at > _CHAIN_TIME:
            self.uses_chain = False
            return rate
        return None

    def _is_outage(self, peer: int, this: Round) -> bool:
        if this.loss <= _HEAVY_LOSS or this.ended - this.began < _GAP:
            return False
        before, self._gap_at[peer] = self._gap_at.get(peer), this.ended
        return before is None or this.ended - before > _RECURRENCE

    def _fail(self, now: int) -> float:
        self.uses_chain, self._won_at = False, None
        self._retry_at, self._pause = now + self._pause, min(4 * self._pause, _MAX_PAUSE)
        return self._rate

    def _add(self, peer: int, this: Round, time: int) -> bool:
        """Keep a round; returns whether that receiver's rounds cover so much time now."""
        if this.began > self._measured_at + _WATCH_TIME:
            self._rounds.clear()
        self._measured_at = this.ended
        rounds = self._rounds.setdefault(peer, [])
        rounds.append(this)
        return this.ended - rounds[0].began >= time


def _is_lossy(this: Round) -> bool:
    return this.loss > _LOSSY and this.sent - this.got >= _LOST_FRAMES


def _mean_rate(rounds: Sequence[Round]) -> float:
    return sum(round_.size for round_ in rounds) * SECOND / sum(round_.ended - round_.began for round_ in rounds)
