"""The JSON protocol of the message broker aizumi: each address has a queue of its own (docs/compat/aizumi.md)."""

from __future__ import annotations

import base64
import json
from http import HTTPStatus
from typing import Annotated, TypeAlias

import msgspec

from l2sync.base.decoders import json_decoder
from l2sync.client.errors import NoAgent, RequestFailed
from l2sync.client.queue_receiver import QueueReceiver
from l2sync.client.trio_client import TrioClient
from l2sync.schema.queues import (
    MAX_PAYLOAD,
    FreeMessageByIdQuery,
    LeaveQueueQuery,
    Number,
    QueuesInfo,
    QueuesQuery,
    ReceiveMessageQuery,
    SendMessageQuery,
)

BROKER_ADDRESS = 5000
"""The broker's own address."""
_REPLY_TYPES = {
    "MSG_SEND_REQ": "MSG_SEND_ACK",
    "MSG_RECV_REQ": "MSG_RECV_ACK",
    "MSG_FREE_REQ": "MSG_FREE_ACK",
    "MSG_HELO_REQ": "MSG_HELO_ACK",
    "MSG_STAT_REQ": "MSG_STAT_RES",
    "MSG_GBYE_REQ": "MSG_GBYE_ACK",
}
_UNSUPPORTED_TYPES = ("MSG_PUSH_REQ", "MSG_PUSH_ACK", *_REPLY_TYPES.values())
"""Types that exist, and that no client may send."""
Reply: TypeAlias = dict[str, object]


class Request(msgspec.Struct, frozen=True):
    """A request. ``saddr`` is the sender's address, and ``id`` the number that it has given the message.

    ``wait_ms``: how long to wait if there is no message. An extension that aizumi lacks.
    """

    msg_type: str
    saddr: Number
    daddr: Number
    id: Number | None = None
    payload: str | None = None
    wait_ms: Annotated[int, msgspec.Meta(ge=0, le=60_000)] = 0


_decode_request = json_decoder(Request)


class BrokerError(Exception):
    """A rejected request. ``code`` is the reply's status code."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(text)
        self.code = code

    def reply(self) -> Reply:
        """The error reply. aizumi sends the same, without ``text``."""
        return {**make_reply("MSG_SEND_REQ", code=self.code), "text": str(self)}


def make_reply(
    kind: str, source: int = 0, destination: int = 0, number: int = 0, payload: str = "", code: int = 200
) -> Reply:
    """Build a reply. All fields are always present."""
    status = HTTPStatus(code).phrase
    return {
        "code": code,
        "status": status,
        "msg_type": kind,
        "saddr": source,
        "daddr": destination,
        "id": number,
        "payload": payload,
    }


def decode_request(body: bytes) -> Request:
    """Decode a request body. Raises BrokerError."""
    try:
        request = _decode_request(body)
    except (msgspec.DecodeError, ValueError) as error:
        raise BrokerError(400, f"this is no request: {error}") from None
    if request.msg_type not in (*_REPLY_TYPES, *_UNSUPPORTED_TYPES):
        raise BrokerError(400, f"msg_type: {request.msg_type[:40]!r} is none of {', '.join(_REPLY_TYPES)}")
    return request


class Broker:
    """Handles aizumi requests. Each address maps to the queue with that number."""

    def __init__(self, agent: TrioClient, receiver: QueueReceiver) -> None:
        self._agent, self._receiver = agent, receiver

    async def handle(self, request: Request) -> Reply:
        """Execute a request. Raises BrokerError."""
        if request.msg_type in _UNSUPPORTED_TYPES:
            raise BrokerError(400, f"{request.msg_type} is not supported: send one of {', '.join(_REPLY_TYPES)}")
        try:
            return await self._dispatch(request)
        except NoAgent as error:
            raise BrokerError(500, str(error)) from None
        except RequestFailed as error:
            missing = error.code == "failed" and request.msg_type == "MSG_FREE_REQ"
            raise BrokerError(404 if missing else 500, str(error)) from None

    async def _dispatch(self, request: Request) -> Reply:
        payload = ""
        match request.msg_type:
            case "MSG_SEND_REQ":
                await self._send(request)
            case "MSG_RECV_REQ":
                return await self._receive(request)
            case "MSG_FREE_REQ":
                if request.id is None:
                    raise BrokerError(400, "id is missing: it says which message is done")
                await self._agent.request(FreeMessageByIdQuery(request.saddr, _holder(request), request.id))
            case "MSG_GBYE_REQ":
                await self._agent.request(LeaveQueueQuery(request.saddr, _holder(request)))
            case kind:
                # A greeting too is answered only by a broker that can do something for the client.
                info = await self._agent.ask(QueuesQuery(), QueuesInfo)
                payload = _statistics(info) if kind == "MSG_STAT_REQ" else ""
        return make_reply(_REPLY_TYPES[request.msg_type], BROKER_ADDRESS, request.saddr, request.id or 0, payload)

    async def _send(self, request: Request) -> None:
        if request.payload is None:
            raise BrokerError(400, "payload is missing")
        payload = request.payload.encode()
        if len(payload) > MAX_PAYLOAD:
            raise BrokerError(413, f"payload: a message has {MAX_PAYLOAD} bytes at the most")
        await self._agent.request(SendMessageQuery(request.daddr, payload, request.saddr, request.id or 0))

    async def _receive(self, request: Request) -> Reply:
        query = ReceiveMessageQuery(request.saddr, _holder(request), wait_s=request.wait_ms / 1000)
        message = await self._receiver.receive(query)
        if not message.token:
            return make_reply("MSG_SEND_REQ", code=404)
        text = message.payload.decode(errors="replace")
        reply = make_reply("MSG_RECV_ACK", message.sender, request.saddr, message.id, text)
        exact = text.encode() == message.payload
        return reply if exact else {**reply, "payload_base64": base64.b64encode(message.payload).decode()}


def _holder(request: Request) -> str:
    """The holder name of a client. It is the same at all gates, so that the client can fail over."""
    return f"address {request.saddr}"


def _statistics(info: QueuesInfo) -> str:
    sizes = [queue.waiting + queue.held for queue in info.queues]
    return json.dumps({"messages": sum(sizes), "queues": len(sizes), "fullest": max(sizes, default=0)})
