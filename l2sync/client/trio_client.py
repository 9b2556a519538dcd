"""The client of the control socket for trio."""

from __future__ import annotations

import math
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

import msgspec
import trio

from l2sync.base.error_text import reason_of
from l2sync.schema.requests import Query, Reply, StatusQuery, decode_reply

from .blocking import PROBE_S, check_reply, encode_request
from .errors import NoAgent, Unresponsive
from .fair_limiter import MAX_WAIT_S, FairLimiter, caller_name

MAX_CONNECTIONS = 16
_T = TypeVar("_T")


class AgentConnection:
    """One connection. Locks that were requested over it end with it."""

    def __init__(self, stream: trio.SocketStream, path: Path, probe_s: float) -> None:
        self._stream, self._path, self._probe_s = stream, path, probe_s

    async def request(self, query: Query) -> Reply:
        """Send a request; returns the reply. Raises RequestFailed, NoAgent; OSError if the connection has ended."""
        unsent = memoryview(encode_request(query))
        with suppress(OSError):  # the agent may have said why it has closed
            while unsent:
                sent = await self._watched(partial(self._stream.socket.send, unsent), trio.lowlevel.wait_writable)
                unsent = unsent[sent:]
        received, receive = bytearray(), partial(self._stream.receive_some, 1 << 16)
        while not received.endswith(b"\n"):
            if not (part := await self._watched(receive, trio.lowlevel.wait_readable)):
                raise OSError("it has ended before it answered")
            received += part
        return check_reply(decode_reply(bytes(received)))

    async def ended(self) -> None:
        """Wait until the agent ends the connection. No request may run."""
        await self._stream.receive_some(1)

    async def _watched(self, io: Callable[[], Awaitable[_T]], wait_ready: Callable[[int], Awaitable[None]]) -> _T:
        """Do one send or receive. While it stalls, probe the agent. Raises Unresponsive."""
        with trio.move_on_after(self._probe_s):
            return await io()
        ready = False
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._cancel_if_unresponsive, nursery.cancel_scope)
            await wait_ready(self._stream.socket.fileno())
            ready = True
            nursery.cancel_scope.cancel()
        if not ready:
            raise Unresponsive(self._path, self._probe_s)
        return await io()

    async def _cancel_if_unresponsive(self, scope: trio.CancelScope) -> None:
        while True:
            scope.deadline = trio.current_time() + self._probe_s
            try:
                # Not trio's connect(), which takes a full backlog for success.
                with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as probe:
                    probe.connect(str(self._path))
                    probe.send(encode_request(StatusQuery()))
                    await trio.lowlevel.wait_readable(probe)
            except BlockingIOError:
                return
            except OSError:
                pass  # it is overloaded, or has ended; the latter shows on this connection, too
            scope.deadline = math.inf
            await trio.sleep(self._probe_s)


class TrioClient:
    """Sends requests to the agent, each over a connection of its own, and a few at a time.

    Requests on behalf of a caller (`caller_name`) detect a stopped agent as `Client` does, and with ``interactive`` all
    do. A service's own long polls and lease renewals don't: they have their deadlines, and let an idle agent sleep.
    """

    def __init__(
        self, path: Path, limit: int = MAX_CONNECTIONS, max_wait_s: float = MAX_WAIT_S, *, interactive: bool = False
    ) -> None:
        """``limit``, ``max_wait_s``: see `FairLimiter`."""
        self._path, self._interactive = path, interactive
        self._limiter = FairLimiter(limit, max_wait_s)

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[AgentConnection]:
        """A connection to the agent. All its errors become NoAgent, but for RequestFailed."""
        probe_s = PROBE_S if self._interactive or caller_name.get() else math.inf
        async with self._limiter.take():
            try:
                async with await trio.open_unix_socket(self._path) as stream:
                    yield AgentConnection(stream, self._path, probe_s)
            except (OSError, trio.BrokenResourceError) as error:
                raise NoAgent(f"no agent answers at {self._path}: {reason_of(error)}") from None
            except msgspec.DecodeError as error:
                raise self._unknown(error) from None

    async def request(self, query: Query, within_s: float = math.inf) -> Reply:
        """Send a request; returns the whole reply. If the caller is cancelled, so is the request.

        Raises RequestFailed, and NoAgent, also if there is no reply within ``within_s`` seconds.
        """
        with trio.move_on_after(within_s):
            async with self.connected() as connection:
                return await connection.request(query)
        raise NoAgent(f"the agent at {self._path} has not answered within {within_s:g} s")

    async def ask(self, query: Query, kind: type[_T], within_s: float = math.inf) -> _T:
        """Send a request; returns the reply's data as an object of type ``kind``. Raises as `request` does."""
        return self.decode(await self.request(query, within_s), kind)

    def decode(self, reply: Reply, kind: type[_T]) -> _T:
        """Decode a reply's data as an object of type ``kind``. Raises NoAgent if it has another form."""
        try:
            return msgspec.json.decode(reply.data, type=kind)
        except msgspec.DecodeError as error:
            raise self._unknown(error) from None

    def _unknown(self, error: Exception) -> NoAgent:
        return NoAgent(f"the agent at {self._path} answers in an unknown form ({error})")
