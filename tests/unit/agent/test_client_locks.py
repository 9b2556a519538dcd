"""Locks that clients ask for, and what becomes of them when a client goes."""

from __future__ import annotations

import os
from base64 import b64encode
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from l2sync.agent.control.lost_locks import GRACE_S, LostLocks
from l2sync.cli.base.connection import named
from l2sync.client.blocking import Client
from l2sync.client.errors import RequestFailed
from l2sync.node import api
from l2sync.schema.requests import (
    LockQuery,
    Named,
    UnlockQuery,
    encode_line,
)

from .control_bench import ControlBench, agent, grant
from .fakes import until


async def test_a_lock_is_asked_for_by_path_in_the_tree_and_given_back(tmp_path: Path):
    async with agent(tmp_path) as d:
        d.node.answer = grant

        def work() -> None:
            with Client(d.path) as client:
                client.request(LockQuery((Named(bytes(d.root / "a/b")), Named(bytes(d.root)))))
                client.request(UnlockQuery())

        await trio.to_thread.run_sync(work)
        (lock,) = d.of(api.LockRequest)
        (unlock,) = d.of(api.UnlockRequest)
        assert lock.paths == (b"a/b", b"") and unlock.lock == lock.request
        assert d.watch.caught_up == 2 and d.of(api.CancelRequest) == []


async def test_a_path_by_way_of_a_symbolic_link_is_found(tmp_path: Path):
    async with agent(tmp_path) as d:
        d.node.answer = grant
        (tmp_path / "way").symlink_to(d.root)
        await d.ask(LockQuery((named(bytes(tmp_path / "way" / "x")),)))
        assert d.of(api.LockRequest)[0].paths == (b"x",)


async def test_a_path_outside_of_all_trees_is_refused(tmp_path: Path):
    async with agent(tmp_path) as d:
        for path in (b"/etc", os.fsencode(d.root) + b"2/x", os.fsencode(d.root) + b"/../x", b"relative"):
            with pytest.raises(RequestFailed) as caught:
                await d.ask(LockQuery((Named(path),)))
            assert caught.value.code == "outside"
        assert d.of(api.LockRequest) == []


@pytest.mark.parametrize("granted", [True, False])
async def test_a_client_that_hangs_up_gives_up_its_lock(tmp_path: Path, granted: bool):
    async with agent(tmp_path) as d:
        if granted:
            d.node.answer = grant
        stream = await trio.open_unix_socket(d.path)
        await stream.send_all(b'{"request":"lock","paths":[{"path":"' + b64encode(os.fsencode(d.root)) + b'"}]}\n')
        await until(lambda: d.of(api.LockRequest))
        if granted:
            assert b'"ok":true' in await stream.receive_some()
        await stream.aclose()
        await until(lambda: d.of(api.CancelRequest))
        assert d.of(api.CancelRequest)[0].request == d.of(api.LockRequest)[0].request


async def test_a_lock_not_had_in_time_is_given_up(tmp_path: Path):
    async with agent(tmp_path) as d:
        with pytest.raises(RequestFailed) as caught:
            await d.ask(LockQuery((Named(bytes(d.root)),), 0.01))
        assert caught.value.code == "timeout" and len(d.of(api.CancelRequest)) == 1


async def request_lock(bench: ControlBench) -> trio.SocketStream:
    stream = await trio.open_unix_socket(bench.path)
    await stream.send_all(encode_line(LockQuery((named(bench.root),))))
    return stream


async def hold_lock(bench: ControlBench) -> trio.SocketStream:
    bench.node.answer = grant
    stream = await request_lock(bench)
    assert b'"ok":true' in await stream.receive_some()
    return stream


def next_session_waits(tmp_path: Path) -> bool:
    return LostLocks(tmp_path / "agent-state", ["t"]).in_grace("t")


async def test_a_restart_has_a_grace_until_the_last_holder_has_hung_up(tmp_path: Path):
    async with agent(tmp_path) as d:
        holders = [await hold_lock(d), await hold_lock(d)]
        for count, holder in enumerate(holders, 1):
            assert next_session_waits(tmp_path)
            await holder.aclose()
            await until(lambda count=count: len(d.of(api.CancelRequest)) == count)
        assert not next_session_waits(tmp_path)


@pytest.mark.parametrize("orderly", [True, False])
async def test_an_agent_that_ends_releases_no_lock(tmp_path: Path, orderly: bool):
    """Peers would grant a released lock at once, while the command under it still runs."""
    async with agent(tmp_path) as d:
        holder = await hold_lock(d)
        if orderly:
            d.server.shut("ending")
            assert await holder.receive_some() == b""
    await holder.aclose()
    assert d.of(api.CancelRequest) == d.of(api.UnlockRequest) == [] and next_session_waits(tmp_path)


async def test_a_lock_that_is_granted_as_the_session_ends_is_requested_again(tmp_path: Path):
    async with agent(tmp_path) as d:
        ask = d.driver.ask

        async def end_session_before_the_asker_resumes(make: Callable[[int], api.Request]) -> object:
            reply = await ask(make)
            if len(d.of(api.LockRequest)) == 1:
                d.server.shut("beginning anew")
                d.server.open(d.control_service)
            return reply

        d.driver.ask = end_session_before_the_asker_resumes
        async with await hold_lock(d):
            assert len(d.of(api.LockRequest)) == 2


async def test_a_mark_lasts_through_restarts_until_a_whole_grace_has_passed(tmp_path: Path, autojump_clock: object):
    trees = ["lost", "locked again", "free"]
    first = LostLocks(tmp_path, trees)
    first.granted("lost")
    first.granted("locked again")
    with trio.move_on_after(GRACE_S - 1):
        await LostLocks(tmp_path, trees).expire()

    third, began = LostLocks(tmp_path, trees), trio.current_time()
    await third.wait_for_grace(["free"])
    assert trio.current_time() == began
    await third.wait_for_grace(["free", "locked again"])
    assert trio.current_time() == began + GRACE_S
    third.granted("locked again")
    await third.expire()
    assert list(filter(LostLocks(tmp_path, trees).in_grace, trees)) == ["locked again"]
