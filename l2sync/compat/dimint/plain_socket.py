"""A socket for programs that have no key. Anybody who reaches it may connect."""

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

from .messages import LONGEST
from .zmtp import Connection, Message, NotSpoken, pack

MOST = 256
"""The most connections of a socket."""
_GREETING_S = 10.0
_SEND_S = 30.0
"""Who does not take an answer in this time loses the connection."""
_AGAIN_S = 0.1
_READ = 1 << 16

Answer: TypeAlias = Callable[[Message, Caller], Awaitable[Message | None]]
"""Answers a message; None: there is no answer."""


class PlainSocket:
    """A ROUTER without encryption. ``most``: the most connections."""

    def __init__(self, answer: Answer, most: int = MOST) -> None:
        self._answer = answer
        self._most = most
        self._open: dict[trio.CancelScope, str] = {}
        """The network of each connection. The oldest one comes first."""
        self._log = structlog.get_logger()

    async def serve(self, listener: socket.socket) -> None:
        """Attend to all who connect, until cancelled."""
        listener.setblocking(False)
        with trio.socket.from_stdlib_socket(listener) as ours:
            async with trio.open_nursery() as nursery:
                while True:
                    try:
                        client, address = await ours.accept()
                    except OSError as error:  # there are too many open files
                        self._log.warning("not_accepted", reason=str(error))
                        await trio.sleep(_AGAIN_S)
                        continue
                    nursery.start_soon(self._attend, trio.SocketStream(client), address[0])

    async def _attend(self, stream: trio.SocketStream, address: str) -> None:
        """Answer one connection until it ends. No error of it reaches the others."""
        scope = trio.CancelScope()
        self._open[scope] = network_of(address)
        caller_name.set(self._open[scope])
        try:
            if len(self._open) > self._most:
                self._make_room()
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            with scope, contextlib.suppress(trio.EndOfChannel):
                await self._converse(stream, Caller(address, False))
        except (OSError, trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError, NotSpoken) as error:
            self._log.debug("connection_failed", client=address, reason=str(error))
        except Exception as error:
            self._log.error("foreign_request_failed", client=address, reason=str(error), exc_info=error)
        finally:
            self._open.pop(scope, None)
            await trio.aclose_forcefully(stream)

    async def _converse(self, stream: trio.SocketStream, caller: Caller) -> None:
        connection = Connection("ROUTER", LONGEST)
        with trio.fail_after(_GREETING_S):
            while not connection.ready:
                messages = await self._read(stream, connection)
        while True:
            for message in messages:
                if (answer := await self._answer(message, caller)) is not None:
                    with trio.fail_after(_SEND_S):
                        await stream.send_all(pack(answer))
            messages = await self._read(stream, connection)

    async def _read(self, stream: trio.SocketStream, connection: Connection) -> list[Message]:
        """Send what is due, and read what has come. Raises NotSpoken, and EndOfChannel at the end."""
        if connection.to_send:
            due = bytes(connection.to_send)
            connection.to_send.clear()
            with trio.fail_after(_SEND_S):
                await stream.send_all(due)
        if not (data := await stream.receive_some(_READ)):
            raise trio.EndOfChannel
        return connection.receive(data)

    def _make_room(self) -> None:
        """Close the oldest connection of the network that has the most. So nobody can keep out the others."""
        ((greedy, _),) = Counter(self._open.values()).most_common(1)
        oldest = next(scope for scope, network in self._open.items() if network == greedy)
        del self._open[oldest]
        oldest.cancel()
