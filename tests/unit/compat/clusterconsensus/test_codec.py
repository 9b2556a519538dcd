"""The quorum's messages over HTTP: both dialects of clusterconsensus are understood."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from l2sync.compat.clusterconsensus.codec import (
    VERBS,
    BadReply,
    BadRequest,
    decode_reply,
    decode_request,
    encode_reply,
    encode_request,
)
from l2sync.consensus import Envelope, Fault, Member, Message, pack_message, unpack_message
from l2sync.consensus.foreign import is_foreign, refuse
from l2sync.consensus.messages import (
    Accept,
    Accepted,
    AddMember,
    Changes,
    Entry,
    Prepare,
    Promise,
    RemoveMember,
    Snapshot,
    Staged,
    Start,
    Submit,
    Submitted,
)

from .recordings import Exchange, load, read_as_program

CASES = load()
US, THEM = Member("http://10.0.0.1:10000", 7), Member("http://10.82.0.21:9000")
ENTRIES = (
    Entry(4, Changes((b"a", b""))),
    Entry(5, AddMember(Member("c", 5))),
    Entry(6, RemoveMember("c", rejoins=True)),
)
STATE = Snapshot(99, (US, Member("web2", 5)), ("web4",), 7, b"state")
REQUESTS: list[Message] = [
    Prepare(3, 9, probe=True),
    Prepare(3, 9),
    Accept(3, 9, None, ENTRIES, 12),
    Accept(3, 9, Changes(()), here=("web1", "http://witness:10000")),
    Accept(3, 9, Changes((b"\xff", b"b"))),
    Accept(3, 9, AddMember(Member("web2", 1 << 62))),
    Accept(3, 9, RemoveMember("web2")),
    Accept(3, 9, RemoveMember("web2", rejoins=True)),
    Start(3, 9, "cluster1", US, (US, THEM), b"state", ("web4",), 8),
    Submit(1 << 62, 5, b"body", "question"),
]


@pytest.mark.parametrize("message", REQUESTS, ids=lambda message: type(message).__name__)
def test_our_members_understand_each_others_requests(message: Message) -> None:
    verb, body = encode_request(Envelope(77, US, message))
    assert verb in VERBS
    assert decode_request(verb, body) == Envelope(77, US, message)


@pytest.mark.parametrize(
    ("asked", "answer"),
    [
        (Prepare(3, 9, True), Promise(3, 3, True, 8, Staged(2, 9, Changes((b"x",))), ENTRIES)),
        (Prepare(3, 9), Promise(3, 8, False, 8, fault=Fault.DENIED)),
        (Prepare(3, 9, True), Promise(3, 4, True, 99, fault=Fault.GAP, state=STATE)),
        (Prepare(3, 9, True, 50), Promise(3, 4, True, 99, fault=Fault.GAP, state=STATE, size=99, offset=50)),
        (Accept(3, 9, round=5), Accepted(3, 9, True, 5, 3, 8)),
        (Accept(3, 9, round=5), Accepted(3, 9, True, 5, 3, 8, may_lead=False)),
        (Accept(3, 9, round=5), Accepted(3, 9, False, 5, 4, None, Fault.GAP)),
        (Accept(3, 9, round=5), Accepted(3, 9, False, 5, 4, 8, Fault.PARTS, version=1, received=70)),
        (Submit(5, 6, b"x"), Submitted(5, 6, b"\0result", Fault.NONE, "web1", 9)),
        (Submit(5, 6, b"x"), Submitted(5, 6, b"", Fault.STATE, "web1", 9)),
    ],
    ids=str,
)
def test_our_members_understand_each_others_answers(asked: Message, answer: Message) -> None:
    request = Envelope(77, Member("web3", 9), asked)
    assert decode_reply(request, US.address, 200, encode_reply(Envelope(77, US, answer))) == Envelope(77, US, answer)


def test_a_foreign_member_cannot_tell_us_what_is_decided() -> None:
    """Given an answer with all that a witness may say, when another program gives it, then only its vote counts."""
    asked = Envelope(77, US, Prepare(3, 9))
    lies = Promise(3, 3, False, 99, Staged(2, 9, Changes((b"x",))), ENTRIES, Fault.NONE, STATE)
    body = encode_reply(Envelope(77, THEM, lies))
    assert decode_reply(asked, THEM.address, 200, body).message == Promise(3, 3)


def test_the_example_in_the_documentation_is_what_is_sent() -> None:
    page = (Path(__file__).parents[4] / "docs/compat/clusterconsensus.md").read_text()
    asked = Envelope(77, Member("web1", 5), Accept(3, 58, Changes((b"a change",)), (), 412, ("web1",)))
    answer = Accepted(3, 58, True, 412, 3, 57, may_lead=False, version=1)
    assert f"\n{encode_request(asked).body.decode()}\n" in page
    assert f"\n{encode_reply(Envelope(77, Member('http://192.0.2.9:10000', 9), answer)).decode()}\n" in page


# --- clusterconsensus --------------------------------------------------


def is_a_request(exchange: Exchange) -> bool:
    return exchange.method == "POST" and exchange.verb in VERBS


@pytest.mark.parametrize("case", CASES)
def test_each_recorded_request_is_understood_or_refused_with_the_same_code(case: str) -> None:
    for exchange in filter(is_a_request, CASES[case]):
        try:
            envelope = decode_request(exchange.verb, exchange.request)
        except BadRequest as error:
            assert exchange.by_program, exchange
            assert error.status == exchange.status, exchange
            assert json.loads(error.body)["Code"] == json.loads(exchange.answer)["Code"], exchange
        else:
            assert exchange.status == 200 or not exchange.by_program, exchange
            assert is_foreign(envelope.sender)


@pytest.mark.parametrize("case", CASES)
def test_ours_answers_each_recorded_request_so_that_clusterconsensus_understands_it(case: str) -> None:
    """It never gets a vote, also where clusterconsensus itself has voted twice. And nothing of it is accepted."""
    for exchange in filter(is_a_request, CASES[case]):
        try:
            asked = decode_request(exchange.verb, exchange.request).message
        except BadRequest:
            continue
        answer = encode_reply(Envelope(77, US, refuse(asked, instance=3, is_master=False))).decode()
        if isinstance(asked, Prepare):
            parsed = read_as_program(answer, accepted=int, err=dict)
            assert parsed["accepted"] > max(3, asked.instance), "anything else is a vote for clusterconsensus"
        else:
            parsed = read_as_program(answer, accepted=bool, err=dict)
            assert not parsed["accepted"]
        assert parsed["err"]["Code"] in ("ERR_DENIED", "ERR_STATE")


@pytest.mark.parametrize("case", CASES)
def test_each_recorded_answer_is_understood_as_clusterconsensus_means_it(case: str) -> None:
    for exchange in filter(is_a_request, CASES[case]):
        if not exchange.by_program:
            continue
        asked = (
            decode_request(exchange.verb, exchange.request) if exchange.status == 200 else Envelope(0, US, Accept(1, 1))
        )
        try:
            group, member, answer = decode_reply(asked, THEM.address, exchange.status, exchange.answer.encode())
        except BadReply:
            assert exchange.status != 200, exchange
            continue
        assert isinstance(answer, Promise | Accepted | Submitted)
        parsed = json.loads(exchange.answer)
        assert (group, member, str(answer.fault)) == (0, THEM, parsed["Err"]["Code"])
        if isinstance(answer, Promise):
            assert (answer.accepted == answer.instance) == (parsed["Accepted"] == answer.instance), (
                "only that is a vote"
            )
        elif isinstance(answer, Accepted):
            assert answer.accepted is parsed["Accepted"]


@pytest.mark.parametrize(
    ("answer", "accepted"),
    [
        ('{"accepted":true}', True),
        ('{"Accepted":true,"fail":false,"instance":1,"staged":null}', True),
        ('{"fail":false,"err":{"code":"","err":""}}', True),
        ('{"fail":true,"err":{"code":"ERR_GAP","err":"x"}}', False),
        ('{"Accepted":true,"Err":{"Code":"ERR_STATE","Err":"x"}}', False),
        ('{"Accepted":false,"Err":{"Code":"ERR_CONNECT","Err":"x"}}', False),
        ("{}", False),
    ],
)
def test_answers_in_the_spelling_of_the_specification_are_understood(answer: str, accepted: bool) -> None:
    envelope = decode_reply(Envelope(1, US, Accept(2, 3, round=4)), THEM.address, 200, answer.encode())
    assert isinstance(envelope.message, Accepted)
    assert (envelope.message.accepted, envelope.message.round, envelope.message.known) == (accepted, 4, None)


@pytest.mark.parametrize(
    "answer",
    ["", "[]", '{"Accepted":1}', '{"Accepted":"true"}', '{"Accepted":true} x', '{"Accepted":NaN}', "[" * 99999],
)
def test_an_answer_of_another_form_counts_as_lost(answer: str) -> None:
    with pytest.raises(BadReply):
        decode_reply(Envelope(1, US, Accept(2, 3)), THEM.address, 200, answer.encode())


def test_a_larger_instance_of_theirs_is_not_asked_for_again() -> None:
    """clusterconsensus names its own instance, and would count a request for the same one as new."""
    parsed = decode_reply(Envelope(1, US, Prepare(2, 3)), THEM.address, 200, b'{"Accepted":99}').message
    assert isinstance(parsed, Promise) and parsed.accepted == 100


def test_clusterconsensus_understands_our_answers() -> None:
    for vote, fault in ((3, Fault.NONE), (8, Fault.DENIED)):
        answer = encode_reply(Envelope(77, US, Promise(3, vote, False, 8, None, ENTRIES, fault)))
        parsed = read_as_program(answer.decode(), accepted=int, err=dict)
        assert (parsed["accepted"], parsed["err"]["Code"]) == (vote, fault)
    for accepted, fault in ((True, Fault.NONE), (False, Fault.GAP)):
        for message in (Accepted(3, 9, accepted, 5, 3, 8, fault), Submitted(5, 6, b"x", fault)):
            answer = encode_reply(Envelope(77, US, message))
            parsed = read_as_program(answer.decode(), accepted=bool, err=dict)
            assert (parsed["accepted"], parsed["err"]["Code"]) == (accepted, fault)
            assert json.loads(answer)["fail"] is not accepted
            assert "accepted" not in json.loads(answer), "clusterconsensus takes the last of two spellings"


def test_clusterconsensus_understands_our_requests() -> None:
    """Given our messages, when clusterconsensus reads them, then it finds what its own requests have."""
    parsed = read_as_program(encode_request(Envelope(7, US, Prepare(3, 9))).body.decode(), instance=int, master=dict)
    assert (parsed["instance"], parsed["master"]["Addr"]) == (3, US.address)
    body = encode_request(Envelope(7, US, Accept(3, 9, AddMember(THEM)))).body.decode()
    parsed = read_as_program(body, instance=int, sequence=int, mem=dict)
    assert (parsed["instance"], parsed["sequence"], parsed["mem"]["Addr"]) == (3, 9, THEM.address)
    assert json.loads(encode_request(Envelope(7, US, Accept(3, 9, None))).body)["Changes"] == []
    assert json.loads(encode_request(Envelope(7, US, Accept(3, 9, Changes((b"a",))))).body)["Changes"] == ["YQ=="]


def test_the_names_of_the_specification_are_read() -> None:
    body = b'{"instance":2,"seq":3,"chg":["QUREw5dhw5cx"]}'
    assert decode_request("accept", body).message == Accept(2, 3, Changes((b"ADD\xc3\x97a\xc3\x971",)))
    body = (
        b'{"instance":2,"seq":3,"self":{"addr":"a"},"master":{"addr":"b"},"participants":[{"addr":"b"}],"snap":"YQ=="}'
    )
    assert decode_request("start", body) == Envelope(0, Member("b"), Start(2, 3, "", Member("a"), (Member("b"),), b"a"))


def test_a_number_that_is_too_large_for_us_is_read_as_one_that_nobody_accepts() -> None:
    message = decode_request("prepare", b'{"Instance":18446744073709551615}').message
    assert isinstance(message, Prepare) and message.instance == (1 << 62) - 1


def test_a_large_change_passes() -> None:
    change = b"ADD\xc3\x97big\xc3\x97" + bytes(100_000)
    request = Envelope(7, US, Accept(3, 9, Changes((change,))))
    assert decode_request(*encode_request(request)) == request


# --- what strangers may send -----------------------------------------------------------------------

NAMES = ["Instance", "seq", "Sequence", "Changes", "chg", "Mem", "Master", "Self", "Participants", "Snapshot", "Group"]
NAMES += ["Sender", "Known", "Chosen", "Round", "Awaited", "Here", "Client", "What", "Accepted", "fail", "Err", "State"]
NAMES += ["Staged", "Newest", "Result", "Addr", "Incarnation", "Add", "Remove", "Code", "Removal", "Empty"]
TEXTS = st.text() | st.sampled_from(["YQ==", "\ud800", "add"])
OBJECTS = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | TEXTS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(NAMES), inner, max_size=9),
)


@pytest.mark.parametrize(
    "body",
    [
        b'{"New":[' + b"[]," * 200_000 + b"0]}",
        b'{"New":"' + b"x" * (2 << 20) + "\U0001f600".encode() + b'"}',
        b'{"Sender":{"Addr":"' + b"x" * 10_000 + b'"}}',
    ],
    ids=["parts", "letters", "address"],
)
def test_what_takes_far_more_memory_than_its_length_is_refused(body: bytes) -> None:
    with pytest.raises(BadRequest):
        decode_request("accept", body)


@pytest.mark.system
@given(body=OBJECTS.map(lambda parsed: json.dumps(parsed).encode()) | st.binary(), verb=st.sampled_from(VERBS))
def test_whatever_is_sent_is_a_message_or_refused(body: bytes, verb: str) -> None:
    """And what is understood can be passed on to the agent."""
    with suppress(BadRequest):
        envelope = decode_request(verb, body)
        assert unpack_message(pack_message(envelope.message)) == envelope.message
    for asked in (Prepare(3, 9), Accept(3, 9), Submit(1, 2, b"")):
        with suppress(BadReply):
            envelope = decode_reply(Envelope(7, US, asked), "http://10.0.0.9:10000", 200, body)
            assert unpack_message(pack_message(envelope.message)) == envelope.message
