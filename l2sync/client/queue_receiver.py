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

MOST_WAITING = 128
"""The most requests of this gate that wait at the agent at a time. It takes a thousand clients of all kinds."""
CROWD = 32
"""Fewer than one caller may have, so that some turns always end soon."""
LONG_S, SHORT_S = 20.0, 1.0
"""How long a request waits at the agent, before others get its turn: if there are few queues, and if there are many."""
_PATIENCE_S = 60.0
"""An agent that takes so much longer than it was asked to wait hangs."""
GRACE_S = 1.0
_GIVE_BACK_S = 5.0


class QueueReceiver:
    """Of the clients that wait for messages of one queue, only the first one's request is at the agent.

    A message that nobody takes any more, because the client has gone, is given back at once. So a request that was sent
    is never given up before its answer. Holders of messages with ``max_deliveries`` must differ. `run` must run.
    """

    def __init__(self, control_socket: Path) -> None:
        self._quick = TrioClient(control_socket)
        self._patient = TrioClient(control_socket, MOST_WAITING, math.inf)  # `receive` ends the wait for a turn
        self._lines: dict[tuple[QueueId, bool], trio.Lock] = {}
        """The clients that wait for messages of a queue, or of its dead-letter queue."""
        self._sent: set[trio.CancelScope] = set()
        """The requests that have no answer yet."""

    async def run(self) -> None:
        """Run until cancelled. Then requests that wait are given up."""
        try:
            await trio.sleep_forever()
        finally:
            for scope in self._sent:
                scope.shield = False

    async def receive(self, query: ReceiveMessageQuery) -> MessageInfo:
        """The next message, as soon as there is one. Raises RequestFailed, NoAgent."""
        ends_at = trio.current_time() + query.wait_s
        found = await self._ask(self._quick, query, 0)
        if found.token or not query.wait_s:
            return found
        with trio.move_on_at(ends_at + GRACE_S):  # if the agent is late, or no turn is free
            async with self._in_line(query.queue, query.dead):
                while not found.token and trio.current_time() < ends_at:
                    found = await self._ask(self._patient, query, ends_at)
        return found

    @asynccontextmanager
    async def _in_line(self, queue: QueueId, dead: bool) -> AsyncIterator[None]:
        """Wait until all who came before have got their messages."""
        line = self._lines.setdefault((queue, dead), trio.Lock())
        try:
            async with line:
                yield
        finally:
            if not line.locked():
                self._lines.pop((queue, dead), None)

    async def _ask(self, link: TrioClient, query: ReceiveMessageQuery, ends_at: float) -> MessageInfo:
        """Ask once, and have the agent wait for a message until then, but not longer than its turn lasts."""
        found = MessageInfo()
        try:
            async with link.connected() as connection:
                turn_s = SHORT_S if len(self._lines) > CROWD else LONG_S
                wait_s = min(turn_s, max(0.0, ends_at - trio.current_time()))
                found = link.decode(await self._answer(connection, replace(query, wait_s=wait_s)), MessageInfo)
            await trio.lowlevel.checkpoint_if_cancelled()
        except trio.Cancelled:
            await self._give_back(query, found)
            raise
        return found

    async def _answer(self, connection: AgentConnection, query: ReceiveMessageQuery) -> Reply:
        """The answer, also if the client has gone meanwhile. Raises NoAgent if the agent hangs."""
        with trio.CancelScope(shield=True, deadline=trio.current_time() + query.wait_s + _PATIENCE_S) as scope:
            self._sent.add(scope)
            try:
                return await connection.request(query)
            finally:
                self._sent.discard(scope)
        raise NoAgent("the agent has not answered in time")

    async def _give_back(self, query: ReceiveMessageQuery, message: MessageInfo) -> None:
        """Let others have a message. If that fails, they get it when its time is over."""
        if not message.token:
            return
        # Leaving counts as no failure, but gives back all that the holder has.
        back = LeaveQueueQuery(query.queue, query.holder) if query.max_deliveries else ReturnMessageQuery(message.token)
        with trio.CancelScope(shield=True), contextlib.suppress(AgentError):
            await self._quick.request(back, _GIVE_BACK_S)
