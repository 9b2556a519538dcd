"""Receives messages for clients of the gate. Any number of them may wait, over a few connections to the agent."""

from __future__ import annotations

import contextlib
import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import trio
from msgspec.structs import replace

from l2sync.schema.queues import LeaveQueueQuery, MessageInfo, QueueId, ReceiveMessageQuery, ReturnMessageQuery
from l2sync.schema.requests import Reply

from .errors import AgentError, NoAgent
from .trio_client import AgentConnection, TrioClient

MAX_WAITING = 128
"""The most requests of this gate that wait at the agent at a time. It takes a thousand clients of all kinds."""
MANY_QUEUES = 32
"""Above this number of queues, polls are short. It is below one caller's share, so some slots are always free soon."""
LONG_POLL_S, SHORT_POLL_S = 20.0, 1.0
"""How long a poll waits at the agent before it frees its slot: with few queues, and with many."""
_TIMEOUT_S = 60.0
"""How late the reply to a poll may be before the agent counts as hung."""
GRACE_S = 1.0
_RETURN_TIMEOUT_S = 5.0


class QueueReceiver:
    """Multiplexes long polls: of the clients that wait for one queue, only the first has a request at the agent.

    A message that nobody takes any more, because the client has gone, is given back at once. So a request that was sent
    is never given up before its reply. Holders of messages with ``max_deliveries`` must differ. `run` must run.
    """

    def __init__(self, control_socket: Path) -> None:
        self._quick = TrioClient(control_socket)
        self._polling = TrioClient(control_socket, MAX_WAITING, math.inf)  # `receive` ends the wait for a slot
        self._waiters: dict[tuple[QueueId, bool], trio.Lock] = {}
        """The clients that wait for messages of a queue, or of its dead-letter queue."""
        self._in_flight: set[trio.CancelScope] = set()
        """The requests that have no reply yet."""

    async def run(self) -> None:
        """Run until cancelled. Then requests that wait are given up."""
        try:
            await trio.sleep_forever()
        finally:
            for scope in self._in_flight:
                scope.shield = False

    async def receive(self, query: ReceiveMessageQuery) -> MessageInfo:
        """The next message, as soon as there is one. Raises RequestFailed, NoAgent."""
        ends_at = trio.current_time() + query.wait_s
        found = await self._ask(self._quick, query, 0)
        if found.token or not query.wait_s:
            return found
        with trio.move_on_at(ends_at + GRACE_S):  # if the agent is late, or no slot is free
            async with self._queued(query.queue, query.dead):
                while not found.token and trio.current_time() < ends_at:
                    found = await self._ask(self._polling, query, ends_at)
        return found

    @asynccontextmanager
    async def _queued(self, queue: QueueId, dead: bool) -> AsyncIterator[None]:
        """Wait until all who came before have got their messages."""
        lock = self._waiters.setdefault((queue, dead), trio.Lock())
        try:
            async with lock:
                yield
        finally:
            if not lock.locked():
                self._waiters.pop((queue, dead), None)

    async def _ask(self, client: TrioClient, query: ReceiveMessageQuery, ends_at: float) -> MessageInfo:
        """Ask once, and have the agent wait for a message until then, but not longer than one poll lasts."""
        found = MessageInfo()
        try:
            async with client.connected() as connection:
                poll_s = SHORT_POLL_S if len(self._waiters) > MANY_QUEUES else LONG_POLL_S
                wait_s = min(poll_s, max(0.0, ends_at - trio.current_time()))
                found = client.decode(await self._request(connection, replace(query, wait_s=wait_s)), MessageInfo)
            await trio.lowlevel.checkpoint_if_cancelled()
        except trio.Cancelled:
            await self._return_message(query, found)
            raise
        return found

    async def _request(self, connection: AgentConnection, query: ReceiveMessageQuery) -> Reply:
        """The reply, also if the client has gone meanwhile. Raises NoAgent if the agent hangs."""
        with trio.CancelScope(shield=True, deadline=trio.current_time() + query.wait_s + _TIMEOUT_S) as scope:
            self._in_flight.add(scope)
            try:
                return await connection.request(query)
            finally:
                self._in_flight.discard(scope)
        raise NoAgent("the agent has not answered in time")

    async def _return_message(self, query: ReceiveMessageQuery, message: MessageInfo) -> None:
        """Let others have a message. If that fails, they get it when its time is over."""
        if not message.token:
            return
        # Leaving counts as no failure, but gives back all that the holder has.
        back = LeaveQueueQuery(query.queue, query.holder) if query.max_deliveries else ReturnMessageQuery(message.token)
        with trio.CancelScope(shield=True), contextlib.suppress(AgentError):
            await self._quick.request(back, _RETURN_TIMEOUT_S)
