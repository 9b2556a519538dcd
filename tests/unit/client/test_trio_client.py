"""The trio client's detection of a stopped agent. The tests play the agent, on a virtual clock."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import trio

from l2sync.client.blocking import PROBE_S
from l2sync.client.errors import NoAgent, Unresponsive
from l2sync.client.fair_limiter import caller_name
from l2sync.client.trio_client import TrioClient
from l2sync.schema.requests import BanQuery, FlushQuery, encode_line, success


@pytest.fixture
def listener(tmp_path: Path) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as listener:
        listener.bind(str(tmp_path / "s"))
        listener.listen(8)
        yield listener


@pytest.mark.parametrize(("backlog", "size"), [(0, 1), (8, 1), (8, 900_000)], ids=["full backlog", "receive", "send"])
@pytest.mark.parametrize("caller", ["", "alice"])
async def test_no_user_waits_for_ever_for_a_stopped_agent(
    tmp_path: Path, listener: socket.socket, autojump_clock: object, backlog: int, size: int, caller: str
) -> None:
    listener.listen(backlog)
    caller_name.set(caller)
    with trio.fail_after(2 * PROBE_S + 1), pytest.raises(Unresponsive, match="has not responded for 20 s"):
        await TrioClient(tmp_path / "s", interactive=not caller).request(BanQuery("x" * size))


async def test_a_services_own_request_keeps_its_deadline_and_sends_no_probe(
    tmp_path: Path, listener: socket.socket, autojump_clock: object
) -> None:
    with pytest.raises(NoAgent, match="within 600 s"):
        await TrioClient(tmp_path / "s").request(FlushQuery(), 600)
    listener.accept()[0].close()
    with pytest.raises(BlockingIOError):
        listener.accept()


@pytest.mark.parametrize("probes", [0, 3])
async def test_a_request_may_take_long_while_the_agent_responds(
    tmp_path: Path, listener: socket.socket, autojump_clock: object, probes: int
) -> None:
    """The reply comes while a last probe has none."""

    async def accept() -> socket.socket:
        await trio.lowlevel.wait_readable(listener)
        return opened.enter_context(listener.accept()[0])

    async def serve() -> None:
        request = await accept()
        for _ in range(probes):
            (await accept()).sendall(encode_line(success()))
        await accept()
        request.sendall(encode_line(success()))

    with ExitStack() as opened:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(serve)
            assert (await TrioClient(tmp_path / "s", interactive=True).request(FlushQuery())).ok
