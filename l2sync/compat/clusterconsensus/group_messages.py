"""The messages of a group whose master may be another program, as the JSON of the written protocol. No I/O.

They are written and read as those of a quorum (`consensus_http`), but for two: changes are passed on as they are, and a
refusal to vote has the status 500, so that the program does not count it.
"""

from __future__ import annotations

import msgspec

from l2sync.consensus.messages import Changes, Envelope, Fault, Member, Prepare, Promise, Submit

from .codec import BadAnswer, BadRequest, Request, read_answer, read_request, write_answer, write_request
from .json_types import ErrorFields, RequestFields, decode, from_text, texts
from .mixed_group import GroupReply, GroupRequest

_PING = Submit(0, 0, b"")
"""A submit whose answer is read. The answer does not depend on the changes."""


def write_group_request(sender: str, message: GroupRequest) -> Request:
    """Encode a request."""
    if isinstance(message, Changes):
        return Request("submit", msgspec.json.encode({"Changes": texts(message.changes)}))
    return write_request(Envelope(0, Member(sender), message))


def read_group_request(verb: str, body: bytes) -> Envelope | Changes | None:
    """Decode a request; None: it is for a quorum of ours with the same name. Changes have no sender.

    Raises BadRequest.
    """
    if verb == "submit" and body:
        try:
            told = decode(body, RequestFields)
            return None if told.sender else Changes(tuple(map(from_text, told.changes)))
        except ValueError as error:
            raise BadRequest("ERR_ENCODING", f"the body can't be decoded: {error}") from None
    envelope = read_request(verb, body)
    return None if envelope.group or envelope.sender.incarnation else envelope


def write_group_answer(sender: str, reply: GroupReply) -> tuple[int, bytes]:
    """Encode an answer; returns its status, too."""
    if isinstance(reply, Promise) and reply.fault is Fault.DENIED:
        return 500, BadRequest(reply.fault, "no vote").body
    return 200, write_answer(Envelope(0, Member(sender), reply))


def read_group_answer(asked: GroupRequest, address: str, status: int, body: bytes) -> GroupReply:
    """Decode the answer of the member at ``address``. Raises BadAnswer."""
    if status == 500 and isinstance(asked, Prepare):
        return Promise(asked.instance, 0, fault=_refusal(body))
    message = _PING if isinstance(asked, Changes) else asked
    answered = read_answer(Envelope(0, Member(""), message), address, status, body).message
    if not isinstance(answered, GroupReply):
        raise BadAnswer("this is no answer to that request")
    return answered


def _refusal(body: bytes) -> Fault:
    try:
        return Fault(decode(body, ErrorFields).code) or Fault.DENIED
    except ValueError:
        raise BadAnswer("status 500") from None
