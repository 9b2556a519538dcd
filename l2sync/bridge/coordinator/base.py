"""The coordinator's interface and its data types. One test suite checks all implementations against it."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, Protocol

import msgspec

from l2sync.base.held_lock import HeldLock


class Unreachable(Exception):
    """A request to another host got no reply, or was refused. The text is for users."""


class HostRecord(msgspec.Struct, frozen=True):
    """A host's entry at the coordinator. Its field names are stored in lock names and znode names."""

    name: str
    segment: str
    addresses: tuple[str, ...] = ()
    """The IP addresses and ports at which its gate listens for other hosts; empty: it can only connect to them."""
    attached: bool = False
    """It has no interface on its segment, and hears it by the bridge. If no host has one, it may be the bridge."""


class Segment(NamedTuple):
    """A segment as the coordinator knows it. Numbers are given once, from 0, and stay."""

    name: str
    number: int
    bridge: str
    """The host that holds the lock on the segment; empty if none does."""
    token: int
    """That lock's token. Later ones are larger. 0: none."""
    hosts: tuple[HostRecord, ...]
    """The hosts that are there, in the order in which they came."""


class View(NamedTuple):
    """A host's view of all segments. ``held``: its own lock on its segment, if it has it."""

    segments: tuple[Segment, ...] = ()
    held: HeldLock | None = None
    problem: str = ""
    """Why the coordinator doesn't work now, and what to do. What is known otherwise stays as it was."""


class Coordinator(Protocol):
    """An election service that makes one host of each segment its bridge, and reports all hosts to each.

    - At no time do two hosts hold the lock on one segment, by the clock of each: `HeldLock.ends_at`.
    - If the bridge has gone, another host of the segment gets the lock within the session's time.
    - A host that comes back does not take the lock from the one that has it.
    - If the coordinator can't be reached, `View.segments` stays as it was, so that links go on. Only the lock ends.
    """

    async def run(self, here: HostRecord, report: Callable[[View], None]) -> None:
        """Register this host, and try to get the lock on its segment. Report each change. Runs until cancelled.

        Then it gives the lock back, and takes the host off the list, if that can be done within a second.
        """
