"""The operations of the API on message queues."""

from __future__ import annotations

import secrets
from typing import Annotated

import msgspec

from l2sync.client.queue_receiver import QueueReceiver
from l2sync.client.trio_client import TrioClient
from l2sync.gate.api.operation import Nothing, operation
from l2sync.gate.http.roles import Role
from l2sync.schema.queues import (
    RETRY_DELAY_S,
    AffectedInfo,
    ClearQueueQuery,
    FreeMessageQuery,
    NameQueueQuery,
    Number,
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
from l2sync.schema.shown import ShownMessage, shown_message

from .places import Base64
from .trees import Done

_Token = Annotated[int, msgspec.Meta(ge=1, le=2**63 - 1)]


class ToSend(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """``payload_base64`` is for what isn't text. Receivers get ``sender`` and ``id``, two numbers of your choice."""

    queue: QueueId
    payload: str = ""
    payload_base64: Base64 | None = None
    sender: Number = 0
    id: Number = 0


class ToReceive(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """``lease_s``: for how long nobody else gets the message. ``wait_s``: how long to wait if there is none.

    ``dead``: get one of the dead-letter queue. ``max_deliveries``: a message that was delivered so often, and is not
    freed this time either, goes there; 0: never.
    """

    queue: QueueId
    lease_s: Annotated[float, msgspec.Meta(ge=1, le=86400)] = 60
    wait_s: Annotated[float, msgspec.Meta(ge=0, le=60)] = 0
    dead: bool = False
    max_deliveries: Annotated[int, msgspec.Meta(ge=0, le=2**31)] = 0


class Received(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A message that was received, by its token."""

    token: _Token


class ToReturn(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """``retry_delay_s``: how long the message waits after its first delivery. It doubles with each further one."""

    token: _Token
    retry_delay_s: Annotated[float, msgspec.Meta(ge=0, le=86400)] = RETRY_DELAY_S


class ToClear(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """``dead``: delete the dead letters instead."""

    queue: QueueId
    dead: bool = False


class ToRedrive(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Without ``queue``: all queues."""

    queue: QueueId | None = None


class ToName(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A queue's name. Without ``number``, the name is removed."""

    name: Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
    number: Number | None = None


class Queues:
    """The operations. ``agent`` is asked, and ``receiving`` for messages."""

    def __init__(self, agent: TrioClient, receiving: QueueReceiver) -> None:
        self._agent, self._receiving = agent, receiving

    @operation("GET", "/queues", Role.READ, large=True)
    async def queues(self, given: Nothing) -> tuple[QueueInfo, ...]:
        """List the queues that have messages or a name."""
        return (await self._agent.ask(QueuesQuery(), QueuesInfo)).queues

    @operation("POST", "/queues/send", Role.OPERATE, routine=True)
    async def send(self, given: ToSend) -> Done:
        """Put a message at the end of a queue. It outlives the loss of any host."""
        payload = given.payload.encode() if given.payload_base64 is None else given.payload_base64
        query = SendMessageQuery(given.queue, payload, given.sender, given.id)
        return Done((await self._agent.request(query)).text)

    @operation("POST", "/queues/receive", Role.OPERATE, routine=True)
    async def receive(self, given: ToReceive) -> ShownMessage:
        """Get the first message that nobody else has. Free it in time, or another client gets it."""
        holder = f"client {secrets.token_hex(8)}"
        query = ReceiveMessageQuery(given.queue, holder, given.lease_s, given.wait_s, given.dead, given.max_deliveries)
        return shown_message(await self._receiving.receive(query))

    @operation("POST", "/queues/renew", Role.OPERATE, routine=True)
    async def renew(self, given: Received) -> Done:
        """Keep a message for another lease_s from now."""
        return await self._done(RenewMessageQuery(given.token))

    @operation("POST", "/queues/free", Role.OPERATE, routine=True)
    async def free(self, given: Received) -> Done:
        """Delete a message, because the work is done."""
        return await self._done(FreeMessageQuery(given.token))

    @operation("POST", "/queues/return", Role.OPERATE, routine=True)
    async def give_back(self, given: ToReturn) -> Done:
        """Give a message back, because the work has failed. It is delivered again after a delay."""
        return await self._done(ReturnMessageQuery(given.token, given.retry_delay_s))

    @operation("POST", "/queues/clear", Role.OPERATE)
    async def clear(self, given: ToClear) -> AffectedInfo:
        """Delete the messages of a queue that nobody has."""
        return await self._agent.ask(ClearQueueQuery(given.queue, given.dead), AffectedInfo)

    @operation("POST", "/queues/redrive", Role.OPERATE)
    async def redrive(self, given: ToRedrive) -> AffectedInfo:
        """Move all dead letters back into their queue, in one atomic change."""
        return await self._agent.ask(RedriveQueueQuery(given.queue), AffectedInfo)

    @operation("POST", "/queues/name", Role.OPERATE)
    async def name(self, given: ToName) -> Done:
        """Give a queue a name, or remove the name."""
        return await self._done(NameQueueQuery(given.name, given.number))

    async def _done(self, query: FreeMessageQuery | RenewMessageQuery | ReturnMessageQuery | NameQueueQuery) -> Done:
        return Done((await self._agent.request(query)).text)
