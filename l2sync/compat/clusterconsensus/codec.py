"""The messages of a quorum as the JSON of the written protocol, `POST /_clusterc/<cluster>/<verb>`. No I/O.

The written protocol and the program that speaks it use different names. Both are understood, in any case:

============ ================ =======================
message      the program      the written protocol
============ ================ =======================
sequence     ``Sequence``     ``seq``
changes      ``Changes``      ``chg``
snapshot     ``Snapshot``     ``snap``
vote         ``Accepted``     ``acceptedInstance``
refused      ``Accepted``     ``fail`` (its opposite)
============ ================ =======================

Requests are written as the program does. Answers have both spellings. Our own members add fields, which the program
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

from .json_types import MOST, AnswerFields, RequestFields, clean, decode, from_text, text, texts

VERBS = ("prepare", "accept", "addmember", "rmmember", "start", "submit")
_NEWER = re.compile(r"Instance \d+ less than current \((\d+)\)")
"""How the program says that it knows a later instance."""
_FAULTS = {str(fault): fault for fault in Fault}
_Object = dict[str, Any]


class BadRequest(Exception):
    """A request can't be decoded. It is answered with ``status`` 500 and ``body``."""

    status = 500

    def __init__(self, code: str, reason: str) -> None:
        super().__init__(reason)
        self.body = _pack({"Code": code, "Err": f"{code}: {reason}"})


class BadAnswer(Exception):
    """An answer can't be decoded. The message counts as lost."""


class Request(NamedTuple):
    """The verb is the last part of the path."""

    verb: str
    body: bytes


def in_written_protocol(message: Message) -> bool:
    """Whether a foreign member understands this request. It would take a probe for a candidate."""
    return isinstance(message, Accept | Start) or (isinstance(message, Prepare) and not message.probe)


def rename(envelope: Envelope, urls: Mapping[str, str]) -> Envelope:
    """The same message with URLs instead of node names, for a member that is not on the segment."""

    def named(member: Member) -> Member:
        return member._replace(address=urls.get(member.address, member.address))

    message = envelope.message
    if isinstance(message, Start):
        message = replace(message, participants=tuple(map(named, message.participants)))
    elif isinstance(message, Accept) and isinstance(message.value, AddMember):
        message = replace(message, value=AddMember(named(message.value.member)))
    elif isinstance(message, Accept) and isinstance(message.value, RemoveMember):
        address = message.value.address
        message = replace(message, value=RemoveMember(urls.get(address, address)))
    return Envelope(envelope.group, named(envelope.sender), message)


# --- requests --------------------------------------------------------------------------------------


def write_request(envelope: Envelope) -> Request:
    """Encode a request. Raises ValueError if the message is an answer."""
    group, sender, message = envelope
    ours: _Object = {"Group": group, "Sender": _address(sender)}
    match message:
        case Prepare(instance, sequence, probe, offset):
            told = {"Instance": instance, "Master": _address(sender), "Known": sequence, "Probe": probe}
            told |= {"Offset": offset}
            return Request("prepare", _pack(told | ours))
        case Accept(instance, sequence, value, chosen, number, here):
            told = {"Instance": instance, "Sequence": sequence}
            if isinstance(value, AddMember):
                told |= {"Mem": _address(value.member)}
            elif isinstance(value, RemoveMember):
                told |= {"Mem": {"Addr": value.address}, "Rejoins": value.rejoins}
            else:
                told |= {"Changes": [] if value is None else texts(value.changes), "Empty": value is None}
            told |= {"Chosen": list(map(_entry, chosen)), "Round": number, "Here": here}
            return Request(message.verb, _pack(told | ours))
        case Start():
            told = {
                "Instance": message.instance,
                "Sequence": message.sequence,
                "Cluster": message.cluster,
                "Self": _address(message.member),
                "Master": _address(sender),
                "Participants": list(map(_address, message.participants)),
                "Snapshot": text(message.snapshot),
                "Awaited": message.awaited,
                "Round": message.round,
                "Offset": message.offset,
                "Size": message.size,
            }
            return Request("start", _pack(told | ours))
        case Submit(client, number, body, what):
            told = {"Changes": [text(body)], "Client": client, "Number": number, "What": what}
            return Request("submit", _pack(told | ours))
    raise ValueError(f"{type(message).__name__} is an answer")


def read_request(verb: str, body: bytes) -> Envelope:
    """Decode a request. Raises BadRequest.

    Of a foreign sender, only a candidate and the sender of a state name themselves. Otherwise the address is empty. A
    foreign ``submit`` becomes a `Submit` of client 0 without its changes: a question if it has none, as a ping has.
    """
    if not body:
        raise BadRequest("ERR_IO", "the request has no body")
    try:
        told = decode(body, RequestFields)
        return Envelope(told.group, (told.sender or told.master).member(), _request(verb, told))
    except ValueError as error:
        raise BadRequest("ERR_ENCODING", f"the body can't be decoded: {error}") from None


def _request(verb: str, told: RequestFields) -> Message:
    instance, sequence = min(told.instance, MOST), min(told.sequence, MOST)
    if verb == "prepare":
        return Prepare(instance, told.known, told.probe, told.offset)
    if verb == "start":
        members = tuple(one.member() for one in told.participants)
        awaited = tuple(map(clean, told.awaited))
        return Start(
            instance,
            sequence,
            clean(told.cluster),
            told.me.member(),
            members,
            from_text(told.snapshot),
            awaited,
            told.round,
            told.offset or 0,
            told.size,
        )
    if verb == "submit":
        changes = tuple(map(from_text, told.changes))
        if told.sender is None:
            return Submit(0, 0, b"", "change" if changes else "question")
        if len(changes) != 1:
            raise ValueError("a request has one change")
        return Submit(told.client, told.number, changes[0], told.what)
    member = told.mem.member()
    value: Value | None
    if verb == "addmember":
        value = AddMember(member)
    elif verb == "rmmember":
        value = RemoveMember(member.address, told.rejoins)
    else:
        # An empty accept of a foreign master only confirms it.
        empty = told.empty or (told.sender is None and not told.changes)
        value = None if empty else Changes(tuple(map(from_text, told.changes)))
    return Accept(
        instance, sequence, value, tuple(one.entry() for one in told.chosen), told.round, tuple(map(clean, told.here))
    )


# --- answers ---------------------------------------------------------------------------------------


def write_answer(envelope: Envelope) -> bytes:
    """Encode an answer. Its status is 200, also if it is a refusal. Raises ValueError if the message is a request."""
    group, sender, message = envelope
    told: _Object
    match message:
        case Promise():
            told = {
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
            told = {"Newest": message.newest, "Known": message.known, "MayLead": message.may_lead}
            told |= {"Version": message.version, "Received": message.received} | _verdict(message.accepted)
        case Submitted():
            told = _verdict(message.fault is Fault.NONE) | {
                "Result": text(message.result),
                "Master": {"Addr": message.master},
                "Known": message.known,
            }
        case _:
            raise ValueError(f"{type(message).__name__} is a request")
    return _pack(told | {"Err": _error(message.fault), "Group": group, "Sender": _address(sender)})


def read_answer(request: Envelope, address: str, status: int, body: bytes) -> Envelope:
    """Decode the answer of the member at ``address``. Raises BadAnswer.

    The numbers of the request are repeated in the message, because the answer does not have them.
    """
    if status != 200:
        raise BadAnswer(f"status {status}")
    try:
        told = decode(body, AnswerFields)
        member = Member(address, told.sender.incarnation if told.sender else 0)
        return Envelope(told.group, member, _answer(request.message, told))
    except ValueError as error:
        raise BadAnswer(str(error)) from None


def error_text(body: bytes) -> str:
    """The text of the error in an answer that `read_answer` has decoded."""
    return decode(body, AnswerFields).err.err


def _answer(asked: Message, told: AnswerFields) -> Message:
    # A code that no member of ours gives says no more than that the request has failed.
    fault = _FAULTS.get(told.err.code, Fault.NONE)
    # Only members of ours know what is decided, and may change our state by it.
    ours = told.sender is not None and told.sender.incarnation != 0
    if isinstance(asked, Prepare):
        vote = told.accepted or 0
        if isinstance(vote, bool):
            raise ValueError("a vote is a number")
        if told.sender is None and vote > asked.instance:
            vote += 1  # it names its own instance, and we need the next free one
        vote = min(vote, MOST + 1)
        if not ours:
            return Promise(asked.instance, vote, asked.probe, fault=fault)
        staged = told.staged.staged() if told.staged else None
        state = told.state.state() if told.state else None
        chosen = tuple(one.entry() for one in told.chosen)
        part = state, told.size, told.offset
        return Promise(asked.instance, vote, asked.probe, told.known or 0, staged, chosen, fault, *part)
    done = not told.fail if told.accepted is None else told.accepted
    if not isinstance(done, bool):
        raise ValueError("accepted is true or false")
    if isinstance(asked, Accept | Start):
        # A member without this field tells no commit point.
        known = None if told.sender is None else told.known
        newer = _NEWER.search(told.err.err) if told.sender is None else None
        newest = min(int(newer[1]), MOST) if newer else told.newest
        done = done and not fault
        more = told.maylead, told.version, told.received
        return Accepted(asked.instance, asked.sequence, done, asked.round, newest, known, fault, *more)
    if isinstance(asked, Submit):
        fault = fault if done or fault else Fault.STATE
        master = told.master.member().address
        return Submitted(asked.client, asked.number, from_text(told.result), fault, master, told.known or 0)
    raise ValueError(f"{type(asked).__name__} has no answer")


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


def _verdict(accepted: bool) -> _Object:
    return {"Accepted": accepted, "fail": not accepted}


# --- parts of messages -----------------------------------------------------------------------------


def _pack(told: _Object) -> bytes:
    return msgspec.json.encode(told)


def _address(member: Member) -> _Object:
    return {"Addr": member.address, "Incarnation": member.incarnation}


def _state(state: Snapshot) -> _Object:
    return {
        "Sequence": state.sequence,
        "Participants": list(map(_address, state.members)),
        "Snapshot": text(state.state),
        "Awaited": state.awaited,
        "Removal": state.last_removal,
    }


def _entry(entry: Entry | Staged) -> _Object:
    told: _Object = {"Sequence": entry.sequence}
    match entry.value:
        case Changes(changes):
            return told | {"Changes": texts(changes)}
        case AddMember(member):
            return told | {"Add": _address(member)}
        case RemoveMember(address, rejoins):
            return told | {"Remove": {"Addr": address}, "Rejoins": rejoins}
