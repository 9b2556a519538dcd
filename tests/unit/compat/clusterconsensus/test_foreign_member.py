"""clusterconsensus, as a follower of ours."""

from __future__ import annotations

import json

import pytest

from l2sync.compat.clusterconsensus.codec import decode_reply, encode_request, error_text
from l2sync.compat.clusterconsensus.foreign_member import ForeignMember
from l2sync.consensus.messages import Accept, Accepted, Changes, Envelope, Member, Message, Start
from tests.integration.written_protocol import Original, lower_case

from .recordings import Exchange, load

US, THEM = Member("http://10.0.0.1:10000", 7), Member("http://10.82.0.11:9000")


class RecordingPost:
    """Posts requests to a copy of clusterconsensus, and notes their verbs."""

    def __init__(self) -> None:
        self.program = Original(THEM.address, "cluster1")
        self.verbs: list[str] = []

    async def __call__(self, asked: Envelope) -> tuple[Envelope, str]:
        verb, body = encode_request(asked)
        self.verbs.append(verb)
        answer = json.dumps(self.program.answer(verb, json.loads(body, object_pairs_hook=lower_case))).encode()
        return decode_reply(asked, THEM.address, 200, answer), error_text(answer)


@pytest.fixture
def post() -> RecordingPost:
    return RecordingPost()


def asked(message: Message) -> Envelope:
    return Envelope(77, US, message)


START = Start(3, 9, "cluster1", THEM, (US, THEM), b"state")


async def test_it_is_asked_to_vote_before_it_follows_a_new_master(post: RecordingPost) -> None:
    """Otherwise it would end at its next own submit."""
    member = ForeignMember()
    await member.request(asked(START), post)
    await member.request(asked(Accept(4, 10)), post)
    await member.request(asked(Accept(4, 11)), post)
    assert post.verbs == ["start", "prepare", "accept", "accept"]
    assert post.program.masters[4] == US.address


async def test_a_candidate_takes_the_state_after_it_has_heard_its_master(post: RecordingPost) -> None:
    member = ForeignMember()
    await member.request(asked(START), post)
    post.program.state = "candidate"
    answered = await member.request(asked(Start(3, 20, "cluster1", THEM, (US, THEM), b"later")), post)
    assert isinstance(answered.message, Accepted) and answered.message.accepted
    assert (post.program.state, post.program.sequence) == ("participant", 20)


async def test_it_follows_through_a_change_of_masters(post: RecordingPost) -> None:
    """It counts the entries of each instance anew, so it reports a gap and gets the state."""
    member = ForeignMember()
    await member.request(asked(START), post)
    first = await member.request(asked(Accept(4, 10, Changes((b"a",)))), post)
    second = await member.request(asked(Accept(4, 11, Changes((b"b",)))), post)
    assert isinstance(first.message, Accepted) and first.message.accepted
    assert isinstance(second.message, Accepted) and str(second.message.fault) == "ERR_GAP"


# --- whether the copy is like clusterconsensus ----------------------------------------------------------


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
def test_the_copy_answers_as_clusterconsensus_was_recorded(case: str) -> None:
    program = Original(THEM.address, "cluster1")
    for number, exchange in enumerate(scripted()[case]):
        reply = program.answer(exchange.verb, json.loads(exchange.request or b"{}", object_pairs_hook=lower_case) or {})
        recorded = json.loads(exchange.answer)
        place = f"step {number + 1}: {exchange.verb} {exchange.request.decode()[:200]}"
        assert (reply["Accepted"], reply["Err"]["Code"]) == (recorded["Accepted"], recorded["Err"]["Code"]), place
