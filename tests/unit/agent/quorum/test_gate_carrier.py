"""Messages of the quorum to and from members at URLs, and what the gate is believed."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
import pytest
import trio

from l2sync.agent.control.gate_requests import GateRequests
from l2sync.agent.control.path_names import Refusal
from l2sync.agent.quorum.gate_carrier import GateCarrier, NotBelieved
from l2sync.agent.quorum.member import QuorumError
from l2sync.consensus import Envelope, Fault, Member, Message, QuorumStatus, Send
from l2sync.consensus.messages import (
    Accept,
    Accepted,
    Changes,
    Entry,
    Prepare,
    Promise,
    Snapshot,
    Staged,
    Submit,
    Submitted,
)
from l2sync.schema.gate import CarriedMessage, GateAnswerQuery
from l2sync.schema.quorum import QuorumMemberQuery
from l2sync.schema.requests import decode_query, encode_line
from tests.rig.agent_parts import quorum_requests_of

WITNESS, FOREIGN = Member("http://10.0.0.9:10000", 9), Member("http://10.0.0.8:9000")
ME, NEAR = Member("web1", 1), Member("web2", 2)


class FakeMember:
    """This host's member. It answers nothing by itself."""

    name = "web1"

    def __init__(self) -> None:
        self.heard: list[Envelope] = []
        self.role = "member"
        self.counters: dict[str, int] = {}

    def receive(self, envelope: Envelope, size: int) -> None:
        self.heard.append(envelope)

    def status(self) -> QuorumStatus | None:
        members = (ME, NEAR, WITNESS, FOREIGN)
        return QuorumStatus("web", self.role, 5, "web2", 9, members, (), ("web1",), {})


class Segment:
    """Notes what is sent over the segment."""

    def __init__(self) -> None:
        self.sent: list[str] = []

    def send_quorum(self, messages: Sequence[Send]) -> None:
        self.sent += [message.address for message in messages]


@pytest.fixture
def segment() -> Segment:
    return Segment()


@pytest.fixture
def member() -> FakeMember:
    return FakeMember()


@pytest.fixture
async def carrier(segment: Segment, member: FakeMember) -> GateCarrier:
    return GateCarrier(member, segment)


def message(address: str, content: Message) -> Send:
    return Send(address, Envelope(77, ME, content))


async def test_the_form_of_an_address_chooses_the_carrier(carrier: GateCarrier, segment: Segment) -> None:
    await carrier.take(0, {})
    carrier.send_quorum([message("web2", Accept(1, 2)), message(WITNESS.address, Accept(1, 2))])
    (taken,) = await carrier.take(0, {})
    assert (segment.sent, taken.address, taken.envelope.message) == (["web2"], WITNESS.address, Accept(1, 2))


async def test_without_a_gate_messages_are_lost_and_the_reason_is_told(
    carrier: GateCarrier, autojump_clock: object
) -> None:
    assert carrier.problem(WITNESS.address) is None, "the agent has just started, and the gate may yet ask"
    await trio.sleep(10)
    carrier.send_quorum([message(WITNESS.address, Accept(1, 2))])
    assert "no gate runs here" in (carrier.problem(WITNESS.address) or "")
    assert await carrier.take(0, {}) == []
    assert carrier.problem(WITNESS.address) is None


async def test_a_gate_that_waits_gets_a_message_at_once(carrier: GateCarrier, autojump_clock: object) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.sleep, 1)
        taken: list[int] = []

        async def take() -> None:
            taken.extend(one.number for one in await carrier.take(5, {}))

        nursery.start_soon(take)
        nursery.start_soon(take)
        await trio.testing.wait_all_tasks_blocked()
        carrier.send_quorum([message(WITNESS.address, Accept(1, 2))])
    assert len(taken) == 1


async def test_what_waits_for_the_gate_is_bounded(carrier: GateCarrier) -> None:
    await carrier.take(0, {})
    for number in range(1000):
        carrier.send_quorum([message(WITNESS.address, Accept(1, number))])
    taken = await carrier.take(0, {})
    assert len(taken) == 256 and taken[-1].envelope.message == Accept(1, 999), "the newest are kept"


# --- what the gate is believed ---------------------------------------------------------------------


async def test_the_sender_of_an_answer_is_who_was_asked(carrier: GateCarrier, member: FakeMember) -> None:
    await carrier.take(0, {})
    carrier.send_quorum([message(WITNESS.address, Accept(1, 2, round=3))])
    (taken,) = await carrier.take(0, {})
    answer = Accepted(1, 2, True, 3, 1, 2)
    carrier.take_answer(taken.number, 77, 9, answer, 100)
    assert member.heard == [Envelope(77, WITNESS, answer)]
    carrier.take_answer(taken.number, 77, 9, answer, 100)
    carrier.take_answer(99, 77, 9, answer, 100)
    assert len(member.heard) == 1, "an answer counts once, and only for a request"


async def test_an_answer_to_an_earlier_session_counts_for_nobody(segment: Segment, member: FakeMember) -> None:
    """Given a gate that outlives its agent, then no answer is taken for that of another member."""
    numbers = []
    for address in (WITNESS.address, FOREIGN.address):
        carrier = GateCarrier(member, segment)
        await carrier.take(0, {})
        carrier.send_quorum([message(address, Prepare(7, 3))])
        numbers += [one.number for one in await carrier.take(0, {})]
    carrier.take_answer(numbers[0], 77, 9, Promise(7, 7), 100)
    assert not member.heard


@pytest.mark.parametrize("answer", [Promise(1, 1), Accepted(1, 3, True, 3), Accepted(1, 2, True, 4), Accept(1, 2)])
async def test_another_answer_than_the_asked_one_is_refused(
    answer: Message, carrier: GateCarrier, member: FakeMember
) -> None:
    await carrier.take(0, {})
    carrier.send_quorum([message(WITNESS.address, Accept(1, 2, round=3))])
    (taken,) = await carrier.take(0, {})
    with pytest.raises(NotBelieved):
        carrier.take_answer(taken.number, 77, 9, answer, 100)
    assert not member.heard


@pytest.mark.parametrize("sender", [NEAR, Member("http://10.0.0.9:10000", 8), Member("http://10.0.0.7:10000", 9)])
async def test_the_gate_speaks_for_no_member_on_the_segment_and_for_no_stranger(
    sender: Member, carrier: GateCarrier, member: FakeMember
) -> None:
    with pytest.raises(NotBelieved):
        await carrier.ask(Envelope(77, sender, Prepare(9)), 100)
    assert not member.heard


async def test_a_member_at_a_url_gets_the_answer_of_ours(
    carrier: GateCarrier, member: FakeMember, autojump_clock: object
) -> None:
    asked, answer = Envelope(77, WITNESS, Prepare(9)), Envelope(77, ME, Promise(9, 9))
    async with trio.open_nursery() as nursery:

        async def reply() -> None:
            await trio.sleep(0.1)
            carrier.send_quorum([message(WITNESS.address, Promise(8, 8)), Send(WITNESS.address, answer)])

        nursery.start_soon(reply)
        assert await carrier.ask(asked, 100) == answer
    assert member.heard == [asked]
    assert await carrier.ask(asked, 100) is None, "this time nobody answers"


@pytest.mark.parametrize("incarnation", [0, 5])
async def test_nobody_can_say_what_is_decided_in_the_name_of_a_foreign_member(
    incarnation: int, carrier: GateCarrier, member: FakeMember
) -> None:
    await carrier.take(0, {})
    carrier.send_quorum([message(FOREIGN.address, Prepare(6, 9))])
    (taken,) = await carrier.take(0, {})
    lies = Promise(6, 6, False, 99, Staged(5, 9, Changes((b"x",))), (Entry(9, Changes((b"y",))),), state=Snapshot(99))
    carrier.take_answer(taken.number, 0, incarnation, lies, 100)
    assert [one.message for one in member.heard] == [Promise(6, 6)]


@pytest.mark.parametrize("number", [-1, 1 << 63, 1 << 80])
def test_numbers_that_could_not_be_written_are_refused(number: int) -> None:
    """Given a gate that was taken over, then it can't stop our member by what it says."""
    for one in (CarriedMessage(number, "web1", 1, b""), CarriedMessage(1, "web1", number, b"")):
        with pytest.raises(msgspec.ValidationError):
            decode_query(encode_line(GateAnswerQuery(1, one)))


async def test_reasons_are_shortened(carrier: GateCarrier) -> None:
    await carrier.take(0, {WITNESS.address: "x" * 10_000, "y" * 10_000: "z"})
    assert carrier.problem(WITNESS.address) == "x" * 500 and carrier.problem("y" * 10_000) is None


# --- foreign members -------------------------------------------------------------------------------


async def test_a_foreign_master_is_refused_without_asking_our_member(carrier: GateCarrier, member: FakeMember) -> None:
    """It would count entries anew. The candidate is told a later instance, since it takes all else for a vote."""

    async def say(content: Message) -> Message:
        answered = await carrier.ask(Envelope(0, FOREIGN, content), 100)
        assert answered is not None
        return answered.message

    assert await say(Prepare(6)) == Promise(6, 7, fault=Fault.DENIED)
    assert await say(Prepare(3)) == Promise(3, 6, fault=Fault.DENIED)
    assert await say(Accept(6, 1)) == Accepted(6, 1, False, 0, 5, None, Fault.DENIED)
    assert await say(Submit(0, 0, b"", "question")) == Submitted(0, 0, b"", Fault.STATE)
    member.role = "master"
    assert await say(Submit(0, 0, b"", "question")) == Submitted(0, 0)
    assert await say(Submit(0, 0, b"", "change")) == Submitted(0, 0, b"", Fault.DENIED)
    assert not member.heard


# --- what users are told ---------------------------------------------------------------------------


class FakeClient:
    """Finds no member where a user wants one, after some seconds."""

    def __init__(self, member: FakeMember) -> None:
        self.member = member

    async def add(self, node: str, timeout_s: float) -> None:
        await trio.sleep(timeout_s)
        raise QuorumError(f"{node} does not answer")


@pytest.mark.parametrize(
    ("node", "role", "told"),
    [
        (WITNESS.address, "master", f"{WITNESS.address}: no gate runs here"),
        (WITNESS.address, "member", "does not answer; the master, .* may know why: repeat the command on web2"),
        ("web9", "master", "web9 does not answer$"),
        ("http://10.0.0.9:10000/", "master", "is not the URL of a host, such as http://10.0.0.9:10000, without a path"),
        ("ftp://10.0.0.9", "master", "is not the URL of a host"),
    ],
)
async def test_who_adds_a_member_that_does_not_answer_learns_why(
    node: str, role: str, told: str, carrier: GateCarrier, member: FakeMember, autojump_clock: object
) -> None:
    await trio.sleep(10)
    member.role = role
    gate = GateRequests(carrier, "web")
    requests = quorum_requests_of(FakeClient(member), list, gate)
    with pytest.raises(Refusal, match=told):
        await requests.answer(QuorumMemberQuery(node, True))


async def test_where_no_gate_runs_no_user_waits_for_a_member_at_a_url(
    carrier: GateCarrier, member: FakeMember, autojump_clock: object
) -> None:
    await trio.sleep(10)
    member.role, began = "master", trio.current_time()
    requests = quorum_requests_of(FakeClient(member), list, GateRequests(carrier, "web"))
    with pytest.raises(Refusal, match=r"http://10.0.0.7:10000: no gate runs here, .* l2sync service enable gate"):
        await requests.answer(QuorumMemberQuery("http://10.0.0.7:10000", True))
    assert trio.current_time() == began
