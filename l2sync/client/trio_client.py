"""The gate's connections to its agent, over the control socket."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TypeVar

import msgspec
import trio

from l2sync.base.error_text import reason_of
from l2sync.schema.requests import Query, Reply, decode_reply

from .blocking import check_reply, encode_request
from .errors import NoAgent
from .fair_limiter import MAX_WAIT_S, FairLimiter

MAX_CONNECTIONS = 16
_T = TypeVar("_T")


class AgentConnection:
    """One connection. Locks that were requested over it end with it."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream

    async def request(self, query: Query) -> Reply:
        """Send a request; returns the answer. Raises RequestFailed, NoAgent; OSError if the connection has ended."""
        with suppress(trio.BrokenResourceError):  # the agent may have said why it has closed
            await self._stream.send_all(encode_request(query))
        received = bytearray()
        while not received.endswith(b"\n"):
            if not (part := await self._stream.receive_some(1 << 16)):
                raise OSError("it has ended before it answered")
            received += part
        return check_reply(decode_reply(bytes(received)))

    async def ended(self) -> None:
        """Wait until the agent ends the connection. No request may run."""
        await self._stream.receive_some(1)


class TrioClient:
    """Sends requests to the agent, each over a connection of its own, and a few at a time."""

    def __init__(self, path: Path, most: int = MAX_CONNECTIONS, max_wait_s: float = MAX_WAIT_S) -> None:
        """``most``, ``max_wait_s``: see `FairLimiter`."""
        self._path = path
        self._turns = FairLimiter(most, max_wait_s)

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[AgentConnection]:
        """A connection to the agent. All its errors become NoAgent, but for RequestFailed."""
        async with self._turns.take():
            try:
                async with await trio.open_unix_socket(self._path) as stream:
                    yield AgentConnection(stream)
            except (OSError, trio.BrokenResourceError) as error:
                raise NoAgent(f"no agent answers at {self._path}: {reason_of(error)}") from None
            except msgspec.DecodeError as error:
                raise self._unknown(error) from None

    async def request(self, query: Query, within_s: float = math.inf) -> Reply:
        """Send a request; returns the whole answer. If the caller is cancelled, so is the request.

        Raises RequestFailed, and NoAgent, also if there is no answer within ``within_s`` seconds.
        """
        with trio.move_on_after(within_s):
            async with self.connected() as connection:
                return await connection.request(query)
        raise NoAgent(f"the agent at {self._path} has not answered within {within_s:g} s")

    async def ask(self, query: Query, kind: type[_T], within_s: float = math.inf) -> _T:
        """Send a request; returns the answer's data as an object of type ``kind``. Raises as `request` does."""
        return self.decode(await self.request(query, within_s), kind)

    def decode(self, reply: Reply, kind: type[_T]) -> _T:
        """Decode an answer's data as an object of type ``kind``. Raises NoAgent if it has another form."""
        try:
            return msgspec.json.decode(reply.data, type=kind)
        except msgspec.DecodeError as error:
            raise self._unknown(error) from None

    def _unknown(self, error: Exception) -> NoAgent:
        return NoAgent(f"the agent at {self._path} answers in an unknown form ({error})")
