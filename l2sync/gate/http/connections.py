"""The connections of clients: how many there may be, and what an error in one of them may end."""

from __future__ import annotations

import resource
import socket
from collections import Counter
from http import HTTPStatus
from ssl import SSLContext
from typing import Any, TypeAlias, cast

import h11
import structlog
import trio
from hypercorn.config import Config
from hypercorn.events import Event, RawData
from hypercorn.protocol.events import Body
from hypercorn.protocol.events import Event as StreamEvent
from hypercorn.protocol.events import Response as Answer
from hypercorn.protocol.h11 import H11Protocol
from hypercorn.trio.tcp_server import TCPServer
from hypercorn.trio.worker_context import TrioSingleTask, WorkerContext
from hypercorn.typing import Framework, LifespanState
from hypercorn.utils import wrap_app

from .client_stream import ClientStream
from .socket_owner import Peer

_Encrypted: TypeAlias = trio.SSLStream[trio.SocketStream]

MOST = 1500
"""The most connections at a time, if the process may have as many."""
_AT_ONCE = 50
"""The most connections that are accepted before all others get their turn."""
_AGAIN_S = 0.1
_LINGER_S = 10.0
_SHORT = 1 << 16
"""Longer parts of an answer (bytes) are sent as they are, without a copy."""


class Connections:
    """Has hypercorn answer each client. Anybody who reaches the port may be a client.

    hypercorn's own loop ends with the first connection in which it fails, and takes any number of them.
    """

    def __init__(self, app: Framework, config: Config, tls: SSLContext | None, most: int | None = None) -> None:
        """``most``: the most connections at a time (default: see `MOST`)."""
        self._app = wrap_app(app, config.wsgi_max_body_size, "asgi")
        self._config = config
        self._tls = tls
        self._most = most or min(MOST, resource.getrlimit(resource.RLIMIT_NOFILE)[0] * 3 // 4)
        self._context = WorkerContext(None)
        self._open: dict[trio.SocketStream, Peer] = {}
        """Oldest connection first."""
        self._log = structlog.get_logger()

    async def accept(self, listener: socket.socket, nursery: trio.Nursery) -> None:
        """Attend to all who connect, until cancelled.

        trio's own loop accepts one client in each round of all tasks. With a thousand clients, that takes seconds.
        """
        with listener:
            listener.setblocking(False)
            while True:
                await trio.lowlevel.wait_readable(listener)
                try:
                    for _ in range(_AT_ONCE):
                        client = trio.socket.from_stdlib_socket(listener.accept()[0])
                        nursery.start_soon(self.attend, trio.SocketStream(client))
                except BlockingIOError:
                    pass  # that was the last one
                except OSError as error:  # there are too many open files
                    self._log.warning("not_accepted", reason=str(error))
                    await trio.sleep(_AGAIN_S)

    async def attend(self, stream: trio.SocketStream) -> None:
        """Answer a client until it disconnects. An error ends only its connection."""
        with stream.socket:
            try:
                peer = Peer(stream)
            except OSError:
                return  # it has gone already
            self._open[stream] = peer
            try:
                if len(self._open) > self._most:
                    await self._make_room()
                client = await self._answer(stream, peer)
                if peer.go_on is not None:
                    await peer.go_on(client)
            except Exception as error:
                self._log.debug("connection_failed", client=peer.client, reason=str(error), exc_info=error)
            finally:
                self._open.pop(stream, None)
                for act in peer.at_end:
                    act()

    async def _answer(self, stream: trio.SocketStream, peer: Peer) -> trio.abc.Stream:
        """Have hypercorn answer requests until the connection ends, or goes on without it."""
        client = ClientStream(stream, peer)
        if self._tls is not None:
            plain = cast(trio.SocketStream, client)
            peer.tls = trio.SSLStream(plain, self._tls, server_side=True, https_compatible=True)
        state, app = LifespanState({"peer": peer}), client.watched(self._app)
        # hypercorn takes a stream without TLS, too
        server = _Server(app, self._config, self._context, state, peer.tls or cast(_Encrypted, client))
        server.idle_task = cast(TrioSingleTask, client.idle)
        with client.scope:
            await server
        return peer.tls or client

    def close(self) -> None:
        """Close all connections. hypercorn would wait for clients that don't take their answers."""
        for stream in self._open:
            stream.socket.close()

    async def _make_room(self) -> None:
        """Close the oldest connection of the client that has the most. So no client can keep out the others.

        Somebody who is known loses one only if all who are known have more than half of the places.
        """
        strangers = {stream: peer for stream, peer in self._open.items() if not peer.known_as}
        known = {stream: peer for stream, peer in self._open.items() if peer.known_as}
        crowd = strangers if 2 * len(strangers) >= self._most else known
        ((greedy, _),) = Counter(peer.client for peer in crowd.values()).most_common(1)
        oldest = next(stream for stream, peer in crowd.items() if peer.client == greedy)
        del self._open[oldest]
        await trio.aclose_forcefully(oldest)


class _Server(TCPServer):
    """hypercorn's server of one connection, which always speaks HTTP/1.1.

    A stranger could have it keep a megabyte of HTTP/2 headers. And a proxy that passes on an upgrade to HTTP/2 does not
    see the requests after it, so its rules don't hold for them.
    """

    async def run(self) -> None:
        try:
            await super().run()
        finally:  # its objects refer to each other in circles, so they would stay until the next garbage collection
            if protocol := vars(self).get("protocol"):
                vars(protocol.protocol).clear()
            vars(self).clear()

    async def _close(self) -> None:
        if self.state["peer"].go_on is None:
            await super()._close()

    async def _read_data(self) -> None:
        one = self.protocol
        one.protocol = _Http1(
            one.app, one.config, one.context, one.task_group, one.state, one.ssl, one.client, one.server, one.send
        )
        await super()._read_data()


class _Http1(H11Protocol):
    """Sends a short answer in one piece. hypercorn sends its head, body and end each in a round of all tasks."""

    def __init__(self, *given: Any) -> None:
        super().__init__(*given)
        self.connection = _Connection(h11.SERVER, max_incomplete_event_size=self.config.h11_max_incomplete_size)
        self._send_now, self.send = self.send, self._gather
        self._gathered = b""
        self._goes_on = False
        """Whether an answer of known length has begun, and more of it follows soon."""

    async def stream_send(self, event: StreamEvent) -> None:
        if isinstance(event, Answer):
            self._goes_on = any(name == b"content-length" for name, _ in event.headers)
        elif not isinstance(event, Body):
            self._goes_on = False
        await super().stream_send(event)

    async def _gather(self, event: Event) -> None:
        if isinstance(event, RawData) and len(event.data) < _SHORT:
            self._gathered += event.data
            if not self._goes_on:
                await self._flush()
        else:
            await self._flush()
            await self._send_now(event)

    async def _flush(self) -> None:
        gathered, self._gathered = self._gathered, b""
        if gathered:
            await self._send_now(RawData(gathered))

    async def _send_error_response(self, status_code: int) -> None:
        await super()._send_error_response(status_code)
        if status_code == HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE and self.stream is None:
            self.connection_state["peer"].go_on = _linger

    async def _check_protocol(self, event: h11.Request) -> None:
        """Change to no other protocol. A client that offers one gets its answer in HTTP/1.1."""


async def _linger(client: trio.abc.Stream) -> None:
    """Keep the connection of a client that still sends, and read no more (RFC 9112, 9.6).

    If it were closed, the client would get a reset instead of its answer, and try again at once.
    """
    if isinstance(client, ClientStream):
        await client.send_eof()
    await trio.sleep(_LINGER_S)


class _Connection(h11.Connection):
    def next_event(self) -> Any:
        try:
            return super().next_event()
        except h11.RemoteProtocolError as error:
            # A frame of h11 refers to the error. With it, all that a stranger has sent would be garbage in a circle.
            raise error.with_traceback(None) from None
