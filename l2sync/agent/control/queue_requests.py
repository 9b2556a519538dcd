"""Answers the control socket's requests for message queues."""

from __future__ import annotations

import math
import time

import msgspec
import trio

from l2sync.agent.quorum.member import QuorumError
from l2sync.agent.quorum.queue_client import QueueClient
from l2sync.replicated.message_queues import MessageQueues
from l2sync.replicated.queue_commands import (
    ClearQueue,
    Delivery,
    FreeMessage,
    FreeMessageById,
    LeaveQueue,
    NameQueue,
    QueueChange,
    QueueState,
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
    QueueInfo,
    QueueQuery,
    QueuesInfo,
    QueuesQuery,
    ReceiveMessageQuery,
    RedriveQueueQuery,
    RenewMessageQuery,
    ReturnMessageQuery,
    SendMessageQuery,
)
from l2sync.schema.requests import Reply, success

from .path_names import Refusal

_TIMEOUT_S = 5.0
"""How long the quorum has for a request. A new master is elected within 2 s."""
MAX_IN_STATUS = 1024
"""The most queues in a status."""


class QueueRequests:
    """Any host may be asked, whether it is a member of the quorum or not."""

    def __init__(self, client: QueueClient) -> None:
        self._client = client
        self._figures: tuple[float, tuple[QueueInfo, ...]] = -math.inf, ()
        """What `figures` has told last, and when."""

    def figures(self) -> tuple[QueueInfo, ...]:
        """The queues of the cluster, if this host is a member. They may be a second old."""
        at, known = self._figures
        if trio.current_time() > at + 1:
            # A status may be asked for many times a second, and there may be thousands of queues.
            queues = self._client.own_queues
            known = tuple(_info(queues.stat(one)) for one in queues.queues()[:MAX_IN_STATUS]) if queues else ()
            self._figures = trio.current_time(), known
        return known

    async def answer(self, query: QueueQuery) -> Reply:
        """Carry out a request. Raises Refusal."""
        try:
            return success(await self._answer(query))
        except QuorumError as error:
            unsure = error.unsure and not isinstance(query, RenewMessageQuery | QueuesQuery)
            unsure = unsure and not (isinstance(query, ReceiveMessageQuery) and not query.free)
            told = f"{error}; the request may still have succeeded" if unsure else str(error)
            # Who is told that it has failed may do it again.
            raise Refusal("no_majority" if error.no_majority or error.unsure else "failed", told) from None

    async def _answer(self, query: QueueQuery) -> object:
        match query:
            case ReceiveMessageQuery(queue, holder, lease_s, wait_s, dead, most, free):
                asked = ReceiveMessage(queue, holder, int(lease_s * 1e9), dead, most, free)
                return _message(await self._client.receive(asked, wait_s, _TIMEOUT_S))
            case RenewMessageQuery(token):
                await self._client.renew(token, _TIMEOUT_S)
            case ReturnMessageQuery(token, delay_s) if delay_s:
                await self._client.retry(RetryMessage(token, int(delay_s * 1e9)), _TIMEOUT_S)
            case ClearQueueQuery(queue, dead):
                return await self._change_all(ClearQueue(queue, dead))
            case RedriveQueueQuery(queue):
                return await self._change_all(RedriveQueue(queue))
            case QueuesQuery(queue, stale):
                return QueuesInfo(tuple(map(_info, (await self._client.queues(queue, _TIMEOUT_S, stale)).queues)))
            case _:
                await self._client.change(_change(query), _TIMEOUT_S)
        return None

    async def _change_all(self, change: ClearQueue | RedriveQueue) -> AffectedInfo:
        result = await self._client.change_all(change, _TIMEOUT_S)
        return AffectedInfo(result.count, result.left)

    def not_taken(self, reply: Reply) -> None:
        """Give back a message whose receiver has gone before it got the answer."""
        if token := msgspec.json.decode(reply.data, type=MessageInfo).token:
            self._client.give_back(token)


def _change(
    query: SendMessageQuery
    | FreeMessageQuery
    | FreeMessageByIdQuery
    | ReturnMessageQuery
    | LeaveQueueQuery
    | NameQueueQuery,
) -> QueueChange:
    match query:
        case SendMessageQuery(queue, payload, sender, number):
            if len(payload) > MessageQueues.MAX_PAYLOAD:  # the log would take more
                raise Refusal("failed", f"a message has {MessageQueues.MAX_PAYLOAD} bytes at the most")
            return SendMessage(queue, payload, sender, number, int(time.time()))
        case FreeMessageQuery(token):
            return FreeMessage(token)
        case FreeMessageByIdQuery(queue, holder, number):
            return FreeMessageById(queue, holder, number)
        case ReturnMessageQuery(token):
            return ReturnMessage(token)
        case LeaveQueueQuery(queue, holder):
            return LeaveQueue(queue, holder)
        case NameQueueQuery(name, number):
            return NameQueue(name, number)


def _message(got: Delivery) -> MessageInfo:
    if not got.token:
        return MessageInfo()
    return MessageInfo(got.token, got.queue, got.payload, got.sender, got.id, got.sent_at, got.deliveries)


def _info(queue: QueueState) -> QueueInfo:
    return QueueInfo(queue.queue, queue.name, queue.waiting, queue.held, queue.dead, queue.oldest, queue.delayed)
