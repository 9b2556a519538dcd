"""The endpoints at which a member may be, and when to call each. No I/O, no clock; times are in ns."""

from __future__ import annotations

from collections.abc import Container, Iterable, Set
from dataclasses import dataclass

from l2sync.base.time_units import MS, SECOND

from .endpoint import Endpoint, is_portable

MAX_REMEMBERED = 64
MAX_RUMORS = 1024
_MIN_INTERVAL, _INTERVAL, _MAX_INTERVAL = 100 * MS, 2 * SECOND, 60 * SECOND
_SHORT_OUTAGE = 600 * SECOND
"""A remembered endpoint that is silent for longer is called seldom: another host may have the address by now."""
_REMEMBERED_FOR = 7 * 86_400 * SECOND
_RUMOR_LASTS = 30 * SECOND


@dataclass(slots=True)
class _Calls:
    first_at: int
    next_at: int


class Candidates:
    """Endpoints that are configured (``seeds``), ``remembered`` (the latest first), or named by a member."""

    def __init__(self) -> None:
        self.seeds: tuple[Endpoint, ...] = ()
        self.remembered: tuple[Endpoint, ...] = ()
        self._rumors: dict[Endpoint, int] = {}
        """When a member has last named each."""
        self._calls: dict[Endpoint, _Calls] = {}

    @property
    def called(self) -> Set[Endpoint]:
        """The endpoints whose reply is awaited."""
        return self._calls.keys()

    def remember(self, endpoint: Endpoint) -> None:
        """A member was found at this endpoint."""
        if is_portable(endpoint):
            self.remembered = tuple(dict.fromkeys((endpoint, *self.remembered)))[:MAX_REMEMBERED]

    def forget(self, endpoint: Endpoint) -> None:
        """Its member is gone, or elsewhere."""
        self.remembered = tuple(one for one in self.remembered if one != endpoint)

    def add_rumors(self, endpoints: Iterable[Endpoint], now: int) -> None:
        """A member has neighbors at these endpoints."""
        for endpoint in filter(is_portable, endpoints):
            if endpoint in self._rumors or len(self._rumors) < MAX_RUMORS:
                self._rumors[endpoint] = now

    def take_due(self, found: Container[Endpoint], now: int) -> list[Endpoint]:
        """The endpoints to call now, with exponential back-off, apart from those that are ``found``."""
        self._rumors = {one: at for one, at in self._rumors.items() if now - at < _RUMOR_LASTS}
        wanted = [one for one in (*self.seeds, *self.remembered, *self._rumors) if one not in found]
        self._calls = {one: self._calls.get(one) or _Calls(now, now) for one in wanted}
        due = [one for one, calls in self._calls.items() if calls.next_at <= now]
        for endpoint in due:
            calls = self._calls[endpoint]
            silence = now - calls.first_at
            is_stale = silence > _SHORT_OUTAGE and endpoint not in self.seeds and endpoint not in self._rumors
            calls.next_at = now + min(max(silence, _MIN_INTERVAL), _MAX_INTERVAL if is_stale else _INTERVAL)
            if silence > _REMEMBERED_FOR:
                self.forget(endpoint)
        return due

    def next_deadline(self) -> int | None:
        """When the next call is due; None if all endpoints have answered."""
        return min((calls.next_at for calls in self._calls.values()), default=None)
