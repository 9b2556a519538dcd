"""Who listens is told each change, and costs little whatever he does."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from l2sync.agent.control.change_log import ChangeLog
from l2sync.agent.control.event_journal import EventJournal
from l2sync.agent.control.event_source import EventSource
from l2sync.agent.control.status_events import Look
from l2sync.agent.host.coalesced_timers import CoalescedTimers
from l2sync.gate.api import event_feed, status_source
from l2sync.modtree import Entry, Kind, TreePath
from l2sync.schema.events import Event
from l2sync.schema.status import PeerInfo, Status
from tests.unit.agent.fakes import until

from .bench import ApiBench, gate


class Listener:
    """Reads events as a browser does."""

    def __init__(self, lines: AsyncIterator[str]) -> None:
        self._lines = lines
        self.id = ""

    async def next(self) -> tuple[str, Any]:
        """The next event that has data, and its data."""
        kind = ""
        async for line in self._lines:
            name, _, value = line.partition(": ")
            if name == "id":
                self.id = value
            elif name == "event":
                kind = value
            elif name == "data":
                return kind, json.loads(value)
        raise EOFError


@asynccontextmanager
async def listening(bench: ApiBench, **headers: str) -> AsyncIterator[Listener]:
    async with bench.client.stream("GET", "/l2sync/v1/events", headers=headers) as answer:
        assert answer.headers["content-type"].startswith("text/event-stream")
        yield Listener(answer.aiter_lines())


async def forgotten(bench: ApiBench) -> None:
    """Wait until the feed has no listener, and has stopped asking the agent."""
    await until(lambda: not bench.api.feed.listeners and not bench.api.feed._version)  # noqa: SLF001


async def test_a_listener_gets_the_status_now_and_whenever_it_changes(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench, listening(bench) as listener:
        kind, status = await listener.next()
        assert (kind, status["node"]["name"], status["peers"]) == ("status", "me", [])
        bench.node.peers = (PeerInfo(1, "web2", "online"),)
        assert (await listener.next())[1]["peers"][0]["name"] == "web2"


async def test_a_listener_that_goes_away_is_forgotten(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        async with listening(bench) as listener:
            await listener.next()
        await until(lambda: not bench.api.feed.listeners)


async def test_a_listener_is_told_that_the_agent_has_gone_and_that_it_is_back(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench, listening(bench) as listener:
        await listener.next()
        bench.agent.server.shut("waiting for eth0", soon=False)
        assert await listener.next() == ("unreachable", {"code": "waiting", "text": "waiting for eth0"})
        bench.agent.server.open(bench.agent.control_service)
        assert (await listener.next())[0] == "status"


async def test_who_has_connected_while_no_agent_answered_misses_no_change(tmp_path: Path) -> None:
    """Given a listener that loses its connection, too, before the agent is back."""
    log = ChangeLog(tmp_path)
    async with gate(tmp_path) as bench:
        bench.agent.control_service.change_log = log
        bench.agent.server.shut("waiting for eth0", soon=False)
        async with listening(bench) as listener:
            assert (await listener.next())[0] == "unreachable"
            bench.agent.server.open(bench.agent.control_service)
            assert (await listener.next())[0] == "status"
        await forgotten(bench)
        log.note("t", [(Entry(path=TreePath(b"x"), kind=Kind.FILE, author="web2"), None)], here=False)
        async with listening(bench, **{"Last-Event-ID": listener.id}) as again:
            assert {(await again.next())[0], (await again.next())[0]} == {"status", "change"}


async def hang(*_: object) -> None:
    await trio.sleep_forever()


async def test_a_listener_is_told_when_the_agent_hangs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with gate(tmp_path) as bench, listening(bench) as listener:
        await listener.next()
        with monkeypatch.context() as hanging, trio.fail_after(60):
            hanging.setattr(status_source, "PATIENCE_S", 0.2)
            hanging.setattr(event_feed, "PATIENCE_S", 0.2)
            hanging.setattr("l2sync.agent.control.server._Conversation._answer", hang)
            kind, error = await listener.next()
            assert (kind, error["code"]) == ("unreachable", "no_agent")
            assert "has not answered within" in error["text"]
            while (await bench.client.get("/healthz")).status_code != 503:  # noqa: ASYNC110  it caches the status
                await trio.sleep(0.1)
        while (kind := (await listener.next())[0]) == "unreachable":  # of requests that were sent before
            pass
        assert kind == "status"


async def test_a_listener_without_news_gets_the_status_again_with_what_is_no_news(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(event_feed, "KEEP_ALIVE_S", 0.2)
    async with gate(tmp_path) as bench:
        bench.node.peers = (PeerInfo(1, "web2", "online", rtt_ms=1.0),)
        async with listening(bench) as listener:
            assert (await listener.next())[1]["peers"][0]["rtt_ms"] == 1
            bench.node.peers = (PeerInfo(1, "web2", "online", rtt_ms=2.0),)
            with trio.fail_after(60):
                while (await listener.next())[1]["peers"][0]["rtt_ms"] != 2:
                    pass


async def test_a_listener_gets_each_change_once_also_if_it_connects_again(tmp_path: Path) -> None:
    """Given a path that isn't UTF-8, then its exact name is told too."""
    log = ChangeLog(tmp_path)

    def add(name: bytes) -> None:
        log.note("t", [(Entry(path=TreePath(name), kind=Kind.FILE, author="web2"), None)], here=False)

    async with gate(tmp_path) as bench:
        bench.agent.control_service.change_log = log
        add(b"before")
        async with listening(bench) as listener:
            await listener.next()
            add(b"\xff")
            kind, change = await listener.next()
            assert (kind, change["path"], change["path_base64"]) == ("change", "\\xff", "/w==")
        add(b"meanwhile")
        async with listening(bench, **{"Last-Event-ID": listener.id}) as again:
            assert (await again.next())[0] == "status"
            assert (await again.next())[1]["path"] == "meanwhile"


async def test_a_listener_gets_each_event_once_also_if_it_connects_again(tmp_path: Path) -> None:
    log, journal = ChangeLog(tmp_path), EventJournal(tmp_path)
    source = EventSource(journal, {}, lambda: Look(Status()), int, CoalescedTimers())

    async def happen(text: str) -> None:
        journal.note([Event(0, 1, "peer", text)], b"")
        await source.write()

    async with gate(tmp_path) as bench:
        bench.agent.control_service.change_log, bench.agent.control_service.events = log, source
        await happen("before")
        async with listening(bench) as listener:
            await listener.next()
            await happen("web2 is online")
            kind, event = await listener.next()
            assert (kind, event["kind"], event["text"]) == ("event", "peer", "web2 is online")
            log.note("t", [(Entry(path=TreePath(b"x"), kind=Kind.FILE, author="web2"), None)], here=False)
            assert (await listener.next())[0] == "change"
        journaled = await bench.get("journal", kind="peer")
        assert [one["text"] for one in journaled["events"]] == ["before", "web2 is online"]
        assert (await bench.get("journal", after=journaled["last"]))["events"] == []
        # A change and an event while nobody listens
        await forgotten(bench)
        await happen("web2 is offline")
        log.note("t", [(Entry(path=TreePath(b"y"), kind=Kind.FILE, author="web2"), None)], here=False)
        async with listening(bench, **{"Last-Event-ID": listener.id}) as again:
            told = [await again.next() for _ in range(3)]
            assert [kind for kind, _ in told] == ["status", "change", "event"]
            assert (told[1][1]["path"], told[2][1]["text"]) == ("y", "web2 is offline")
        # Who knows an id of a gate that told changes only gets the events from now on
        async with listening(bench, **{"Last-Event-ID": listener.id.partition("-")[0]}) as old:
            assert [(await old.next())[0] for _ in range(2)] == ["status", "change"]
            await happen("web3 is online")
            assert (await old.next())[1]["text"] == "web3 is online"


async def test_a_listener_is_told_that_events_are_left_out(tmp_path: Path) -> None:
    journal = EventJournal(tmp_path)
    source = EventSource(journal, {}, lambda: Look(Status()), int, CoalescedTimers())
    async with gate(tmp_path) as bench:
        bench.agent.control_service.events = source
        journal.note([Event(0, 1, "peer", "web2 is online")], b"")
        await source.write()
        async with listening(bench, **{"Last-Event-ID": f"{10**17}-{journal.last + 7}"}) as listener:
            kinds = [(await listener.next())[0] for _ in range(4)]
            assert sorted(kinds) == ["event", "missed", "missed_events", "status"]


async def test_the_log_is_folded_on_request(tmp_path: Path) -> None:
    log = ChangeLog(tmp_path)
    log.note("t", [(Entry(path=TreePath(b"x"), kind=Kind.FILE, author="web2"), None)] * 3, here=False)
    async with gate(tmp_path) as bench:
        bench.agent.control_service.change_log = log
        assert [one["count"] for one in (await bench.get("log", fold=True))["changes"]] == [3]
        assert ["count" in one for one in (await bench.get("log"))["changes"]] == [False] * 3
