"""What senders and receivers of one queue were told, and whether a queue that keeps its promises can have told it.

The search of `linearizable` is for short histories: here there are hundreds of thousands of operations, and many that
nobody has answered. But each message is sent once, and the tokens of deliveries are in the order in which they were
made. So it is enough to look for what no order explains (Henzinger, Sezgin and Vafeiadis, 2013).
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate, pairwise
from math import inf
from typing import NamedTuple


@dataclass(slots=True, eq=False)
class Sending:
    """A message that was sent. ``end`` is infinite if nobody knows whether it is in the queue."""

    payload: bytes
    start: float
    end: float = inf


@dataclass(slots=True, eq=False)
class Holding:
    """A delivery, as its receiver knows it: the request for it lasted from ``start`` to ``end``."""

    payload: bytes
    token: int
    deliveries: int
    """How often the message was delivered, as the queue says. This time is included."""
    start: float
    end: float
    until: float
    """The receiver may rely on having the message alone up to this time, if it does not let go of it."""
    free_asked: float = inf
    return_asked: float = inf
    freed: bool = False
    """Whether the receiver was told that the message is deleted."""
    returned: float = inf
    """When the receiver was told that the message is given back."""
    refused: float = inf
    """When the receiver was told that it does not have the message, though it had not let go of it before."""

    @property
    def sure_until(self) -> float:
        """The time up to which nobody else may have the message."""
        return min(self.until, self.free_asked, self.return_asked)


class _Wait(NamedTuple):
    """The time in which a message seems to wait: from ``since`` on, until it is delivered."""

    message: Sending
    since: float
    until: Holding
    is_first: bool
    """Whether it was not delivered before."""


class _Missing(NamedTuple):
    """A time at which a message was not where it seems to have been, and the token of its next delivery."""

    at: float
    until: int
    why: str


@dataclass(slots=True)
class QueueHistory:
    """All that has happened to a queue up to a time at which it was empty, and nobody had any of its messages."""

    sent: list[Sending] = field(default_factory=list)
    held: list[Holding] = field(default_factory=list)
    unanswered: list[float] = field(default_factory=list)
    """When requests for a message began that have no answer. Each may have taken one, and may have given it back."""
    empty: list[tuple[float, float]] = field(default_factory=list)
    """When receivers were told that no message waits: from when to when they asked."""

    def faults(self) -> Iterator[str]:
        """Say what a queue that keeps its promises can't have told."""
        self.held.sort(key=lambda one: one.token)
        sent = {one.payload: one for one in self.sent}
        held: dict[bytes, list[Holding]] = defaultdict(list)
        for one in self.held:
            held[one.payload].append(one)
        if strange := held.keys() - sent.keys():
            yield f"these were never sent: {sorted(strange)}"
            return
        yield from self._tokens()
        yield from self._lost(held)
        waits, uncounted = list[_Wait](), list[_Missing]()
        for payload, some in held.items():
            yield from _one_after_the_other(sent[payload], some)
            waits += _waits(sent[payload], some)
            uncounted += _uncounted(some)
        missing = {
            one.until: one for one in sorted([*self._overtaken(sent, waits), *self._overlooked(waits)], reverse=True)
        }
        yield from self._unexplained([*uncounted, *missing.values()])

    def _tokens(self) -> Iterator[str]:
        """Deliveries that follow each other have growing tokens."""
        earliest_end = list(accumulate((one.end for one in reversed(self.held)), min))[::-1]
        for one, later, end in zip(self.held, self.held[1:], earliest_end[1:], strict=False):
            if one.token == later.token:
                yield f"a token is used twice: {one} and {later}"
            elif end < one.start:
                yield f"a later delivery has a smaller token than {one}"

    def _lost(self, held: dict[bytes, list[Holding]]) -> Iterator[str]:
        for one in self.sent:
            if one.payload not in held:
                if one.end < inf:
                    yield f"lost, and never delivered: {one}"
            elif all(each.free_asked == inf for each in held[one.payload]):
                yield f"lost, though nobody has deleted it: {one}, {held[one.payload]}"

    def _overtaken(self, sent: dict[bytes, Sending], waits: list[_Wait]) -> Iterator[_Missing]:
        """The messages that wait while one is delivered that was sent later."""
        places = {one.token: place for place, one in enumerate(self.held)}
        latest = [-inf, *accumulate((sent[one.payload].start for one in self.held), max)]
        """When the latest message was sent of those that were delivered before this place."""
        for wait in waits:
            place = places[wait.until.token]
            if latest[place] <= wait.message.end:
                continue
            overtaking = [
                one
                for one in self._before(place, wait.since)
                if sent[one.payload].start > wait.message.end and (wait.is_first or one.start > wait.since)
            ]
            if overtaking:
                first = min(overtaking, key=lambda one: one.end)
                yield _Missing(first.end, wait.until.token, f"{first} overtakes {wait}")

    def _before(self, place: int, since: float) -> Iterator[Holding]:
        """The deliveries before this one that ended after ``since``, latest first, and maybe some more."""
        for one in map(self.held.__getitem__, range(place - 1, -1, -1)):
            if one.end < since:
                return  # all earlier ones began before this one ended
            yield one

    def _overlooked(self, waits: list[_Wait]) -> Iterator[_Missing]:
        """The messages that wait while somebody is told that none does."""
        empty = sorted(self.empty)
        first_end = list(accumulate((end for _, end in reversed(empty)), min))[::-1]
        for wait in waits:
            place = bisect_right(empty, (wait.since, inf))
            if place < len(empty) and first_end[place] < wait.until.start:
                yield _Missing(
                    first_end[place], wait.until.token, f"nothing was said to wait at {first_end[place]}: {wait}"
                )

    def _unexplained(self, missing: list[_Missing]) -> Iterator[str]:
        """Somebody else may have had a missing message for a while. He has asked before, and got no answer."""
        asked = [*sorted(self.unanswered), *[inf] * len(missing)]
        for one, since in zip(sorted(missing), asked, strict=False):
            if since >= one.at:
                yield one.why


def _waits(message: Sending, held: Sequence[Holding]) -> Iterator[_Wait]:
    if held[0].deliveries == 1:
        yield _Wait(message, message.end, held[0], True)
    for before, after in pairwise(held):
        if before.returned < inf and after.deliveries == before.deliveries + 1:
            yield _Wait(message, before.returned, after, False)


def _uncounted(held: Sequence[Holding]) -> Iterator[_Missing]:
    """The deliveries of a message that no receiver knows of."""
    known = 0
    for one in held:
        for _ in range(known + 1, one.deliveries):
            yield _Missing(one.end, one.token, f"it came to nobody before: {one}")
        known = one.deliveries


def _one_after_the_other(message: Sending, held: Sequence[Holding]) -> Iterator[str]:
    """One receiver has a message at a time, and nobody once it is deleted."""
    if held[0].end < message.start:
        yield f"delivered before it was sent: {message}, {held[0]}"
    for one in held:
        if one.refused < one.until:
            yield f"taken away from its receiver too early: {one}"
        if one.freed and one.returned < inf:
            yield f"deleted, and given back: {one}"
    for before, after in pairwise(held):
        if before.freed:
            yield f"delivered after it was deleted: {before}, {after}"
        if after.end < before.sure_until:
            yield f"two receivers have a message at once: {before}, {after}"
        if after.deliveries <= before.deliveries:
            yield f"deliveries are not counted: {before}, {after}"
