"""What listeners are told: the status whenever it changes, each change of the trees, and what else happens.

One task asks the agent for all listeners, and only while there are any. A listener is no more than a `Position`. So one
that reads slowly misses statuses in between, and costs no memory.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

import msgspec
import trio

from l2sync.client.errors import AgentError, RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.schema.events import EventsTold, SubscribeQuery
from l2sync.schema.requests import ChangesTold, LogQuery
from l2sync.schema.shown import shown_change, shown_event

from .errors import Refused, refusal
from .recent_events import RecentEvents, encode_event
from .status_source import PATIENCE_S, Seen, StatusSource, same

KEEP_ALIVE_S = 15.0
"""After this time without news a listener gets the status again, so that both sides notice a dead connection."""
KEEP_ALIVE = b": still here\n\n"
"""The same for who listens to something else."""
_TOLD_AT_ONCE = 20
"""The most listeners that are told before all others get their turn."""
_LATEST = 2**63 - 1
_EACH_S = 0.004
"""Each listener lets all wait a little longer for news, so that telling them takes a part of the time only."""
_encode = msgspec.json.Encoder().encode


class Position(NamedTuple):
    """How far a listener has come: the last version of the status that it got, the last change, and the last event.

    None: it gets what comes from now on.
    """

    version: int = 0
    change: int | None = None
    event: int | None = None

    @classmethod
    def of(cls, known: str) -> Position:
        """The position after the event with this id. "": that of a new listener."""
        change, _, event = known.partition("-")
        return cls(0, int(change or 0) or None, int(event) if event else None)

    @property
    def id(self) -> bytes:
        """The line with the id of an event that brings a listener here."""
        return b"id: %s\n" % b"-".join(b"%d" % one for one in (self.change, self.event) if one is not None)


class EventFeed:
    """The events of the last moments."""

    def __init__(self, source: StatusSource, agent: TrioClient, poll_s: float = 0.5) -> None:
        self._source, self._agent, self._poll_s = source, agent, poll_s
        self.listeners = 0
        self._wanted, self._waiting = trio.Event(), trio.lowlevel.ParkingLot()
        self._seen: Seen | None = None
        self._status = b""
        """The event that tells the status, or why there is none."""
        self._version = 0
        self._changes, self._events = RecentEvents("missed"), RecentEvents("missed_events")

    @contextmanager
    def listening(self, at: Position) -> Iterator[None]:
        """There is one listener more. The first one gets all since the last change and the last event that it knows."""
        for recent, number in ((self._changes, at.change), (self._events, at.event)):
            if recent.last is None:
                recent.begin_anew(number)
        self.listeners += 1
        self._wanted.set()
        try:
            yield
        finally:
            self.listeners -= 1

    async def run(self) -> None:
        """Ask the agent again and again while anybody listens."""
        while True:
            if not self.listeners:
                self._forget()
                await self._wanted.wait()
            await self._ask()
            await trio.sleep(self._poll_s + self.listeners * _EACH_S)

    async def next(self, at: Position) -> tuple[Position, list[bytes]]:
        """Wait for news for a listener, and return them with its new position."""
        with trio.move_on_after(KEEP_ALIVE_S):
            while not (news := self._after(at))[1]:
                await self._waiting.park()
            return news
        return at, [self._status or KEEP_ALIVE]

    def _after(self, at: Position) -> tuple[Position, list[bytes]]:
        if not self._version:
            return at, []  # the agent has not been asked yet
        news = [self._status] if at.version != self._version else []
        if self._changes.last is None:
            return at._replace(version=self._version), news  # no agent has told yet which change was the last one
        here = Position(self._version, at.change or self._changes.last, at.event)
        if here.event is None:
            here = here._replace(event=self._events.last)
        if here[1:] != at[1:]:
            news.insert(0, here.id + b"\n")  # where a client that connects again goes on
        for number, change in self._changes.after(at.change):
            here = here._replace(change=number)
            news.append(here.id + change)
        here = here._replace(change=self._changes.last)
        for number, event in self._events.after(at.event):
            here = here._replace(event=number)
            news.append(here.id + event)
        return here if self._events.last is None else here._replace(event=self._events.last), news

    def _forget(self) -> None:
        """What is known gets old while nobody listens."""
        self._wanted, self._seen, self._status, self._version = trio.Event(), None, b"", 0
        self._changes.begin_anew(None)
        self._events.begin_anew(None)

    async def _ask(self) -> None:
        try:
            seen = await self._source.take()  # first, because an agent that starts answers it at once
            last = _LATEST if self._changes.last is None else self._changes.last
            told = await self._agent.ask(LogQuery(None, 0, last), ChangesTold, PATIENCE_S)
            happened = await self._ask_events()
        except (AgentError, Refused) as error:
            why = error if isinstance(error, Refused) else refusal(error)
            event = encode_event("unreachable", why.as_json())
            self._seen = None
            await self._tell(event, event != self._status)
            return
        changes = ((one.number, encode_event("change", _encode(shown_change(one)))) for one in told.changes)
        has_more = self._changes.add(changes, told.last)
        has_more |= happened is not None and self._note(happened)
        is_news = self._seen is None or not same(self._seen.status, seen.status)
        self._seen = seen
        await self._tell(encode_event("status", seen.text), is_news, has_more)

    async def _ask_events(self) -> EventsTold | None:
        """The events since the last one; None if the agent can't tell any. Raises NoAgent."""
        try:
            return await self._agent.ask(SubscribeQuery(self._events.last), EventsTold, PATIENCE_S)
        except RequestFailed:  # it is of an earlier version, or can't read its journal now
            return None

    def _note(self, told: EventsTold) -> bool:
        """Keep the latest events for the listeners. Returns whether there are any."""
        if told.missed:
            self._events.begin_anew(told.events[0].number - 1 if told.events else told.last)
        events = ((one.number, encode_event("event", _encode(shown_event(one)))) for one in told.events)
        return self._events.add(events, told.last)

    async def _tell(self, status: bytes, is_news: bool, has_changed: bool = False) -> None:
        """All listeners get news at once. Else they get the status when they have heard nothing for a while."""
        self._status = status
        self._version += is_news
        if is_news or has_changed:
            for _ in range(0, len(self._waiting), _TOLD_AT_ONCE):
                self._waiting.unpark(count=_TOLD_AT_ONCE)
                await trio.lowlevel.checkpoint()
