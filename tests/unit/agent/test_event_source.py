"""What clients are told of events: all at once, and later ones as they happen."""

from __future__ import annotations

import sqlite3
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from l2sync.agent.control import event_source
from l2sync.agent.control.event_journal import EventJournal
from l2sync.agent.control.event_source import EventSource
from l2sync.agent.control.status_events import Look
from l2sync.agent.host.coalesced_timers import CoalescedTimers
from l2sync.client.errors import RequestFailed
from l2sync.schema.events import Event, EventsTold, SubscribeQuery
from l2sync.schema.status import Status, TreeInfo

from .control_bench import ControlBench, agent


class Bench:
    """An agent with a journal. ``state`` is that of its tree."""

    def __init__(self, made: ControlBench, place: Path) -> None:
        self.agent, self.state = made, "in sync"
        self.journal = EventJournal(place)
        self.source = made.control_service.events = EventSource(
            self.journal, {}, self.look, lambda: self.state, CoalescedTimers()
        )
        self.subscribed = trio.Event()
        """Set when the agent knows where the events for a client begin."""
        start = self.source.start

        async def started(query: SubscribeQuery) -> int:
            after = await start(query)
            self.subscribed.set()
            return after

        self.source.start = started

    def look(self) -> Look:
        return Look(Status(trees=(TreeInfo("t", state=self.state),)), {"t"} if self.state == "in sync" else ())

    async def happen(self, *texts: str) -> None:
        self.journal.note([Event(0, 1, "peer", text) for text in texts], b"")
        await self.source.write()

    async def ask(self, after: int | None = None, **more: Any) -> list[str]:
        told = await self.agent.ask(SubscribeQuery(after, **more), EventsTold)
        return [event.text for event in told.events]


@pytest.fixture
async def bench(tmp_path: Path) -> AsyncIterator[Bench]:
    async with agent(tmp_path) as made:
        yield Bench(made, tmp_path)


async def test_who_waits_is_told_at_once_and_only_what_was_asked(bench: Bench) -> None:
    await bench.happen("before")
    told = list[list[str]]()

    async def wait(**more: Any) -> None:
        told.append(await bench.ask(wait_s=600, **more))

    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait)
            await bench.subscribed.wait()
            await wait_all_tasks_blocked()
            await bench.happen("web2 is online", "web3 is online")
        assert told == [["web2 is online", "web3 is online"]]
        assert await bench.ask(wait_s=0.1) == await bench.ask(0, kinds=("held",), wait_s=0.1) == []


async def test_who_asks_for_what_comes_is_not_told_what_has_been(bench: Bench) -> None:
    await bench.happen("before")
    # Given a change that has happened, but is not written yet
    bench.journal.note([Event(0, 1, "peer", "just before")], b"")
    # When a client asks from which number on events are new
    last = (await bench.agent.ask(SubscribeQuery(), EventsTold)).last
    # Then it is told of later ones only
    await bench.happen("later")
    assert await bench.ask(last) == ["later"]


async def test_who_waits_from_now_on_misses_nothing_when_the_session_ends(bench: Bench) -> None:
    await bench.happen("before")
    told, server = list[str](), bench.agent.server
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:

            async def wait() -> None:
                told.extend(await bench.ask(wait_s=600))

            nursery.start_soon(wait)
            await bench.subscribed.wait()
            await wait_all_tasks_blocked()
            server.shut("beginning anew")
            await bench.happen("between two sessions")
            server.open(bench.agent.control_service)
    assert told == ["between two sessions"]


async def test_a_journal_that_cannot_be_read_is_named(bench: Bench, tmp_path: Path) -> None:
    (tmp_path / "events.db").mkdir()
    with pytest.raises(RequestFailed, match=r"journal of events cannot be read: .*directory"):
        await bench.ask()
    # and works as soon as it can
    (tmp_path / "events.db").rmdir()
    await bench.happen("web2 is online")
    assert await bench.ask(0) == ["web2 is online"]


async def test_a_hook_begins_where_the_agent_has_found_it(bench: Bench) -> None:
    bench.journal.note([Event(0, 1, "peer", "before, and not written yet")], b"")
    bench.source.enrol((), ["old"])
    bench.journal.note([Event(0, 1, "peer", "one")], b"")
    bench.source.enrol((), ["old", "new"])
    await bench.happen("two")
    assert await bench.ask(hook="old") == ["one", "two"]
    assert await bench.ask(hook="new") == ["two"]
    assert await bench.ask(hook="unknown") == []
    bench.source.enrol((), ["new"])
    bench.source.enrol((), ["old", "new"])
    await bench.happen("three")
    assert await bench.ask(hook="old") == ["three"], "it was gone, and begins anew"


async def test_a_reader_that_asks_for_its_position_hurries_no_write(bench: Bench) -> None:
    bench.source.enrol((), ["hook"])
    await bench.happen("one")
    bench.journal.note([Event(0, 1, "peer", "two")], b"")
    assert await bench.ask(hook="hook") == ["one"]


async def test_a_tree_whose_index_fails_holds_up_no_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Given a status that changes as well."""
    monkeypatch.setattr(event_source, "WRITE_S", 0.01)
    monkeypatch.setattr(event_source, "GLANCE_S", 0.01)
    monkeypatch.setattr(event_source, "AGAIN_S", 0.05)
    followed, failing = list[str](), {"bad"}

    class Tree:
        def __init__(self, name: str) -> None:
            self.name = name
            self.worker, self.store = self, SimpleNamespace(index=SimpleNamespace(outbox=None))

        async def run(self, job: Any) -> None:
            if self.name in failing:
                raise sqlite3.OperationalError("disk I/O error")
            followed.append(self.name)

    trees: Any = {name: Tree(name) for name in ("bad", "good")}
    timers = CoalescedTimers()
    look = Look(Status(trees=(TreeInfo("t", state="syncing"),)))
    source = EventSource(EventJournal(tmp_path), trees, lambda: look, int, timers)
    await source.begin()
    assert followed == ["good"]
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(source.run)
            told = SubscribeQuery(0, wait_s=9)
            while not (found := await source.answer(told)).events:
                timers.awake()
            assert found.events[0].kind == "out_of_sync"
            failing.clear()
            while followed != ["good", "bad"]:
                timers.awake()
                await trio.sleep(0.01)
            nursery.cancel_scope.cancel()
