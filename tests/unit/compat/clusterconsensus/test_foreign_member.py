"""The program that speaks the written protocol, as a follower of ours."""

from __future__ import annotations

import json

import pytest

from l2sync.compat.clusterconsensus.codec import error_text, read_answer, write_request
from l2sync.compat.clusterconsensus.foreign_member import ForeignMember
from l2sync.consensus.messages import Accept, Accepted, Changes, Envelope, Member, Message, Start
from tests.integration.written_protocol import Original, lower_case

from .recordings import Exchange, load

US, THEM = Member("http://10.0.0.1:10000", 7), Member("http://10.82.0.11:9000")


class Told:
    """Posts requests to a copy of the program, and notes their verbs."""

    def __init__(self) -> None:
        self.program = Original(THEM.address, "cluster1")
        self.verbs: list[str] = []

    async def __call__(self, asked: Envelope) -> tuple[Envelope, str]:
        verb, body = write_request(asked)
        self.verbs.append(verb)
        answer = json.dumps(self.program.answer(verb, json.loads(body, object_pairs_hook=lower_case))).encode()
        return read_answer(asked, THEM.address, 200, answer), error_text(answer)


@pytest.fixture
def told() -> Told:
    return Told()


def asked(message: Message) -> Envelope:
    return Envelope(77, US, message)


START = Start(3, 9, "cluster1", THEM, (US, THEM), b"state")


async def test_it_is_asked_to_vote_before_it_follows_a_new_master(told: Told) -> None:
    """Otherwise it would end at its next own submit."""
    member = ForeignMember()
    await member.ask(asked(START), told)
    await member.ask(asked(Accept(4, 10)), told)
    await member.ask(asked(Accept(4, 11)), told)
    assert told.verbs == ["start", "prepare", "accept", "accept"]
    assert told.program.masters[4] == US.address


async def test_a_candidate_takes_the_state_after_it_has_heard_its_master(told: Told) -> None:
    member = ForeignMember()
    await member.ask(asked(START), told)
    told.program.state = "candidate"
    answered = await member.ask(asked(Start(3, 20, "cluster1", THEM, (US, THEM), b"later")), told)
    assert isinstance(answered.message, Accepted) and answered.message.accepted
    assert (told.program.state, told.program.sequence) == ("participant", 20)


async def test_it_follows_through_a_change_of_masters(told: Told) -> None:
    """It counts the entries of each instance anew, so it reports a gap and gets the state."""
    member = ForeignMember()
    await member.ask(asked(START), told)
    first = await member.ask(asked(Accept(4, 10, Changes((b"a",)))), told)
    second = await member.ask(asked(Accept(4, 11, Changes((b"b",)))), told)
    assert isinstance(first.message, Accepted) and first.message.accepted
    assert isinstance(second.message, Accepted) and str(second.message.fault) == "ERR_GAP"


# --- whether the copy is like the program ----------------------------------------------------------


def scripted() -> dict[str, list[Exchange]]:
    """The cases in which one program was asked one thing after the other, and asked nobody itself."""
    cases = load()
    return {
        name: exchanges
        for name, exchanges in cases.items()
        if all(one.by_program and one.method == "POST" for one in exchanges)
        and not name.startswith(("trio", "paused", "four", "stop-", "body", "http", "base64"))
    }


@pytest.mark.parametrize("case", scripted())
def test_the_copy_answers_as_the_program_was_recorded(case: str) -> None:
    program = Original(THEM.address, "cluster1")
    for number, exchange in enumerate(scripted()[case]):
        told = program.answer(exchange.verb, json.loads(exchange.request or b"{}", object_pairs_hook=lower_case) or {})
        recorded = json.loads(exchange.answer)
        place = f"step {number + 1}: {exchange.verb} {exchange.request.decode()[:200]}"
        assert (told["Accepted"], told["Err"]["Code"]) == (recorded["Accepted"], recorded["Err"]["Code"]), place
