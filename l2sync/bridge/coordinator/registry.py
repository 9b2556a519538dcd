"""What the coordinators' back ends offer: a list of hosts, and one queue for the lock of each segment's bridge."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import NamedTuple, Protocol

from .base import Place, Segment


class Unavailable(Exception):
    """The coordinator does not do what was asked. The text is for people."""


class Candidate(NamedTuple):
    """A host that holds the lock of a segment's bridge, or waits for it."""

    segment: str
    host: str
    token: int
    held: bool


class Found(NamedTuple):
    """What a look has found. ``numbers``: the names of all segments by their numbers."""

    numbers: tuple[str, ...] = ()
    hosts: tuple[Place, ...] = ()
    """In the order in which they came. A host that was killed and came back is there twice for a while."""
    candidates: tuple[Candidate, ...] = ()


class Registry(Protocol):
    """Every method raises Unavailable if the coordinator does not answer in time."""

    host_s: int
    """How long a host that was killed stays on the list (s), roughly."""
    bridge_s: int
    """How long the lock of a bridge lasts without a renewal (s)."""

    def connected(self) -> AbstractAsyncContextManager[None]:
        """Surrounds all other calls. At its end, this host is off the list."""

    async def look(self, segment: str) -> Found:
        """Look who is there. ``segment`` gets a number if it has none."""

    async def enter(self, here: Place) -> int:
        """Put this host on the list; returns the token."""

    async def stand(self, here: Place) -> int:
        """Queue for the lock of this host's segment; returns the token. Of two tokens, the later one is larger."""

    async def renew(self, token: int, wait_s: float, within_s: float) -> bool | None:
        """Renew an entry; returns whether its lock is held (on the list: always), or None if it has gone.

        If it is not held, wait up to ``wait_s`` until it is. The lock lasts from the time of this call.
        """

    async def release(self, token: int) -> None:
        """Take an entry back. Its holder has ended already what the lock allows."""


def segments_of(found: Found) -> tuple[Segment, ...]:
    """All segments that have hosts, by number. A segment without a number is left out."""
    there: dict[str, Place] = {}
    for place in found.hosts:
        there.pop(place.name, None)
        there[place.name] = place
    bridges = {one.segment: one for one in found.candidates if one.held}
    segments = []
    for number, name in enumerate(found.numbers):
        hosts = tuple(place for place in there.values() if place.segment == name)
        bridge = bridges.get(name)
        if hosts or bridge:
            segments.append(Segment(name, number, bridge.host if bridge else "", bridge.token if bridge else 0, hosts))
    return tuple(segments)


def with_own(segments: Iterable[Segment], number: int, here: Place, token: int) -> tuple[Segment, ...]:
    """The segments with this host as the bridge of its own one. It knows that before others can read it."""
    there = {one.number: one for one in segments}
    own = there.get(number, Segment(here.segment, number, "", 0, (here,)))
    there[number] = own._replace(bridge=here.name, token=token)
    return tuple(there[one] for one in sorted(there))


def extended(known: Sequence[str], numbers: tuple[str, ...]) -> tuple[str, ...]:
    """The segments' numbers, if none of the known ones has changed. Raises Unavailable."""
    if numbers[: len(known)] != tuple(known):  # frames would go to other segments
        names = ", ".join(known)
        raise Unavailable(f"somebody has changed the list of segments: it has to begin with {names}, in this order")
    return numbers
