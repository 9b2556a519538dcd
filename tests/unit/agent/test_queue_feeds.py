"""Events are put into message queues, each at least once and in order, whatever fails meanwhile."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import pytest
import trio
from structlog.testing import capture_logs

from l2sync.agent.config.file import FeedSection
from l2sync.agent.control import queue_feeds
from l2sync.agent.control.event_journal import EventJournal
from l2sync.agent.control.event_source import EventSource
from l2sync.agent.control.queue_feeds import QueueFeeds, encode_message
from l2sync.agent.control.status_events import Look
from l2sync.agent.host.coalesced_timers import CoalescedTimers
from l2sync.agent.quorum.member import QuorumError
from l2sync.modtree import MAX_PATH
from l2sync.replicated.message_queues import MessageQueues
from l2sync.replicated.queue_commands import SendMessage
from l2sync.schema.events import Event
from l2sync.schema.status import Status

from .fakes import until

READY = FeedSection("ready", tree="www")


class Queues:
    """What was sent. ``refuses``: the reason why nothing can be sent now."""

    def __init__(self) -> None:
        self.sent: list[SendMessage] = []
        self.refuses = ""
        self.refusals = 0

    async def change(self, change: SendMessage, timeout_s: float) -> None:
        await trio.lowlevel.checkpoint()
        if self.refuses:
            self.refusals += 1
            raise QuorumError(self.refuses)
        self.sent.append(change)

    def texts(self) -> list[str]:
        return [msgspec.json.decode(one.payload)["text"] for one in self.sent]


class Host:
    """An agent that is started again and again."""

    def __init__(self, place: Path) -> None:
        self.place, self.queues = place, Queues()
        self.source = self._begin()

    def _begin(self) -> EventSource:
        return EventSource(EventJournal(self.place), {}, lambda: Look(Status()), int, CoalescedTimers())

    @asynccontextmanager
    async def running(self, *feeds: FeedSection) -> AsyncIterator[None]:
        self.source.enrol(feeds, ())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(QueueFeeds(feeds, "web1", self.source, self.queues).run)
            await trio.sleep(0.05)
            await until(lambda: all(self.position(feed) is not None for feed in feeds))
            yield
            if self.queues.refuses:
                await until(lambda: self.queues.refusals > 2)
            else:
                await until(lambda: all(self.position(feed) == self.source.journal.last for feed in feeds))
            nursery.cancel_scope.cancel()
        self.source.journal.end()
        self.source = self._begin()

    def position(self, feed: FeedSection) -> int | None:
        return self.source.journal.position(f"{feed.queue}\n{feed.tree}")

    async def happen(self, text: str, kind: str = "in_sync", tree: str = "www") -> None:
        await trio.sleep(0.05)
        self.source.journal.note([Event(0, 1, kind, text, tree)], b"")
        await self.source.write()


async def test_a_queue_gets_the_events_that_it_is_for(tmp_path: Path) -> None:
    host = Host(tmp_path)
    await host.happen("before")
    host.source.journal.note([Event(0, 1, "in_sync", "just before, and not written yet", "www")], b"")
    async with host.running(READY):
        await host.happen("one")
        await host.happen("of another kind", kind="out_of_sync")
        await host.happen("of another tree", tree="conf")
        await host.happen("two")
    assert host.queues.texts() == ["one", "two"]
    told = msgspec.json.decode(host.queues.sent[0].payload)
    assert (told["node"], told["kind"], told["tree"]) == ("web1", "in_sync", "www")
    assert host.queues.sent[0].queue == "ready"


async def test_a_new_feed_gets_what_has_happened_since_the_reload(tmp_path: Path) -> None:
    host = Host(tmp_path)
    host.source.enrol([READY], ())
    await host.happen("before the feed runs")
    async with host.running(READY):
        pass
    assert host.queues.texts() == ["before the feed runs"]


async def test_events_wait_for_the_quorum_and_the_agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queue_feeds, "AGAIN_S", 0.01)
    host = Host(tmp_path)
    async with host.running(READY):
        await host.happen("one")
    host.queues.refuses = "the queue is full"
    with capture_logs() as logs:
        async with host.running(READY):
            await host.happen("two")
    assert [one["reason"] for one in logs if one["event"] == "feed_waits"] == ["the queue is full"]
    await host.happen("three")
    host.queues.refuses = ""
    async with host.running(READY):
        await host.happen("four")
    assert host.queues.texts() == ["one", "two", "three", "four"]


async def test_an_error_in_a_feed_does_not_end_the_agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    failures = list[object]()

    def fail(*args: object, **more: object) -> bytes:
        failures.append(args)
        raise KeyError("a fault of ours")

    monkeypatch.setattr(queue_feeds, "AGAIN_S", 0.01)
    host, encode = Host(tmp_path), queue_feeds.encode_message
    with capture_logs() as logs:
        async with host.running(READY):
            monkeypatch.setattr(queue_feeds, "encode_message", fail)
            await host.happen("one")
            await until(lambda: len(failures) > 2)
            monkeypatch.setattr(queue_feeds, "encode_message", encode)
    assert host.queues.texts() == ["one"]
    assert [type(one["exc_info"]) for one in logs if one["event"] == "feed_waits"] == [KeyError]


async def test_the_next_event_tells_that_earlier_ones_are_gone(tmp_path: Path) -> None:
    host = Host(tmp_path)
    await host.happen("of another tree", tree="conf")
    host.source.journal.note_position("ready\nwww", 1)
    for text in ("one", "two"):
        async with host.running(READY):
            await host.happen(text)
    assert [msgspec.json.decode(one.payload).get("missed", False) for one in host.queues.sent] == [True, False]


def test_no_name_of_a_file_is_too_long_for_a_message() -> None:
    """A feed whose event is refused would wait for ever. Whoever may write to a tree can name files."""
    path = "\x01" * MAX_PATH
    for event in (
        Event(1, 1, "batch", f"www: {path} has changed", "www", paths=(path.encode(),)),
        Event(1, 1, "conflict", f"www: {path} is a new conflict copy", "www", path),
    ):
        payload = encode_message("web1", event)
        told = msgspec.json.decode(payload)
        assert len(payload) <= MessageQueues.MAX_PAYLOAD and told["text"].startswith("www: \x01")
        assert told["kind"] == event.kind and told.get("all_paths", False) == (event.kind == "batch")


async def test_a_feed_that_was_removed_for_a_while_begins_anew(tmp_path: Path) -> None:
    host = Host(tmp_path)
    async with host.running(READY):
        await host.happen("one")
    async with host.running():
        await host.happen("meanwhile")
        await trio.sleep(0.1)
    async with host.running(READY):
        await host.happen("two")
    assert host.queues.texts() == ["one", "two"]


def test_a_batch_that_is_too_long_for_a_message_goes_without_its_paths() -> None:
    batch = Event(1, 1, "batch", "www: 1,000 files have changed", "www", paths=(b"x" * 200,) * 1000, goes_on=True)
    payload = encode_message("web1", batch, missed=True)
    told = msgspec.json.decode(payload)
    assert len(payload) < MessageQueues.MAX_PAYLOAD and told["all_paths"] and told["missed"] and "paths" not in told
