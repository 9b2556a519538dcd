"""An agent with real queues, and without a quorum."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import trio

from l2sync.base.time_units import SECOND
from l2sync.client.errors import RequestFailed
from l2sync.replicated.message_queues import MessageQueues
from l2sync.replicated.queue_commands import (
    Affected,
    ClearQueue,
    Delivery,
    Done,
    FreeMessage,
    FreeMessageById,
    LeaveQueue,
    QueueChange,
    QueueResult,
    ReceiveMessage,
    RedriveQueue,
    RetryMessage,
    ReturnMessage,
    SendMessage,
)
from l2sync.schema.queues import (
    AffectedInfo,
    ClearQueueQuery,
    FreeMessageByIdQuery,
    FreeMessageQuery,
    LeaveQueueQuery,
    MessageInfo,
    NameQueueQuery,
    QueueId,
    QueueInfo,
    QueuesInfo,
    QueuesQuery,
    ReceiveMessageQuery,
    RedriveQueueQuery,
    RenewMessageQuery,
    ReturnMessageQuery,
    SendMessageQuery,
)
from l2sync.schema.requests import Query, Reply, decode_query, encode_line, failure, success

SENT_AT = 1_750_000_000


class QueueAgent:
    """Answers the requests for queues as an agent does. ``failure``: what it says to all of them instead."""

    def __init__(self) -> None:
        self.queues = MessageQueues()
        self.names: dict[str, int] = {}
        self.asked: list[Query] = []
        self.failure: RequestFailed | None = None
        self.connections = 0
        self._number = 0
        self._news = trio.Event()

    def answer(self, query: Query) -> Reply:
        """The answer at once, without waiting for a message."""
        self.asked.append(query)
        return self._reply(query)

    def _reply(self, query: Query) -> Reply:
        try:
            if self.failure is not None:
                raise self.failure
            return success(self._answer(query))
        except RequestFailed as error:
            return failure(error.code, str(error))

    def kinds(self) -> Counter[type]:
        """How often it was asked what."""
        return Counter(map(type, self.asked))

    def _answer(self, query: Any) -> object:
        match query:
            case SendMessageQuery(queue, payload, sender, id_):
                self._change(SendMessage(self._of(queue), payload, sender, id_, SENT_AT))
            case ReceiveMessageQuery(queue, holder, lease_s, _, dead, most, free):
                number = self._of(queue)
                found = self._change(ReceiveMessage(number, holder, int(lease_s * SECOND), dead, most, free))
                assert isinstance(found, Delivery)
                return MessageInfo(
                    found.token, number, found.payload, found.sender, found.id, found.sent_at, found.deliveries
                )
            case RenewMessageQuery(token):
                if token not in self.queues.times:
                    raise RequestFailed("failed", "this message is not held")
            case FreeMessageQuery(token):
                self._change(FreeMessage(token))
            case FreeMessageByIdQuery(queue, holder, id_):
                self._change(FreeMessageById(self._of(queue), holder, id_))
            case ReturnMessageQuery(token, delay_s):
                self._change(RetryMessage(token, int(delay_s * SECOND)) if delay_s else ReturnMessage(token))
            case ClearQueueQuery(queue, dead):
                return self._change_all(ClearQueue(self._of(queue), dead))
            case RedriveQueueQuery(queue):
                return self._change_all(RedriveQueue(None if queue is None else self._of(queue)))
            case LeaveQueueQuery(queue, holder):
                self._change(LeaveQueue(self._of(queue), holder))
            case QueuesQuery(queue):
                numbers = {*self.queues.queues(), *self.names.values()} if queue is None else {self._of(queue)}
                return QueuesInfo(tuple(map(self._info, sorted(numbers))))
            case NameQueueQuery(name, None):
                self.names.pop(name, None)
            case NameQueueQuery(name, number):
                if self.names.get(name, number) != number:
                    raise RequestFailed("failed", f"{name} is the name of {self.names[name]}")
                self.names[name] = number
        return None

    def _change_all(self, change: ClearQueue | RedriveQueue) -> AffectedInfo:
        result = self._change(change)
        assert isinstance(result, Affected)
        return AffectedInfo(result.count, result.left)

    def _of(self, queue: QueueId) -> int:
        return self.names.setdefault(queue, -len(self.names) - 1) if isinstance(queue, str) else queue

    def _info(self, number: int) -> QueueInfo:
        stat = self.queues.stat(number)
        name = next((name for name, of in self.names.items() if of == number), "")
        return QueueInfo(number, name, stat.waiting, stat.held, stat.dead, stat.oldest, stat.delayed)

    def _change(self, change: QueueChange) -> QueueResult:
        self._number += 1
        result = self.queues.apply(self._number, change)
        if isinstance(result, Done) and not result.ok:
            raise RequestFailed("failed", result.reason)
        if not isinstance(change, ReceiveMessage):
            self._news.set()
            self._news = trio.Event()
        return result

    # --- over a socket ----------------------------------------------------------------------------

    async def attend(self, stream: trio.SocketStream) -> None:
        """Answer one request of a client."""
        self.connections += 1
        with contextlib.suppress(trio.BrokenResourceError):
            line = b""
            while not line.endswith(b"\n"):
                if not (part := await stream.receive_some()):
                    break
                line += part
            else:
                await stream.send_all(encode_line(await self._answer_patiently(decode_query(line))))
        self.connections -= 1
        await stream.aclose()

    async def _answer_patiently(self, query: Query) -> Reply:
        reply = self.answer(query)
        if isinstance(query, ReceiveMessageQuery):
            with trio.move_on_after(query.wait_s):
                while reply.ok and b'"token"' not in bytes(reply.data):
                    await self._news.wait()
                    reply = self._reply(query)
        return reply


@asynccontextmanager
async def running(path: Path) -> AsyncIterator[QueueAgent]:
    """An agent at this socket."""
    agent = QueueAgent()
    listener = trio.socket.socket(trio.socket.AF_UNIX)
    await listener.bind(str(path))
    listener.listen(1000)
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, agent.attend, [trio.SocketListener(listener)])
            yield agent
            nursery.cancel_scope.cancel()
    finally:
        path.unlink()  # noqa: ASYNC240
