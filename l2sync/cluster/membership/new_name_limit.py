"""A limit on how many unknown names may become members: a whole cluster at once, then a few in each minute."""

from __future__ import annotations

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.time_units import SECOND
from l2sync.cluster.base.settings import ClusterSettings

_MOST_ADDRESSES = 256


class _Allowance:
    """A token bucket: ``most`` tokens at first, refilled by ``per_minute`` in each minute."""

    __slots__ = ("_at", "_left", "_most", "_rate")

    def __init__(self, most: int, per_minute: int, now: int) -> None:
        self._most, self._rate = float(most), per_minute / (60 * SECOND)
        self._left, self._at = self._most, now

    def refill(self, now: int) -> float:
        """Refill the bucket; returns the tokens in it."""
        self._left = min(self._most, self._left + (now - self._at) * self._rate)
        self._at = now
        return self._left

    def take(self) -> None:
        """Take one token."""
        self._left -= 1


class NewNameLimit:
    """Limits new names in total, and for each Ethernet address.

    An attacker can forge addresses. The limit for one address stops those who don't; the total stops the others.
    """

    def __init__(self, settings: ClusterSettings) -> None:
        self._settings = settings
        self._all: _Allowance | None = None
        self._by_address = BoundedDict[bytes, _Allowance](_MOST_ADDRESSES)

    def admits(self, address: bytes | None, now: int) -> bool:
        """Whether one more new name may become a member. If so, it is counted."""
        settings = self._settings
        if self._all is None:
            self._all = _Allowance(settings.most_new_names, settings.new_names_per_minute, now)
        near = self._by_address.get(address) if address is not None else None
        if address is not None:
            near = near or _Allowance(settings.new_names_per_address, settings.new_names_per_address, now)
            self._by_address[address] = near
        asked = [self._all] if near is None else [self._all, near]
        if any(allowance.refill(now) < 1 for allowance in asked):
            return False
        for allowance in asked:
            allowance.take()
        return True
