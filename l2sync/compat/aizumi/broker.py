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

BROKER = 5000
"""The broker's own address."""
_ANSWERS = {
    "MSG_SEND_REQ": "MSG_SEND_ACK",
    "MSG_RECV_REQ": "MSG_RECV_ACK",
    "MSG_FREE_REQ": "MSG_FREE_ACK",
    "MSG_HELO_REQ": "MSG_HELO_ACK",
    "MSG_STAT_REQ": "MSG_STAT_RES",
    "MSG_GBYE_REQ": "MSG_GBYE_ACK",
}
_UNFIT = ("MSG_PUSH_REQ", "MSG_PUSH_ACK", *_ANSWERS.values())
"""Types that exist, and that no client may send."""
Answer: TypeAlias = dict[str, object]


class Request(msgspec.Struct, frozen=True):
    """A request. ``saddr`` is the sender's address, and ``id`` the number that he has given the message.

    ``wait_ms``: how long to wait if there is no message. The existing broker does not have it.
    """

    msg_type: str
    saddr: Number
    daddr: Number
    id: Number | None = None
    payload: str | None = None
    wait_ms: Annotated[int, msgspec.Meta(ge=0, le=60_000)] = 0


_request = json_decoder(Request)


class Refusal(Exception):
    """A request can't be met. The code is that of the answer."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(text)
        self.code = code

    def answer(self) -> Answer:
        """What the client gets. The existing broker has the same answer, but for the text."""
        return {**answer("MSG_SEND_REQ", code=self.code), "text": str(self)}


def answer(kind: str, source: int = 0, to: int = 0, number: int = 0, payload: str = "", code: int = 200) -> Answer:
    """An answer. All fields are always there."""
    status = HTTPStatus(code).phrase
    return {
        "code": code,
        "status": status,
        "msg_type": kind,
        "saddr": source,
        "daddr": to,
        "id": number,
        "payload": payload,
    }


def read_request(body: bytes) -> Request:
    """Raises Refusal if it is none."""
    try:
        request = _request(body)
    except (msgspec.DecodeError, ValueError) as error:
        raise Refusal(400, f"this is no request: {error}") from None
    if request.msg_type not in (*_ANSWERS, *_UNFIT):
        raise Refusal(400, f"msg_type: {request.msg_type[:40]!r} is none of {', '.join(_ANSWERS)}")
    return request


class Broker:
    """Answers requests. The queue of an address is the one with that number."""

    def __init__(self, agent: TrioClient, receiving: QueueReceiver) -> None:
        self._agent, self._receiving = agent, receiving

    async def act(self, request: Request) -> Answer:
        """Do what is asked. Raises Refusal."""
        if request.msg_type in _UNFIT:
            raise Refusal(400, f"{request.msg_type} is not supported: send one of {', '.join(_ANSWERS)}")
        try:
            return await self._act(request)
        except NoAgent as error:
            raise Refusal(500, str(error)) from None
        except RequestFailed as error:
            missing = error.code == "failed" and request.msg_type == "MSG_FREE_REQ"
            raise Refusal(404 if missing else 500, str(error)) from None

    async def _act(self, request: Request) -> Answer:
        payload = ""
        match request.msg_type:
            case "MSG_SEND_REQ":
                await self._send(request)
            case "MSG_RECV_REQ":
                return await self._receive(request)
            case "MSG_FREE_REQ":
                if request.id is None:
                    raise Refusal(400, "id is missing: it says which message is done")
                await self._agent.request(FreeMessageByIdQuery(request.saddr, _holder(request), request.id))
            case "MSG_GBYE_REQ":
                await self._agent.request(LeaveQueueQuery(request.saddr, _holder(request)))
            case kind:
                # A greeting too is answered only by a broker that can do something for the client.
                found = await self._agent.ask(QueuesQuery(), QueuesInfo)
                payload = _statistics(found) if kind == "MSG_STAT_REQ" else ""
        return answer(_ANSWERS[request.msg_type], BROKER, request.saddr, request.id or 0, payload)

    async def _send(self, request: Request) -> None:
        if request.payload is None:
            raise Refusal(400, "payload is missing")
        payload = request.payload.encode()
        if len(payload) > MAX_PAYLOAD:
            raise Refusal(413, f"payload: a message has {MAX_PAYLOAD} bytes at the most")
        await self._agent.request(SendMessageQuery(request.daddr, payload, request.saddr, request.id or 0))

    async def _receive(self, request: Request) -> Answer:
        query = ReceiveMessageQuery(request.saddr, _holder(request), wait_s=request.wait_ms / 1000)
        found = await self._receiving.receive(query)
        if not found.token:
            return answer("MSG_SEND_REQ", code=404)
        text = found.payload.decode(errors="replace")
        told = answer("MSG_RECV_ACK", found.sender, request.saddr, found.id, text)
        exact = text.encode() == found.payload
        return told if exact else {**told, "payload_base64": base64.b64encode(found.payload).decode()}


def _holder(request: Request) -> str:
    """An address is the same client at all gates, so that it can go on at another one."""
    return f"address {request.saddr}"


def _statistics(found: QueuesInfo) -> str:
    sizes = [one.waiting + one.held for one in found.queues]
    return json.dumps({"messages": sum(sizes), "queues": len(sizes), "fullest": max(sizes, default=0)})
