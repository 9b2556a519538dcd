"""A flush looks at the disk, asks the cluster, and names what is missing."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from l2sync.client.blocking import Client
from l2sync.client.errors import RequestFailed
from l2sync.node import api
from l2sync.schema.requests import (
    FlushQuery,
    StatusQuery,
)
from l2sync.schema.status import PeerInfo, TreeInfo

from .control_bench import agent, grant
from .fakes import until


async def test_flush_looks_at_the_disk_first_and_then_asks_the_cluster(tmp_path: Path):
    async with agent(tmp_path) as d:
        d.node.answer = grant
        await d.ask(FlushQuery("t", 60))
        assert d.watch.caught_up and len(d.of(api.FlushRequest)) == 1


@pytest.mark.parametrize(
    ("entries", "state", "all_of_it"),
    [(10_000, "in sync", True), (10_001, "in sync", False)],
)
async def test_a_flush_looks_at_all_of_a_tree_where_that_is_a_matter_of_a_moment(
    tmp_path: Path, entries: int, state: str, all_of_it: bool
):
    async with agent(tmp_path) as d:
        d.node.answer = grant
        d.node.tree_infos = (TreeInfo("t", "/t", state, entries, 1, "", 0, None, 0),)
        store = SimpleNamespace(trust=SimpleNamespace(privileged=True), warnings=(), room=(5, 9))
        store.open_files = SimpleNamespace(writers=SimpleNamespace(warning=None))
        d.driver.tree_executors["t"] = SimpleNamespace(store=store)
        await d.ask(FlushQuery("t", 60))
        assert d.watch.looked_at_all is all_of_it


async def test_a_flush_names_who_was_away_or_waits_for_him(tmp_path: Path, mock_clock: MockClock):
    async with agent(tmp_path) as d:
        d.node.answer = grant
        d.node.peers = (PeerInfo(1, "web2", "online", None, 0.0), PeerInfo(2, "web3", "offline", None, 7300.0))

        def flush(everybody: bool) -> str:
            with Client(d.path) as client:
                return client.request(FlushQuery("t", 60, everybody)).text

        said = await trio.to_thread.run_sync(flush, False)
        assert said == "2 of 3 hosts have all changes; web3 away for 2 h"
        asked = trio.Event()

        async def start_clock() -> None:
            """The timeout must not end before the flush has the node's first answer."""
            await asked.wait()
            await wait_all_tasks_blocked()
            mock_clock.rate = 1

        d.node.answer = lambda request: asked.set() or grant(request)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(start_clock)
            with pytest.raises(RequestFailed, match="web3 away for 2 h") as caught:
                await d.ask(FlushQuery("t", 0.01, everybody=True))
        assert caught.value.code == "timeout"
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(trio.to_thread.run_sync, flush, True))
            await until(lambda: len(d.of(api.FlushRequest)) > 2)
            d.node.peers = (*d.node.peers[:1], PeerInfo(2, "web3", "online", None, 0.0))


async def test_a_flush_that_takes_too_long_names_who_lacks_what(tmp_path: Path):
    async with agent(tmp_path) as d:
        with pytest.raises(RequestFailed, match="web2 lacks 3 entries") as caught:
            await d.ask(FlushQuery("t", 0.01))
        assert caught.value.code == "timeout" and len(d.of(api.CancelRequest)) == 1


async def test_what_was_reported_and_not_looked_at_is_not_in_sync_and_no_flush_succeeds(tmp_path: Path):
    """Given a node that knows of nothing amiss: it has not heard yet of what a user has written."""
    async with agent(tmp_path) as d:
        d.node.answer = grant
        d.node.tree_infos = (TreeInfo("t", "/t", "in sync", 1, 1, "", 0, None, 0),)
        store = SimpleNamespace(trust=SimpleNamespace(privileged=True), warnings=(), room=(5, 9))
        store.open_files = SimpleNamespace(writers=SimpleNamespace(warning=None))
        d.driver.tree_executors["t"] = SimpleNamespace(store=store)
        found = await d.ask(StatusQuery(), dict)
        assert found["in_sync"] and (found["trees"][0]["disk_free"], found["trees"][0]["disk_size"]) == (5, 9)
        d.watch.owes = "1 change is still to be scanned, such as f: int too big to convert"
        found = await d.ask(StatusQuery(), dict)
        assert not found["in_sync"] and found["reasons"] == [f"t: {d.watch.owes}"]
        assert found["trees"][0]["state"] == "syncing"
        with pytest.raises(RequestFailed, match="such as f: int too big") as caught:
            await d.ask(FlushQuery("t", 0.01))
        assert caught.value.code == "timeout" and not d.of(api.FlushRequest)
