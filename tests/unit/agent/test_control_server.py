"""The control socket: who may connect, and what is answered while an agent is starting."""

from __future__ import annotations

import json
import os
import socket
import stat
import threading
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.control import server
from l2sync.agent.control.server import ControlServer
from l2sync.agent.runtime.worker import Worker
from l2sync.cli.base.connection import named
from l2sync.client.blocking import Client
from l2sync.client.errors import NoAgent, RequestFailed
from l2sync.node import api
from l2sync.schema.gate import CarriedMessage, GateAnswerQuery
from l2sync.schema.named import Named
from l2sync.schema.queues import MessageInfo, ReceiveMessageQuery
from l2sync.schema.requests import (
    BanQuery,
    ConflictsQuery,
    DecideQuery,
    FlushQuery,
    LockQuery,
    ReloadQuery,
    Reply,
    StatusQuery,
    UnlockQuery,
    encode_line,
    success,
)
from l2sync.schema.status import Status

from .control_bench import ControlBench, agent, grant
from .fakes import until


async def test_the_socket_is_for_owner_and_group_only(tmp_path: Path):
    async with agent(tmp_path) as d:
        assert stat.S_IMODE(d.path.stat().st_mode) == 0o660


@pytest.mark.parametrize(
    "line",
    [
        *(b"", b"{}", b"nonsense", b'{"request":"status"', b'{"request":"x"}', b"\xff\xfe", b"[]"),
        *(b'{"request":"flush","timeout_s":-5}', b'{"request":"lock","paths":[],"wait_s":1e300}'),
        b'{"request":"why","where":{"path":"YQ=="},"timeout_s":1e300}',
        *(b'{"request":"flush","tree":"\xff"}', b'{"request":"queue_free","token":18446744073709551616}'),
        pytest.param(b'{"new":' + b"[" * 500_000 + b"]" * 500_000 + b',"request":"status"}', id="deep"),
    ],
)
async def test_nonsense_is_refused_and_the_connection_goes_on(tmp_path: Path, line: bytes):
    async with agent(tmp_path) as d:
        async with await trio.open_unix_socket(d.path) as stream:
            await stream.send_all(line + b'\n{"request":"status"}\n')
            got = b""
            while got.count(b"\n") < 2:
                got += await stream.receive_some()
        first, second = (json.loads(one) for one in got.splitlines())
        assert first["code"] == "bad_request" and second["ok"]


async def test_a_message_whose_receiver_has_gone_is_given_back(tmp_path: Path):
    """Given a receiver that disconnects when the message is on its way."""
    asked, gone, given_back = trio.Event(), trio.Event(), []

    class Queues:
        async def answer(self, query: object) -> Reply:
            asked.set()
            with trio.CancelScope(shield=True):
                await gone.wait()
            return success(MessageInfo(7))

        def not_taken(self, reply: Reply) -> None:
            given_back.append(msgspec.json.decode(reply.data)["token"])

    async with agent(tmp_path) as d:
        d.control_service.queues = Queues()
        async with await trio.open_unix_socket(d.path) as stream:
            await stream.send_all(encode_line(ReceiveMessageQuery("jobs", "web1")))
            await asked.wait()
        gone.set()
        await until(lambda: given_back == [7])


async def test_an_endless_line_ends_the_connection(tmp_path: Path):
    async with agent(tmp_path) as d, await trio.open_unix_socket(d.path) as stream:
        with pytest.raises(trio.BrokenResourceError):
            while True:
                await stream.send_all(b"x" * 65536)
        assert b"larger than 1 MiB" in await stream.receive_some()


async def test_long_lines_are_for_the_gate_and_wait_for_each_other(tmp_path: Path):
    """Given more connections that send long lines than may do so at a time, then all are answered."""
    long = encode_line(GateAnswerQuery(1, CarriedMessage(1, "web1", 1, bytes(3 << 20))))

    async def send(d: ControlBench, size: int) -> None:
        async with await trio.open_unix_socket(d.path) as stream:
            await stream.send_all(long[:size])
            if size == len(long):
                assert b"can't be decoded" in await stream.receive_some(), "the zeros are no message"

    async with agent(tmp_path) as d:
        await send(d, 2 << 20)  # a client that goes away gives its turn back
        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                for _ in range(5):
                    nursery.start_soon(send, d, len(long))


async def test_a_long_line_behind_stalled_ones_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(server, "LONG_LINE_WAIT_S", 0.01)
    unfinished = encode_line(GateAnswerQuery(1, CarriedMessage(1, "web1", 1, bytes(3 << 20))))[:-1]
    async with agent(tmp_path) as d, AsyncExitStack() as opened:
        with trio.fail_after(60):
            for _ in range(3):
                stream = await opened.enter_async_context(await trio.open_unix_socket(d.path))
                with suppress(trio.BrokenResourceError):
                    await stream.send_all(unfinished)
            assert b"too many large requests" in await stream.receive_some()


async def test_requests_that_never_end_use_little_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Given clients that send requests without an end, then some are disconnected, and others are answered."""
    monkeypatch.setattr(server, "MOST_UNANSWERED", 4 << 20)
    async with agent(tmp_path) as d, AsyncExitStack() as opened:
        for _ in range(20):
            stream = await opened.enter_async_context(await trio.open_unix_socket(d.path))
            with suppress(trio.BrokenResourceError):
                await stream.send_all(bytes(900_000))
        await d.ask(StatusQuery())
        assert 0 < d.server.unanswered < 5 << 20
    assert d.server.unanswered == 0


async def test_answers_that_nobody_takes_use_little_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Given clients that ask for much and don't read it, then some are refused, and root is answered."""
    monkeypatch.setattr(server, "MOST_UNSENT", 4 << 20)
    monkeypatch.setattr(server, "is_root", lambda client: False)
    question = encode_line(DecideQuery(Named(b"t", b"", b"t")))
    async with agent(tmp_path) as d, AsyncExitStack() as opened:
        d.node.answer = lambda request: [api.Answer(request.request, True, "x" * 1_000_000)]
        for _ in range(20):
            stream = await opened.enter_async_context(await trio.open_unix_socket(d.path))
            await stream.send_all(question)
        assert b'"busy"' in await stream.receive_some()
        assert 0 < d.server.unsent < 5 << 20
        monkeypatch.setattr(server, "is_root", lambda client: True)
        assert await d.ask(StatusQuery())
        async with await trio.open_unix_socket(d.path) as roots:
            await roots.send_all(question)
            assert b"xxx" in await roots.receive_some()
    assert d.server.unsent == 0


async def test_clients_who_ask_all_the_time_leave_the_agent_time_for_its_work(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    """Given many clients that ask at the same moment, then other work has its turn between two requests."""
    monkeypatch.setattr(server, "is_root", lambda client: False)
    asked, most = 0, 0

    async with agent(tmp_path) as d, AsyncExitStack() as opened:
        status = d.control_service.status

        def count() -> Status:
            nonlocal asked
            asked += 1
            return status()

        monkeypatch.setattr(d.control_service, "status", count)
        streams = [await opened.enter_async_context(await trio.open_unix_socket(d.path)) for _ in range(50)]
        for stream in streams:
            os.write(stream.socket.fileno(), encode_line(StatusQuery()))  # all of them at once
        while asked < len(streams):
            before = asked
            await trio.lowlevel.checkpoint()
            most = max(most, asked - before)
    assert most <= 2


@pytest.mark.root
async def test_clients_are_limited_in_number_and_root_has_places_of_his_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(server, "MOST_CLIENTS", 1)
    monkeypatch.setattr(server, "KEPT_FOR_ROOT", 1)
    async with agent(tmp_path) as d, AsyncExitStack() as opened:
        streams = [await opened.enter_async_context(await trio.open_unix_socket(d.path)) for _ in range(3)]
        assert b'"overloaded"' in await streams[2].receive_some()
        assert await streams[2].receive_some() == b""
        await streams[1].send_all(b"{}\n")
        assert b"bad_request" in await streams[1].receive_some()


async def test_an_agent_that_is_not_ready_says_what_it_waits_for(tmp_path: Path):
    async with agent(tmp_path) as d:
        d.server.shut("waiting for eth0", soon=False)
        with pytest.raises(RequestFailed, match="waiting for eth0"):
            await d.ask(StatusQuery())


async def test_what_is_asked_while_the_indexes_are_read_is_answered_after_that(tmp_path: Path):
    async with agent(tmp_path) as d, trio.open_nursery() as nursery:
        d.node.answer = grant
        d.server.shut("reading the indexes")
        answered = trio.Event()

        async def ask() -> None:
            await d.ask(FlushQuery("t", 60))
            assert await d.ask(ConflictsQuery(), list) == []
            answered.set()

        nursery.start_soon(ask)
        with trio.move_on_after(0.1):
            await answered.wait()
        assert not answered.is_set() and not d.of(api.FlushRequest)
        d.server.open(d.control_service)
        await answered.wait()


async def test_without_an_interface_only_those_wait_who_said_for_how_long(tmp_path: Path):
    async with agent(tmp_path) as d:
        d.server.shut("waiting for eth0", soon=False)
        with pytest.raises(RequestFailed, match="waiting for eth0") as caught:
            await d.ask(ConflictsQuery())
        assert caught.value.code == "starting"
        with pytest.raises(RequestFailed, match="waiting for eth0") as caught:
            await d.ask(FlushQuery("t", 0.01))
        assert caught.value.code == "timeout"


async def test_an_agent_that_begins_anew_answers_what_was_asked_before(tmp_path: Path):
    async with agent(tmp_path) as d, trio.open_nursery() as nursery:
        refused = list[str]()

        async def restore() -> None:
            with pytest.raises(RequestFailed) as caught:
                await d.ask(DecideQuery(named("t")))
            refused.append(caught.value.code)

        nursery.start_soon(d.ask, LockQuery((named(d.root),), None))
        nursery.start_soon(restore)
        await until(lambda: d.of(api.LockRequest) and d.of(api.DecideRequest))
        d.server.shut("starting")
        await until(lambda: refused)
        assert refused == ["gone"], "nobody knows whether it was done"
        d.node.answer = grant
        d.server.open(d.control_service)
        await until(lambda: len(d.of(api.LockRequest)) == 2)


async def test_a_client_whose_lock_is_lost_as_the_agent_begins_anew_hears_so(tmp_path: Path):
    async with agent(tmp_path) as d:
        d.node.answer = grant
        with (
            await trio.to_thread.run_sync(Client, d.path) as holder,
            await trio.to_thread.run_sync(Client, d.path) as other,
        ):
            await trio.to_thread.run_sync(holder.request, LockQuery((named(d.root),), None))
            await trio.to_thread.run_sync(other.request, StatusQuery())
            d.server.shut("starting")
            d.server.open(d.control_service)
            await trio.lowlevel.wait_readable(holder.fileno())
            with pytest.raises(NoAgent):
                await trio.to_thread.run_sync(holder.request, UnlockQuery())
            await trio.to_thread.run_sync(other.request, StatusQuery())


async def test_a_reload_is_answered_when_it_is_in_force(tmp_path: Path):
    async with agent(tmp_path) as d, trio.open_nursery() as nursery:
        answered = trio.Event()

        def begin_anew() -> list[str]:
            d.server.shut("starting")
            return []

        async def reload() -> None:
            await d.ask(ReloadQuery())
            answered.set()

        d.server.reload = begin_anew
        nursery.start_soon(reload)
        await until(lambda: d.server.control_service is None)
        with trio.move_on_after(0.1):
            await answered.wait()
        assert not answered.is_set()
        d.server.open(d.control_service)
        await answered.wait()


async def test_a_reload_waits_for_looks_by_the_former_options(tmp_path: Path):
    async with agent(tmp_path) as d, trio.open_nursery() as nursery:
        worker, looked, answered = Worker("t"), threading.Event(), trio.Event()
        d.driver.tree_executors["t"] = SimpleNamespace(worker=worker)
        worker.post(looked.wait, lambda result: None)

        async def reload() -> None:
            await d.ask(ReloadQuery())
            answered.set()

        nursery.start_soon(reload)
        with trio.move_on_after(0.1):
            await answered.wait()
        assert not answered.is_set()
        looked.set()
        await answered.wait()
        await worker.close()


async def test_a_second_agent_does_not_take_the_socket_over(tmp_path: Path):
    async with agent(tmp_path) as d:
        with pytest.RaisesGroup(ConfigError, flatten_subgroups=True, allow_unwrapped=True):
            await ControlServer(d.path, None, list).serve()
        assert (await d.ask(StatusQuery(), dict))["in_sync"]


async def test_a_dead_socket_is_replaced_and_another_file_is_not(tmp_path: Path):
    (tmp_path / "run").mkdir()
    dead = socket.socket(socket.AF_UNIX)
    dead.bind(str(tmp_path / "run" / "control.sock"))
    dead.close()
    async with agent(tmp_path) as d:
        await wait_all_tasks_blocked()
        assert (await d.ask(StatusQuery(), dict))["in_sync"]
    (tmp_path / "file").write_text("mine")
    with pytest.raises(ConfigError):
        await ControlServer(tmp_path / "file", None, list).serve()
    assert (tmp_path / "file").read_text() == "mine"


def test_without_an_agent_the_client_says_so(tmp_path: Path):
    with pytest.raises(NoAgent, match="no agent answers"):
        Client(tmp_path / "none.sock")


async def test_who_waits_for_no_time_at_all_gets_an_answer(tmp_path: Path):
    async with agent(tmp_path) as d:
        d.server.shut("waiting for eth0", soon=False)
        with pytest.raises(RequestFailed, match="waiting for eth0"):
            await d.ask(FlushQuery(timeout_s=0))


async def test_a_refusal_can_name_a_path_that_is_not_utf8(tmp_path: Path):
    async with agent(tmp_path) as d:
        d.node.answer = lambda request: [api.Answer(request.request, False, "no \udcff")]
        with pytest.raises(RequestFailed, match=r"no \\xff"):
            await d.ask(BanQuery("web2"))
