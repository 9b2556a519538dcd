"""JSON codec for the messages of a mixed group. No I/O.

It differs from `codec` in two points: changes are passed on as they are, and a rejected vote has the status 500, so
that clusterconsensus does not count it.
"""

from __future__ import annotations

import msgspec

from l2sync.consensus.messages import Changes, Envelope, Fault, Member, Prepare, Promise, Submit

from .codec import BadReply, BadRequest, Request, decode_reply, decode_request, encode_reply, encode_request
from .json_types import ErrorFields, RequestFields, decode, from_base64, to_base64_list
from .mixed_group import GroupReply, GroupRequest

_PING = Submit(0, 0, b"")
"""Stands in for any submit when its reply is decoded, which does not depend on the changes."""


def encode_group_request(sender: str, message: GroupRequest) -> Request:
    """Encode a request."""
    if isinstance(message, Changes):
        return Request("submit", msgspec.json.encode({"Changes": to_base64_list(message.changes)}))
    return encode_request(Envelope(0, Member(sender), message))


def decode_group_request(verb: str, body: bytes) -> Envelope | Changes | None:
    """Decode a request; None: it is for an l2sync quorum with the same name. Changes have no sender.

    Raises BadRequest.
    """
    if verb == "submit" and body:
        try:
            fields = decode(body, RequestFields)
            return None if fields.sender else Changes(tuple(map(from_base64, fields.changes)))
        except ValueError as error:
            raise BadRequest("ERR_ENCODING", f"the body can't be decoded: {error}") from None
    envelope = decode_request(verb, body)
    return None if envelope.group or envelope.sender.incarnation else envelope


def encode_group_reply(sender: str, reply: GroupReply) -> tuple[int, bytes]:
    """Encode a reply; returns the HTTP status and the body."""
    if isinstance(reply, Promise) and reply.fault is Fault.DENIED:
        return 500, BadRequest(reply.fault, "no vote").body
    return 200, encode_reply(Envelope(0, Member(sender), reply))


def decode_group_reply(request: GroupRequest, address: str, status: int, body: bytes) -> GroupReply:
    """Decode the reply of the member at ``address``. Raises BadReply."""
    if status == 500 and isinstance(request, Prepare):
        return Promise(request.instance, 0, fault=_rejection_fault(body))
    message = _PING if isinstance(request, Changes) else request
    reply = decode_reply(Envelope(0, Member(""), message), address, status, body).message
    if not isinstance(reply, GroupReply):
        raise BadReply("this is no answer to that request")
    return reply


def _rejection_fault(body: bytes) -> Fault:
    try:
        return Fault(decode(body, ErrorFields).code) or Fault.DENIED
    except ValueError:
        raise BadReply("status 500") from None
