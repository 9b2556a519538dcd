"""Strangers at the port: what they send ends their own connection, and they can't keep out others."""

from __future__ import annotations

import gc
import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio
import trio.testing
from h2.config import H2Configuration
from h2.connection import H2Connection
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from structlog.testing import capture_logs

from l2sync.base.addresses import network_of
from l2sync.gate.http import client_stream
from l2sync.gate.http.client_stream import ClientStream
from l2sync.gate.http.roles import Role, needs
from l2sync.gate.http.server import build_app, open_sockets, serve
from l2sync.gate.http.settings import HttpSettings
from l2sync.gate.http.socket_owner import Peer

MOST = 100
REQUEST = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"


@asynccontextmanager
async def served(place: Path) -> AsyncIterator[int]:
    """The port of a service that has a token."""
    token = place / "token"
    token.write_text("0123456789abcdef")
    settings = HttpSettings(listen=("127.0.0.1:0",), token_file=str(token))
    async with trio.open_nursery() as nursery:
        (url,) = await nursery.start(serve, build_app([], settings), settings, open_sockets(settings), MOST)
        yield int(url.rpartition(":")[2])
        nursery.cancel_scope.cancel()


async def say(port: int, *parts: bytes) -> bytes:
    """Send this from an address of its own, and read until the service closes the connection or waits for more."""
    async with await trio.open_tcp_stream("127.0.0.1", port, local_address="127.0.0.2") as stream:
        for part in parts:
            await stream.send_all(part)
        await stream.send_eof()
        return b"".join([part async for part in stream])


def http2(**changed: bytes) -> bytes:
    """A request in HTTP/2, with header fields that no honest client sends."""
    stranger = H2Connection(H2Configuration(validate_outbound_headers=False))
    stranger.initiate_connection()
    fields = {"method": b"GET", "scheme": b"http", "authority": b"a", "path": b"/"} | changed
    stranger.send_headers(1, [(f":{name}".encode(), value) for name, value in fields.items()], end_stream=True)
    return stranger.data_to_send()


WEBSOCKET = (
    b"GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n\xff\xff\xff"
)


@pytest.mark.parametrize(
    "sent", [http2(path=b"/\xff"), http2(method=b"\xff"), WEBSOCKET, b"\0\r\n\r\n"], ids=["path", "method", "ws", "nul"]
)
async def test_what_a_stranger_sends_does_not_end_the_service(tmp_path: Path, sent: bytes) -> None:
    async with served(tmp_path) as port:
        with trio.move_on_after(5):
            await say(port, sent)
        assert (await say(port, REQUEST)).startswith(b"HTTP/1.1 4")  # nobody has this page


async def test_nobody_gets_past_a_proxy_by_an_upgrade_to_http2(tmp_path: Path) -> None:
    offer = b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABkAAQAAP__\r\n\r\n"
    async with served(tmp_path) as port, await trio.open_tcp_stream("127.0.0.1", port) as client:
        for _ in range(2):  # the connection stays in use
            await client.send_all(REQUEST[:-2] + offer)
            await answered(client)


@pytest.mark.slow
async def test_a_connection_that_ends_during_an_answer_is_no_error(tmp_path: Path) -> None:
    """Otherwise strangers could fill the log."""
    async with AsyncExitStack() as opened:
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        await opened.enter_async_context(listener)
        port = listener.socket.getsockname()[1]
        client = await opened.enter_async_context(await trio.open_tcp_stream("127.0.0.1", port))
        accepted = await opened.enter_async_context(await listener.accept())
        stream = ClientStream(accepted, Peer(accepted))

        async def answer() -> None:
            with suppress(trio.ClosedResourceError):  # the end was faster
                await stream.send_all(b"answer")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(answer)
            nursery.start_soon(stream.send_eof)
        assert b"".join([part async for part in client]) in (b"answer", b"")


async def test_who_hangs_up_while_he_sends_leaves_nothing_in_the_log(tmp_path: Path) -> None:
    begun, ended = trio.Event(), trio.Event()

    async def read(request: Request) -> Response:
        begun.set()
        try:
            return Response(await request.body())
        finally:
            ended.set()

    settings = HttpSettings(listen=("127.0.0.1:0",))
    with capture_logs() as logs:
        async with trio.open_nursery() as nursery:
            app = build_app([Route("/", needs(Role.READ, read), methods=["POST"])], settings)
            (url,) = await nursery.start(serve, app, settings, open_sockets(settings))
            async with await trio.open_tcp_stream("127.0.0.1", int(url.rpartition(":")[2])) as stream:
                await stream.send_all(b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\nhalf")
                await begun.wait()
                await trio.testing.wait_all_tasks_blocked()
            await ended.wait()
            await trio.sleep(0.05)
            nursery.cancel_scope.cancel()
    assert not [one for one in logs if one["log_level"] == "error"]


async def test_who_opens_many_connections_loses_his_own(tmp_path: Path) -> None:
    """Given a caller who is known by his first request, when a user of this host uses many addresses, then he stays."""
    async with served(tmp_path) as port, AsyncExitStack() as opened:
        known = await opened.enter_async_context(await trio.open_tcp_stream("127.0.0.1", port))
        await known.send_all(REQUEST)
        await answered(known)
        await known.send_all(REQUEST[:9])  # without a request, it would be closed after a while
        strangers = []
        for number in range(MOST + 2):
            address = f"127.1.{number // 250}.{number % 250 + 1}"
            stream = await trio.open_tcp_stream("127.0.0.1", port, local_address=address)
            strangers.append(await opened.enter_async_context(stream))
            await stream.send_all(REQUEST[:9])
        for stream in strangers[:3]:
            told = b""
            with suppress(trio.BrokenResourceError):  # it was closed before its data was read
                told = await stream.receive_some()
            assert told == b""
        await known.send_all(REQUEST[9:])
        await answered(known)


@pytest.mark.system
async def test_who_is_known_can_not_take_all_connections(tmp_path: Path) -> None:
    """Given a caller who may only read, when he keeps as many connections as he can, then others are answered."""
    async with served(tmp_path) as port, AsyncExitStack() as opened:
        for _ in range(MOST + 2):
            stream = await opened.enter_async_context(await trio.open_tcp_stream("127.0.0.1", port))
            await stream.send_all(REQUEST)
            await answered(stream)
            await stream.send_all(REQUEST[:9])
        with trio.fail_after(20):
            other = await opened.enter_async_context(await trio.open_tcp_stream("127.0.0.1", port))
            await trio.sleep(0.1)
            await other.send_all(REQUEST)
            await answered(other)


async def test_all_who_connect_at_once_are_accepted_together(tmp_path: Path) -> None:
    """Given clients that connect while the service is busy, then none of them has to try again a second later."""
    count = 3 * MOST
    rounds = Rounds()
    async with served(tmp_path) as port:
        clients = [socket.create_connection(("127.0.0.1", port), timeout=20) for _ in range(count)]
        trio.lowlevel.add_instrument(rounds)
        last = trio.SocketStream(trio.socket.from_stdlib_socket(clients[-1]))
        await last.send_all(REQUEST)
        await answered(last)
        assert rounds.count < count / 2
        for client in clients:
            client.close()


class Rounds(trio.abc.Instrument):
    """Counts how often all tasks have had their turn."""

    count = 0

    def after_io_wait(self, timeout: float) -> None:
        self.count += 1


async def test_an_answer_is_sent_in_one_piece(tmp_path: Path) -> None:
    """Else each piece would wait for all other tasks once more."""
    async with served(tmp_path) as port, await trio.open_tcp_stream("127.0.0.1", port) as stream:
        for _ in range(2):
            await stream.send_all(REQUEST)
            assert (await stream.receive_some()).endswith(b'"message":"Not Found"}')


@pytest.mark.parametrize("was_answered", [False, True])
async def test_who_sends_no_whole_head_is_not_waited_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, was_answered: bool
) -> None:
    """Given a client that sends a little all the time, also after it was answered once."""
    if not was_answered:
        monkeypatch.setattr(client_stream, "IDLE_S", 0.3)
    async with served(tmp_path) as port, await trio.open_tcp_stream("127.0.0.1", port) as stream:
        if was_answered:
            # The short time must not end before the server has read a request.
            await stream.send_all(REQUEST)
            await answered(stream)
            await trio.testing.wait_all_tasks_blocked()
            monkeypatch.setattr(client_stream, "IDLE_S", 0.3)
            await stream.send_all(REQUEST)
            await answered(stream)
        with trio.fail_after(20), pytest.raises(trio.BrokenResourceError):
            await stream.send_all(b"GET / HTTP/1.1\r\n")
            while True:
                await stream.send_all(b"X: x\r\n")
                await trio.sleep(0.05)


@pytest.mark.parametrize("sent", [REQUEST, b"\0\r\n\r\n"], ids=["request", "nonsense"])
async def test_a_connection_that_has_ended_leaves_no_garbage(tmp_path: Path, sent: bytes) -> None:
    """Otherwise all that it has read would stay in memory until the next collection."""
    async with served(tmp_path) as port:
        await say(port, sent)
        gc.collect()
        gc.disable()
        try:
            await say(port, sent)
            await trio.testing.wait_all_tasks_blocked(0.01)
            assert gc.collect() == 0
        finally:
            gc.enable()


async def answered(stream: trio.SocketStream) -> None:
    """Read the answer to a request."""
    told = b""
    while not told.endswith(b'"message":"Not Found"}'):
        told += (part := await stream.receive_some())
        assert part


@pytest.mark.parametrize(
    ("one", "other", "same"),
    [
        ("192.0.2.1", "192.0.2.2", False),
        ("2001:db8::1", "2001:db8::2:3", True),
        ("2001:db8::1", "2001:db8:0:1::1", False),
        ("::ffff:192.0.2.1", "192.0.2.1", True),
        ("::1", "127.0.0.9", True),
    ],
)
def test_whoever_has_many_addresses_counts_once(one: str, other: str, same: bool) -> None:
    assert (network_of(one) == network_of(other)) == same


async def test_who_still_sends_a_head_that_is_too_long_gets_to_read_why_it_is_refused(tmp_path: Path) -> None:
    async with served(tmp_path) as port, await trio.open_tcp_stream("127.0.0.1", port) as client:
        await client.send_all(b"GET / HTTP/1.1\r\nX: " + b"x" * 30_000)
        assert b"".join([part async for part in client]).startswith(b"HTTP/1.1 431")
        await trio.testing.wait_all_tasks_blocked()
        await client.send_all(b"more")  # a reset would have made this fail
