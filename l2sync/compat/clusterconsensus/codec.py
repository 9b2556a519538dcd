"""JSON codec for the clusterconsensus protocol, `POST /_clusterc/<cluster>/<verb>`. No I/O.

The specification of clusterconsensus and its Go implementation name fields differently. Both are read, in any case:

============ ================ =======================
message      implementation   specification
============ ================ =======================
sequence     ``Sequence``     ``seq``
changes      ``Changes``      ``chg``
snapshot     ``Snapshot``     ``snap``
vote         ``Accepted``     ``acceptedInstance``
refused      ``Accepted``     ``fail`` (its opposite)
============ ================ =======================

Requests use the implementation's names, replies both. l2sync members add fields, which clusterconsensus
ignores: ``Group``, ``Sender``, ``Incarnation`` and others. A peer without them is **foreign**: its incarnation is 0.
See docs/compat/clusterconsensus.md.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from l2sync.consensus.messages import (
    Accept,
    Accepted,
    AddMember,
    Changes,
    Entry,
    Envelope,
    Fault,
    Member,
    Message,
    Prepare,
    Promise,
    RemoveMember,
    Snapshot,
    Staged,
    Start,
    Submit,
    Submitted,
    Value,
)

from .json_types import (
    MAX_NUMBER,
    ReplyFields,
    RequestFields,
    decode,
    from_base64,
    strip_surrogates,
    to_base64,
    to_base64_list,
)

VERBS = ("prepare", "accept", "addmember", "rmmember", "start", "submit")
_NEWER_INSTANCE = re.compile(r"Instance \d+ less than current \((\d+)\)")
"""The error text with which clusterconsensus reports a later instance."""
_FAULTS = {str(fault): fault for fault in Fault}
_Object = dict[str, Any]


class BadRequest(Exception):
    """An undecodable request. The reply is ``status`` 500 with ``body``."""

    status = 500

    def __init__(self, code: str, reason: str) -> None:
        super().__init__(reason)
        self.body = _to_json({"Code": code, "Err": f"{code}: {reason}"})


class BadReply(Exception):
    """An undecodable reply. The message counts as lost."""


class Request(NamedTuple):
    """An encoded request. The verb is the last segment of the URL path."""

    verb: str
    body: bytes


def is_standard_request(message: Message) -> bool:
    """Whether clusterconsensus understands this request. It would mistake a pre-vote probe for a real election."""
    return isinstance(message, Accept | Start) or (isinstance(message, Prepare) and not message.probe)


def with_urls(envelope: Envelope, urls: Mapping[str, str]) -> Envelope:
    """The same message with URLs instead of node names, for a member that is not on the segment."""

    def with_url(member: Member) -> Member:
        return member._replace(address=urls.get(member.address, member.address))

    message = envelope.message
    if isinstance(message, Start):
        message = replace(message, participants=tuple(map(with_url, message.participants)))
    elif isinstance(message, Accept) and isinstance(message.value, AddMember):
        message = replace(message, value=AddMember(with_url(message.value.member)))
    elif isinstance(message, Accept) and isinstance(message.value, RemoveMember):
        address = message.value.address
        message = replace(message, value=RemoveMember(urls.get(address, address)))
    return Envelope(envelope.group, with_url(envelope.sender), message)


# --- requests --------------------------------------------------------------------------------------


def encode_request(envelope: Envelope) -> Request:
    """Encode a request. Raises ValueError if the message is an answer."""
    group, sender, message = envelope
    extensions: _Object = {"Group": group, "Sender": _address(sender)}
    match message:
        case Prepare(instance, sequence, probe, offset):
            fields = {"Instance": instance, "Master": _address(sender), "Known": sequence, "Probe": probe}
            fields |= {"Offset": offset}
            return Request("prepare", _to_json(fields | extensions))
        case Accept(instance, sequence, value, chosen, number, here):
            fields = {"Instance": instance, "Sequence": sequence}
            if isinstance(value, AddMember):
                fields |= {"Mem": _address(value.member)}
            elif isinstance(value, RemoveMember):
                fields |= {"Mem": {"Addr": value.address}, "Rejoins": value.rejoins}
            else:
                fields |= {"Changes": [] if value is None else to_base64_list(value.changes), "Empty": value is None}
            fields |= {"Chosen": list(map(_entry, chosen)), "Round": number, "Here": here}
            return Request(message.verb, _to_json(fields | extensions))
        case Start():
            fields = {
                "Instance": message.instance,
                "Sequence": message.sequence,
                "Cluster": message.cluster,
                "Self": _address(message.member),
                "Master": _address(sender),
                "Participants": list(map(_address, message.participants)),
                "Snapshot": to_base64(message.snapshot),
                "Awaited": message.awaited,
                "Round": message.round,
                "Offset": message.offset,
                "Size": message.size,
            }
            return Request("start", _to_json(fields | extensions))
        case Submit(client, number, body, what):
            fields = {"Changes": [to_base64(body)], "Client": client, "Number": number, "What": what}
            return Request("submit", _to_json(fields | extensions))
    raise ValueError(f"{type(message).__name__} is a reply")


def decode_request(verb: str, body: bytes) -> Envelope:
    """Decode a request. Raises BadRequest.

    A foreign sender names itself only in ``prepare`` and ``start``; otherwise the address is empty. A foreign
    ``submit`` becomes a `Submit` of client 0 without its changes, or a read if it has none, like a ping.
    """
    if not body:
        raise BadRequest("ERR_IO", "the request has no body")
    try:
        fields = decode(body, RequestFields)
        return Envelope(fields.group, (fields.sender or fields.master).member(), _request(verb, fields))
    except ValueError as error:
        raise BadRequest("ERR_ENCODING", f"the body can't be decoded: {error}") from None


def _request(verb: str, fields: RequestFields) -> Message:
    instance, sequence = min(fields.instance, MAX_NUMBER), min(fields.sequence, MAX_NUMBER)
    if verb == "prepare":
        return Prepare(instance, fields.known, fields.probe, fields.offset)
    if verb == "start":
        members = tuple(item.member() for item in fields.participants)
        awaited = tuple(map(strip_surrogates, fields.awaited))
        return Start(
            instance,
            sequence,
            strip_surrogates(fields.cluster),
            fields.me.member(),
            members,
            from_base64(fields.snapshot),
            awaited,
            fields.round,
            fields.offset or 0,
            fields.size,
        )
    if verb == "submit":
        changes = tuple(map(from_base64, fields.changes))
        if fields.sender is None:
            return Submit(0, 0, b"", "change" if changes else "question")
        if len(changes) != 1:
            raise ValueError("a request has one change")
        return Submit(fields.client, fields.number, changes[0], fields.what)
    member = fields.mem.member()
    value: Value | None
    if verb == "addmember":
        value = AddMember(member)
    elif verb == "rmmember":
        value = RemoveMember(member.address, fields.rejoins)
    else:
        # An empty accept of a foreign master only confirms it.
        empty = fields.empty or (fields.sender is None and not fields.changes)
        value = None if empty else Changes(tuple(map(from_base64, fields.changes)))
    return Accept(
        instance,
        sequence,
        value,
        tuple(item.entry() for item in fields.chosen),
        fields.round,
        tuple(map(strip_surrogates, fields.here)),
    )


# --- replies ---------------------------------------------------------------------------------------


def encode_reply(envelope: Envelope) -> bytes:
    """Encode a reply. Its HTTP status is 200 even for a rejection. Raises ValueError if the message is a request."""
    group, sender, message = envelope
    fields: _Object
    match message:
        case Promise():
            fields = {
                "Accepted": message.accepted,
                "acceptedInstance": message.accepted,
                "Known": message.known,
                "Staged": message.staged and {"Instance": message.staged.instance, **_entry(message.staged)},
                "Chosen": list(map(_entry, message.chosen)),
                "State": message.state and _state(message.state),
                "Size": message.size,
                "Offset": message.offset,
            }
        case Accepted():
            fields = {"Newest": message.newest, "Known": message.known, "MayLead": message.may_lead}
            fields |= {"Version": message.version, "Received": message.received} | _accepted_fields(message.accepted)
        case Submitted():
            fields = _accepted_fields(message.fault is Fault.NONE) | {
                "Result": to_base64(message.result),
                "Master": {"Addr": message.master},
                "Known": message.known,
            }
        case _:
            raise ValueError(f"{type(message).__name__} is a request")
    return _to_json(fields | {"Err": _error(message.fault), "Group": group, "Sender": _address(sender)})


def decode_reply(request: Envelope, address: str, status: int, body: bytes) -> Envelope:
    """Decode the reply of the member at ``address``. Raises BadReply.

    Instance and sequence are copied from the request, because the reply lacks them.
    """
    if status != 200:
        raise BadReply(f"status {status}")
    try:
        fields = decode(body, ReplyFields)
        member = Member(address, fields.sender.incarnation if fields.sender else 0)
        return Envelope(fields.group, member, _reply(request.message, fields))
    except ValueError as error:
        raise BadReply(str(error)) from None


def error_text(body: bytes) -> str:
    """The error text of a reply that `decode_reply` has accepted."""
    return decode(body, ReplyFields).err.err


def _reply(request: Message, fields: ReplyFields) -> Message:
    # An unknown code only means that the request failed.
    fault = _FAULTS.get(fields.err.code, Fault.NONE)
    # Only l2sync members know what is decided, and may change our state by it.
    is_l2sync = fields.sender is not None and fields.sender.incarnation != 0
    if isinstance(request, Prepare):
        vote = fields.accepted or 0
        if isinstance(vote, bool):
            raise ValueError("a vote is a number")
        if fields.sender is None and vote > request.instance:
            vote += 1  # it names its own instance, and we need the next free one
        vote = min(vote, MAX_NUMBER + 1)
        if not is_l2sync:
            return Promise(request.instance, vote, request.probe, fault=fault)
        staged = fields.staged.staged() if fields.staged else None
        state = fields.state.state() if fields.state else None
        chosen = tuple(item.entry() for item in fields.chosen)
        part = state, fields.size, fields.offset
        return Promise(request.instance, vote, request.probe, fields.known or 0, staged, chosen, fault, *part)
    accepted = not fields.fail if fields.accepted is None else fields.accepted
    if not isinstance(accepted, bool):
        raise ValueError("accepted is true or false")
    if isinstance(request, Accept | Start):
        # A member without this field reports no commit index.
        known = None if fields.sender is None else fields.known
        newer = _NEWER_INSTANCE.search(fields.err.err) if fields.sender is None else None
        newest = min(int(newer[1]), MAX_NUMBER) if newer else fields.newest
        accepted = accepted and not fault
        more = fields.maylead, fields.version, fields.received
        return Accepted(request.instance, request.sequence, accepted, request.round, newest, known, fault, *more)
    if isinstance(request, Submit):
        fault = fault if accepted or fault else Fault.STATE
        master = fields.master.member().address
        return Submitted(request.client, request.number, from_base64(fields.result), fault, master, fields.known or 0)
    raise ValueError(f"{type(request).__name__} has no reply")


_REASONS = {
    Fault.STATE: "this host is no member, or not the master",
    Fault.DENIED: "the instance is older, the vote is given, or the change is not allowed",
    Fault.GAP: "an earlier entry is missing here",
    Fault.SEQUENCE: "the snapshot is older than the state here",
    Fault.ENCODING: "the state can't be decoded",
    Fault.PARTS: "further parts of the state are missing here",
    Fault.MAJORITY: "no majority has answered in time",
}


def _error(fault: Fault) -> _Object:
    return {"Code": str(fault), "Err": f"{fault}: {_REASONS[fault]}" if fault else ""}


def _accepted_fields(accepted: bool) -> _Object:
    return {"Accepted": accepted, "fail": not accepted}


# --- parts of messages -----------------------------------------------------------------------------


def _to_json(fields: _Object) -> bytes:
    return msgspec.json.encode(fields)


def _address(member: Member) -> _Object:
    return {"Addr": member.address, "Incarnation": member.incarnation}


def _state(state: Snapshot) -> _Object:
    return {
        "Sequence": state.sequence,
        "Participants": list(map(_address, state.members)),
        "Snapshot": to_base64(state.state),
        "Awaited": state.awaited,
        "Removal": state.last_removal,
    }


def _entry(entry: Entry | Staged) -> _Object:
    fields: _Object = {"Sequence": entry.sequence}
    match entry.value:
        case Changes(changes):
            return fields | {"Changes": to_base64_list(changes)}
        case AddMember(member):
            return fields | {"Add": _address(member)}
        case RemoveMember(address, rejoins):
            return fields | {"Remove": {"Addr": address}, "Rejoins": rejoins}
