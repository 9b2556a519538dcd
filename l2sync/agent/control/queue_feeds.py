"""Puts events of this host into message queues, so that programs of other hosts can wait for them."""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Sequence
from functools import partial

import msgspec
import structlog
import trio
from msgspec.structs import replace

from l2sync.agent.config.file import FeedSection
from l2sync.agent.quorum.member import QuorumError
from l2sync.agent.quorum.queue_client import QueueClient
from l2sync.replicated.message_queues import MessageQueues
from l2sync.replicated.queue_commands import SendMessage
from l2sync.schema.events import Event, SubscribeQuery
from l2sync.schema.shown import shown_event

from .event_source import EventSource, feed_reader
from .path_names import Refusal

AGAIN_S = 5.0
"""After a failure, a feed goes on so much later (s)."""
_WAIT_S = 3600.0
_TIMEOUT_S = 5.0
_IDS = 2**31
_USUAL = (QuorumError, Refusal, OSError, sqlite3.Error)
_MOST_TEXT = 1000
"""The characters that are left of a text that is too long."""


class QueueFeeds:
    """The feeds of this host. Each event is sent at least once, in order, whatever is killed.

    The journal of events notes how far each feed has come. A new feed begins when it is enrolled there, also if there
    was such a feed before.
    """

    def __init__(self, feeds: Sequence[FeedSection], node: str, events: EventSource, queues: QueueClient) -> None:
        self._feeds, self._node = feeds, node
        self._events, self._queues = events, queues

    async def run(self) -> None:
        """Feed until cancelled."""
        async with trio.open_nursery() as nursery:
            for feed in self._feeds:
                nursery.start_soon(self._run, feed)

    async def _run(self, feed: FeedSection) -> None:
        told = ""
        while True:
            try:
                await self._feed(feed)
                told = ""
            except Exception as error:  # also a fault of ours, which must not end the agent (decision 52)
                reason = str(error) or type(error).__name__
                if reason != told:
                    told = reason
                    fault = None if isinstance(error, _USUAL) else error
                    structlog.get_logger().warning("feed_waits", queue=feed.queue, reason=told, exc_info=fault)
                await trio.sleep(AGAIN_S)

    async def _feed(self, feed: FeedSection) -> None:
        """Send the next events. Raises QuorumError, Refusal, OSError and sqlite3.Error."""
        journal, reader = self._events.journal, feed_reader(feed)
        after = await self._events.position(reader)
        if after is None:  # the journal was damaged, and is a new one
            # Noted before the first event, so that none is lost if the agent is killed meanwhile.
            after = await self._events.now()
            await trio.to_thread.run_sync(partial(journal.note_position, reader, after))
        told = await self._events.answer(SubscribeQuery(after, 0, feed.on, feed.tree, _WAIT_S))
        missed = told.missed
        while missed and not told.events:
            # The next event tells of it, so the position stays as it is until then.
            told = await self._events.answer(SubscribeQuery(told.last, 0, feed.on, feed.tree, _WAIT_S))
        for place, event in enumerate(told.events):
            payload = encode_message(self._node, event, missed=missed and place == 0)
            message = SendMessage(feed.queue, payload, 0, event.number % _IDS, int(time.time()))
            await self._queues.change(message, _TIMEOUT_S)
            await trio.to_thread.run_sync(partial(journal.note_position, reader, event.number))
        if told.last != after:
            await trio.to_thread.run_sync(partial(journal.note_position, reader, told.last))


def encode_message(node: str, event: Event, missed: bool = False) -> bytes:
    """An event of a node as JSON, as `l2sync events --json` has it. ``missed``: earlier ones were lost.

    If it is too long for a message, it goes without its paths, and ``all_paths`` is true. A single path can be too
    long, too: then it also goes without its subject, and with the beginning of its text.
    """
    about = {"node": node, **({"missed": True} if missed else {})}
    unnamed = replace(event, paths=(), all_paths=event.all_paths or bool(event.paths))
    payload = b""
    for one in (event, unnamed, replace(unnamed, subject="", text=event.text[:_MOST_TEXT])):
        payload = msgspec.json.encode(about | msgspec.to_builtins(shown_event(one)))
        if len(payload) <= MessageQueues.MAX_PAYLOAD:
            break
    return payload
