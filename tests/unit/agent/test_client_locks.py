"""Locks that clients ask for, and what becomes of them when a client goes."""

from __future__ import annotations

import os
from base64 import b64encode
from pathlib import Path

import pytest
import trio

from l2sync.cli.base.connection import named
from l2sync.client.blocking import Client
from l2sync.client.errors import RequestFailed
from l2sync.node import api
from l2sync.schema.requests import (
    LockQuery,
    Named,
    UnlockQuery,
)

from .control_bench import agent, grant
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
        assert d.watch.caught_up == 1 and d.of(api.CancelRequest) == []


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
