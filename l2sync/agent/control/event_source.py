"""Feeds the journal of events, and answers those who subscribe to it."""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import TypeVar

import msgspec
import structlog
import trio

from l2sync.agent.config.file import FeedSection
from l2sync.agent.host.coalesced_timers import CoalescedTimers
from l2sync.agent.host.state_file import warn_unreadable
from l2sync.agent.runtime.tree_executor import TreeExecutor
from l2sync.schema.events import EventsTold, SubscribeQuery

from .event_journal import FILE_NAME, EventJournal
from .path_names import Refusal
from .request_threads import RequestThreads
from .status_events import Key, Look, StatusEvents, Told

WRITE_S = 0.25
"""Events are written at most this often (s)."""
GLANCE_S = 1.0
"""How often it is checked whether a tree may have got out of sync (s)."""
LOOK_S = 5.0
"""If nothing has happened, the whole status is looked at this often (s). That costs ten times as much."""
AGAIN_S = 5.0
"""After a failure, the journal is tried again so much later (s)."""
_READERS = 2
_T = TypeVar("_T")

_KNOWN: msgspec.msgpack.Decoder[list[tuple[Key, str]]] = msgspec.msgpack.Decoder(list[tuple[Key, str]])


class EventSource:
    """Tells what happens. Its work is done while the agent is awake for something else."""

    def __init__(
        self,
        journal: EventJournal,
        tree_executors: Mapping[str, TreeExecutor],
        look: Callable[[], Look],
        glance: Callable[[], object],
        coalesced_timers: CoalescedTimers,
    ) -> None:
        self.journal = journal
        self._tree_executors = tree_executors
        self._look = look
        self._glance = glance
        """What it returns changes when a tree gets out of sync, or the quorum gets another master."""
        self._coalesced_timers = coalesced_timers
        self._news = trio.Event()
        self._readers = RequestThreads(_READERS)
        self._status_events: StatusEvents | None = None
        """None until the journal is open."""
        self._connected = set[str]()
        """The trees whose changes reach the journal."""
        self._faulty = False
        self._seen: object = None
        self._looked_at = float("-inf")

    async def run(self) -> None:
        """Write events until cancelled."""
        while self._status_events is None:
            await self._coalesced_timers.sleep(AGAIN_S)
            await self.begin()
        glanced_at = tried_at = float("-inf")
        while True:
            await self._coalesced_timers.sleep(WRITE_S if self.journal.failed is None else AGAIN_S)
            # While nothing can be written, no status is looked at: what has changed follows from a later one.
            if trio.current_time() - glanced_at >= GLANCE_S and self.journal.failed is None:
                glanced_at = trio.current_time()
                self._note_status(self._status_events, glanced_at)
            if self.journal.due:
                await self.write()
            if len(self._connected) < len(self._tree_executors) and trio.current_time() - tried_at >= AGAIN_S:
                tried_at = trio.current_time()
                await self._connect()

    def _note_status(self, status_events: StatusEvents, now: float) -> None:
        """Note the events that follow from the status. An error in that ends nothing (decision 52)."""
        before = status_events.told
        try:
            seen = self._glance()
            if seen == self._seen and now - self._looked_at < LOOK_S and not status_events.undecided:
                return
            self._seen, self._looked_at = seen, now
            events = status_events.look(self._look(), now, round(time.time() * 1000))
            if status_events.told != before:
                self.journal.note(events, msgspec.msgpack.encode(list(status_events.told.items())))
            self._faulty = False
        except Exception as error:
            if not self._faulty:
                structlog.get_logger().error("status_not_told", exc_info=error)
            self._faulty = True

    async def begin(self, outdated: bool = False) -> None:
        """Open the journal, and connect it to the trees' outboxes. If that fails, they keep everything until it works.

        ``outdated``: the state directory was restored from a backup.
        """
        try:
            if outdated:
                await trio.to_thread.run_sync(self.journal.renumber)
            known = await trio.to_thread.run_sync(self.journal.known)
        except Exception as error:  # the trees are kept in sync without a journal, too
            self.journal.fail(error)
            return
        self._status_events = StatusEvents(_unpacked(known))
        await self._connect()

    async def _connect(self) -> None:
        """Connect the outboxes that are not connected yet. A tree whose index fails holds up no other (decision 52)."""
        for name, executor in self._tree_executors.items():
            if name in self._connected:
                continue
            try:
                await executor.worker.run(partial(self.journal.follow, name, executor.store.index.outbox))
                self._connected.add(name)
            except Exception as error:
                structlog.get_logger().warning("events_of_tree_wait", tree=name, reason=str(error))

    async def write(self) -> None:
        """Write what waits to the journal, and tell those who wait for news."""
        last = self.journal.last
        await trio.to_thread.run_sync(self.journal.write)
        if self.journal.last != last:
            self._news.set()
            self._news = trio.Event()

    async def now(self) -> int:
        """The number after which only events come that have not happened yet. What waits is written first."""
        if self.journal.due or not self.journal.last:
            await self.write()
        return self.journal.last

    def enrol(self, feeds: Iterable[FeedSection], hooks: Iterable[str]) -> None:
        """Name the feeds and hooks of the configuration. New ones miss no event from now on, whenever they ask."""
        self.journal.enrol([*map(feed_reader, feeds), *map(_hook_reader, hooks)])

    async def position(self, reader: str) -> int | None:
        """The number after which the events for a reader begin; None: it is not enrolled. Raises Refusal.

        An enrolment that waits is written first. Other events are not, or each feed would defeat `WRITE_S`.
        """
        if self.journal.enrolling:
            await self.write()
            if self.journal.failed is not None:
                raise Refusal("failed", f"the journal of events cannot be written: {self.journal.failed}")
        return await self._ask(partial(self.journal.position, reader))

    async def start(self, query: SubscribeQuery) -> int:
        """The number after which the events begin that a client wants. It may write them first. Raises Refusal."""
        after = query.after
        if after is None and query.hook:
            after = await self.position(_hook_reader(query.hook))
        return await self.now() if after is None else after

    async def answer(self, query: SubscribeQuery) -> EventsTold:
        """Return the events that a client wants, or wait for them. Raises Refusal."""
        after = await self.start(query)
        end = trio.current_time() + query.wait_s
        while True:
            if not after or after != self.journal.last:
                told = await self._ask(partial(self.journal.read, after, query.since, query.kinds, query.tree))
                if told.events or told.missed:
                    return told
                after = told.last
            elif trio.current_time() >= end:
                return EventsTold(last=after)
            else:
                news = self._news
                with trio.move_on_at(end):
                    await news.wait()

    async def _ask(self, read: Callable[[], _T]) -> _T:
        try:
            return await self._readers.run(read)
        except (OSError, sqlite3.Error) as error:
            raise Refusal("failed", f"the journal of events cannot be read: {error}") from None


def feed_reader(feed: FeedSection) -> str:
    """The feed's name in the journal."""
    return f"{feed.queue}\n{feed.tree}"


def _hook_reader(name: str) -> str:
    """The hook's name in the journal. No feed has it, since no queue's name is empty."""
    return f"\n{name}"


def _unpacked(known: bytes | None) -> Told:
    """What was told before the restart. If another version has written it otherwise, all is told again."""
    try:
        return {} if known is None else dict(_KNOWN.decode(known))
    except msgspec.DecodeError as error:
        warn_unreadable(FILE_NAME, str(error), "events about the current status may be repeated")
        return {}
