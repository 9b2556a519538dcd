"""Beyond each limit of the control socket, a client is told which one it has met."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import trio
from msgspec import inspect

from l2sync.agent.control import server
from l2sync.agent.host.local_socket import listen
from l2sync.client.blocking import Client
from l2sync.client.errors import NoAgent, RequestFailed, Unresponsive
from l2sync.client.trio_client import TrioClient
from l2sync.node import api
from l2sync.schema.gate import GateQuery
from l2sync.schema.overlay import OverlayQuery
from l2sync.schema.requests import MAX_LINE, BanQuery, FlushQuery, Query, encode_line, success

from .control_bench import agent, grant


async def assert_both_clients_fail(made: Any, query: Query, error: type[Exception], text: str) -> None:
    with pytest.raises(error, match=text):
        await made.ask(query)
    with pytest.raises(error, match=text):
        await TrioClient(made.path).request(query)


async def test_a_request_may_have_exactly_the_limit(tmp_path: Path) -> None:
    room = MAX_LINE + 1 - len(encode_line(BanQuery("")))
    async with agent(tmp_path) as made:
        made.node.answer = grant
        await made.ask(BanQuery("x" * room))
        too_large = BanQuery("x" * (room + 1))
        await assert_both_clients_fail(made, too_large, RequestFailed, "larger than 1 MiB")
        async with await trio.open_unix_socket(made.path) as stream:
            await stream.send_all(encode_line(too_large))
            assert b'"too_large"' in await stream.receive_some()
        assert len(made.of(api.BanRequest)) == 1


@pytest.mark.parametrize("size", [1, 900_000], ids=["sent whole", "cut off"])
async def test_one_client_too_many_is_told_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int) -> None:
    monkeypatch.setattr(server, "MOST_CLIENTS", 0)
    monkeypatch.setattr(server, "KEPT_FOR_ROOT", 0)
    async with agent(tmp_path) as made:
        await assert_both_clients_fail(made, BanQuery("x" * size), NoAgent, "has 0 clients already")


async def test_a_request_for_which_there_is_no_memory_is_told_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server, "MOST_UNANSWERED", 100_000)
    async with agent(tmp_path) as made:
        await assert_both_clients_fail(made, BanQuery("x" * 900_000), NoAgent, "too many large requests")


async def test_an_error_in_the_agent_is_a_reply(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(*_: object) -> None:
        raise OverflowError("too big")

    async with agent(tmp_path) as made:
        monkeypatch.setattr(made.control_service, "answer", fail)
        await assert_both_clients_fail(made, FlushQuery(), RequestFailed, "an error in the agent.*too big")


def test_the_backlog_has_room_for_a_burst_of_clients(tmp_path: Path) -> None:
    with listen(tmp_path / "s", None), ExitStack() as clients:
        for _ in range(100):
            client = clients.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK))
            client.connect(str(tmp_path / "s"))


@pytest.mark.parametrize(("backlog", "size"), [(0, 1), (8, 1), (8, 900_000)], ids=["connect", "receive", "send"])
def test_no_client_waits_for_ever_for_an_agent_that_is_stopped(tmp_path: Path, backlog: int, size: int) -> None:
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "s"))
        listener.listen(backlog)
        with Client(tmp_path / "s", 0.02) as client, pytest.raises(Unresponsive, match="has not responded"):
            client.request(BanQuery("x" * size))


def test_a_request_may_take_long_while_the_agent_responds(tmp_path: Path) -> None:
    """The test plays the agent in the client's own thread, so that no stall makes a reply late."""

    class Probing(Client):
        def another(self) -> Client:
            probe = super().another()
            accepted.append(opened.enter_context(listener.accept()[0]))
            for connection in accepted[-1:] + (accepted[:1] if len(accepted) > 3 else []):
                connection.sendall(encode_line(success()))
            return probe

    with listen(tmp_path / "s", None) as listener, Probing(tmp_path / "s", 0.01) as client, ExitStack() as opened:
        accepted = [opened.enter_context(listener.accept()[0])]
        assert client.request(FlushQuery()).ok
        assert len(accepted) == 4


def unbounded(kind: inspect.Type, where: str) -> Iterator[str]:
    """The integers within a type that may have any size."""
    match kind:
        case inspect.IntType() if (kind.ge, kind.gt) == (None, None) or (kind.le, kind.lt) == (None, None):
            yield where
        case inspect.UnionType():
            yield from (found for one in kind.types for found in unbounded(one, where))
        case inspect.StructType():
            for field in kind.fields:
                yield from unbounded(field.type, f"{kind.cls.__name__}.{field.name}")


def test_each_integer_in_a_users_request_has_bounds() -> None:
    of_gate = set(unbounded(inspect.type_info(GateQuery | OverlayQuery), ""))
    assert set(unbounded(inspect.type_info(Query), "")) - of_gate == set()
