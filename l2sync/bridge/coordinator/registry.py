"""The interface of a coordinator's back end: a list of hosts, and a queue for the lock of each segment's bridge."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import NamedTuple, Protocol

from .base import HostRecord, Segment


class Unavailable(Exception):
    """The back end did not carry out a request. The text is for users."""


class Candidate(NamedTuple):
    """A host that holds the lock of a segment's bridge, or waits for it."""

    segment: str
    host: str
    token: int
    held: bool


class Snapshot(NamedTuple):
    """The result of a poll. ``numbers``: the names of all segments, indexed by their numbers."""

    numbers: tuple[str, ...] = ()
    hosts: tuple[HostRecord, ...] = ()
    """In the order in which they came. A host that was killed and came back is there twice for a while."""
    candidates: tuple[Candidate, ...] = ()


class Registry(Protocol):
    """A store of hosts and bridge locks. Every method raises Unavailable if it does not reply in time."""

    host_ttl_s: int
    """How long a host that was killed stays on the list (s), roughly."""
    bridge_ttl_s: int
    """How long the lock of a bridge lasts without a renewal (s)."""

    def session(self) -> AbstractAsyncContextManager[None]:
        """A context that has to surround all other calls. When it ends, this host is no longer registered."""

    async def poll(self, segment: str) -> Snapshot:
        """Read all hosts and candidates. ``segment`` gets a number if it has none."""

    async def register(self, here: HostRecord) -> int:
        """Register this host; returns the entry's token."""

    async def campaign(self, here: HostRecord) -> int:
        """Queue for the lock of this host's segment; returns the token. Of two tokens, the later one is larger."""

    async def renew(self, token: int, wait_s: float, within_s: float) -> bool | None:
        """Renew an entry; returns whether its lock is held (on the list: always), or None if it has gone.

        If it is not held, wait up to ``wait_s`` until it is. The lock lasts from the time of this call.
        """

    async def release(self, token: int) -> None:
        """Remove an entry. Its holder must have stopped whatever the lock allows."""


def segments_of(snapshot: Snapshot) -> tuple[Segment, ...]:
    """All segments that have hosts, by number. A segment without a number is left out."""
    present: dict[str, HostRecord] = {}
    for record in snapshot.hosts:
        present.pop(record.name, None)
        present[record.name] = record
    bridges = {one.segment: one for one in snapshot.candidates if one.held}
    segments = []
    for number, name in enumerate(snapshot.numbers):
        hosts = tuple(record for record in present.values() if record.segment == name)
        bridge = bridges.get(name)
        if hosts or bridge:
            segments.append(Segment(name, number, bridge.host if bridge else "", bridge.token if bridge else 0, hosts))
    return tuple(segments)


def with_own_bridge(segments: Iterable[Segment], number: int, here: HostRecord, token: int) -> tuple[Segment, ...]:
    """The segments with this host as the bridge of its own one. It knows that before others can read it."""
    present = {one.number: one for one in segments}
    own = present.get(number, Segment(here.segment, number, "", 0, (here,)))
    present[number] = own._replace(bridge=here.name, token=token)
    return tuple(present[one] for one in sorted(present))


def checked_numbers(known: Sequence[str], numbers: tuple[str, ...]) -> tuple[str, ...]:
    """Return ``numbers`` if it only extends ``known``. Raises Unavailable if a known number has changed."""
    if numbers[: len(known)] != tuple(known):  # frames would go to other segments
        names = ", ".join(known)
        raise Unavailable(f"somebody has changed the list of segments: it has to begin with {names}, in this order")
    return numbers
