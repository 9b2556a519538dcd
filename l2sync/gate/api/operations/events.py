"""The operations that tell what happens, as it happens, and what has happened."""

from __future__ import annotations

from typing import Annotated, get_args

import msgspec

from l2sync.client.trio_client import TrioClient
from l2sync.gate.api.event_feed import EventFeed, Position
from l2sync.gate.api.event_stream import EventStream, TellFunction
from l2sync.gate.api.operation import operation
from l2sync.gate.http.roles import Role
from l2sync.schema.events import EventKind, EventsTold, SubscribeQuery
from l2sync.schema.shown import ShownEvent, shown_event

from .places import TreeName

_OTHERS = tuple(kind for kind in get_args(EventKind) if kind != "batch")


class ToHear(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """``after``: the id of the last event that the client knows. Browsers send it as Last-Event-ID."""

    after: Annotated[str, msgspec.Meta(pattern=r"^([0-9]{1,18}(-[0-9]{1,18})?)?$")] = ""


class JournalAsked(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Which events to tell: of one kind, of one tree, since a time, or after the ``last`` one of an earlier answer.

    ``batches``: whether to tell of changed paths, which most events do.
    """

    kind: EventKind | None = None
    batches: bool = True
    tree: TreeName | None = None
    since: Annotated[float, msgspec.Meta(ge=0, le=1e10, description="A time in seconds since 1970.")] = 0
    after: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)] = 0


class Journal(msgspec.Struct, frozen=True):
    """Events, oldest first, at most 1,000. ``last`` is for the next question. ``missed``: earlier ones are gone."""

    events: tuple[ShownEvent, ...]
    last: int
    missed: bool


class Events:
    """The operations. ``feed`` must run."""

    def __init__(self, feed: EventFeed, agent: TrioClient) -> None:
        self._feed, self._agent = feed, agent

    @operation("GET", "/journal", Role.READ, large=True)
    async def journal(self, given: JournalAsked) -> Journal:
        """Tell what has happened on this gate's host."""
        kinds = () if given.batches else _OTHERS
        if given.kind is not None:
            kinds = (given.kind,)
        told = await self._agent.ask(SubscribeQuery(given.after, given.since, kinds, given.tree or ""), EventsTold)
        return Journal(tuple(map(shown_event, told.events)), told.last, told.missed)

    @operation("GET", "/events", Role.READ)
    async def events(self, given: ToHear) -> EventStream:
        """Tell the status now and whenever it changes, and from now on each change of the trees and what else happens.

        Events: status, as GET /status; change, as in GET /log; missed, if GET /log tells more changes after a number;
        event, as in GET /journal; missed_events, if that tells more events after a number; unreachable, with a code and
        a text, if no agent answers.
        """

        async def work(tell: TellFunction) -> None:
            at = Position.of(given.after)
            with self._feed.listening(at):
                while True:
                    at, events = await self._feed.next(at)
                    await tell(b"".join(events))

        return EventStream(work)
