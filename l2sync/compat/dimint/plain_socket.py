"""The unencrypted ZMTP server for DiMint programs. Anybody who reaches it may connect."""

from __future__ import annotations

import contextlib
import socket
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import TypeAlias

import structlog
import trio

from l2sync.base.addresses import network_of
from l2sync.bridge.links.base import Caller
from l2sync.client.fair_limiter import caller_name

from .messages import MAX_MESSAGE_BYTES
from .zmtp import Connection, Message, ProtocolError, pack

MAX_CONNECTIONS = 256
"""The most connections of a socket."""
_HANDSHAKE_TIMEOUT_S = 10.0
_SEND_TIMEOUT_S = 30.0
"""A peer that does not read a reply within this time is disconnected."""
_RETRY_DELAY_S = 0.1
_READ_BYTES = 1 << 16

MessageHandler: TypeAlias = Callable[[Message, Caller], Awaitable[Message | None]]
"""Returns the reply to a message, or None for no reply."""


class PlainSocket:
    """A ZeroMQ ROUTER socket without encryption, with a limit on its connections."""

    def __init__(self, handler: MessageHandler, max_connections: int = MAX_CONNECTIONS) -> None:
        self._handler = handler
        self._max_connections = max_connections
        self._open: dict[trio.CancelScope, str] = {}
        """The network of each connection. The oldest one comes first."""
        self._log = structlog.get_logger()

    async def serve(self, listener: socket.socket) -> None:
        """Accept and serve connections until cancelled."""
        listener.setblocking(False)
        with trio.socket.from_stdlib_socket(listener) as server:
            async with trio.open_nursery() as nursery:
                while True:
                    try:
                        client, address = await server.accept()
                    except OSError as error:  # there are too many open files
                        self._log.warning("not_accepted", reason=str(error))
                        await trio.sleep(_RETRY_DELAY_S)
                        continue
                    nursery.start_soon(self._serve_connection, trio.SocketStream(client), address[0])

    async def _serve_connection(self, stream: trio.SocketStream, address: str) -> None:
        """Answer one connection until it ends. No error of it reaches the others."""
        scope = trio.CancelScope()
        self._open[scope] = network_of(address)
        caller_name.set(self._open[scope])
        try:
            if len(self._open) > self._max_connections:
                self._evict()
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            with scope, contextlib.suppress(trio.EndOfChannel):
                await self._exchange(stream, Caller(address, False))
        except (OSError, trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError, ProtocolError) as error:
            self._log.debug("connection_failed", client=address, reason=str(error))
        except Exception as error:
            self._log.error("foreign_request_failed", client=address, reason=str(error), exc_info=error)
        finally:
            self._open.pop(scope, None)
            await trio.aclose_forcefully(stream)

    async def _exchange(self, stream: trio.SocketStream, caller: Caller) -> None:
        connection = Connection("ROUTER", MAX_MESSAGE_BYTES)
        with trio.fail_after(_HANDSHAKE_TIMEOUT_S):
            while not connection.ready:
                messages = await self._read(stream, connection)
        while True:
            for message in messages:
                if (reply := await self._handler(message, caller)) is not None:
                    with trio.fail_after(_SEND_TIMEOUT_S):
                        await stream.send_all(pack(reply))
            messages = await self._read(stream, connection)

    async def _read(self, stream: trio.SocketStream, connection: Connection) -> list[Message]:
        """Send what is due, and read what has come. Raises NotSpoken, and EndOfChannel at the end."""
        if connection.to_send:
            due = bytes(connection.to_send)
            connection.to_send.clear()
            with trio.fail_after(_SEND_TIMEOUT_S):
                await stream.send_all(due)
        if not (data := await stream.receive_some(_READ_BYTES)):
            raise trio.EndOfChannel
        return connection.receive(data)

    def _evict(self) -> None:
        """Close the oldest connection of the network that has the most. So nobody can keep out the others."""
        ((busiest, _),) = Counter(self._open.values()).most_common(1)
        oldest = next(scope for scope, network in self._open.items() if network == busiest)
        del self._open[oldest]
        oldest.cancel()
