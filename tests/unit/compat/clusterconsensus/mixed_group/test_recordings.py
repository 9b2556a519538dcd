"""A member of ours in a group of other programs answers as they do, but for the faults that it does not copy."""

from __future__ import annotations

import json
from random import Random

import pytest

from l2sync.compat.clusterconsensus.codec import VERBS, BadRequest
from l2sync.compat.clusterconsensus.group_messages import decode_group_request, encode_group_reply
from l2sync.compat.clusterconsensus.mixed_group import KeyValues, MixedGroup, SendReply
from l2sync.consensus.messages import Accept, Changes, Prepare, Start
from tests.unit.compat.clusterconsensus.recordings import Exchange, load

Brief = tuple[int, object, str]
"""The status, what was accepted, and the code of the error."""
NO_VOTE: Brief = (500, None, "")
DENIED: Brief = (200, False, "ERR_DENIED")
GAP: Brief = (200, False, "ERR_GAP")

DIFFERENCES: dict[str, list[Brief]] = {
    # It votes once in an instance, and its refusal is no answer that a program could count.
    "prepare-numbers-zero": [NO_VOTE],
    "prepare-numbers-older": [NO_VOTE],
    "prepare-numbers-largest": [NO_VOTE],
    "prepare-skips": [NO_VOTE, NO_VOTE],
    "names-missing": [NO_VOTE, DENIED],
    "body-malformed-prepare": [NO_VOTE],
    "http-long": [NO_VOTE],
    "http-suffix": [NO_VOTE] * 3,
    "http-content-types": [NO_VOTE] * 8,
    # It obeys no earlier master after a vote, but takes the state of the one that it has voted for.
    "accept-pending-master": [DENIED],
    "rmmember-pending-master": [DENIED],
    "prepare-numbers-next": [DENIED],
    "prepare-numbers-far": [DENIED],
    "prepare-then-old-accept": [DENIED],
    "start-pending-master": [(200, True, "")],
    # It takes a state from one master of an instance only.
    "start-numbers-same": [DENIED],
    "start-numbers-next": [DENIED],
    # It takes nothing from a new master but the whole state.
    "accept-numbers-newer-instance": [GAP],
    "addmember-numbers-newer-instance": [GAP],
    "accept-numbers-newer-instance-zero": [GAP],
    "rmmember-numbers-newer-instance-zero": [GAP],
    "addmember-numbers-newer-instance-late-sequence": [GAP],
    "rmmember-numbers-newer-instance-late-sequence": [GAP],
    "member-staged-dropped": [GAP, GAP],
    # It does not go on from an instance that leaves no room for a later one.
    "addmember-numbers-largest-instance": [DENIED, (200, True, "")],
    "rmmember-numbers-largest-instance": [DENIED, (200, True, "")],
    # It reads the names of the specification, too.
    "names-readme-addmember": [(200, True, "")],
    # After its removal it can be added again.
    "fault-removed-then-start": [(200, True, ""), NO_VOTE],
}


def conversations() -> dict[str, list[Exchange]]:
    """The cases in which a program that is no master was asked, and did not ask others."""
    found = {}
    for case, exchanges in load().items():
        asked = [one for one in exchanges if one.path.startswith("/_clusterc/cluster1/") and one.verb in VERBS]
        alone = all(one.by_program and one.method == "POST" for one in exchanges)
        to_one = not case.startswith(("trio-", "paused-", "four-", "stop-"))
        if asked and alone and to_one and not any(_makes_master(one) for one in asked):
            found[case] = asked
    return found


def _makes_master(one: Exchange) -> bool:
    """Whether a state makes its receiver the master. Ours refuses that."""
    try:
        parsed = json.loads(one.request)
        return bool(one.verb == "start" and parsed.get("Self") and parsed["Self"] == parsed.get("Master"))
    except ValueError, AttributeError:
        return False


def brief(status: int, text: str | bytes) -> Brief:
    if status != 200:
        return status, None, ""
    parsed = json.loads(text)
    return status, parsed["Accepted"], parsed["Err"]["Code"]


def ask(group: MixedGroup, number: int, one: Exchange) -> Brief:
    """The answer of ours."""
    try:
        asked = decode_group_request(one.verb, one.request)
    except BadRequest as error:
        return error.status, None, ""
    if isinstance(asked, Changes):
        group.handle_request(number, "", asked, number)
    else:
        assert asked is not None and isinstance(asked.message, Prepare | Accept | Start)
        group.handle_request(number, asked.sender.address, asked.message, number)
    (reply,) = [effect.reply for effect in group.take_effects() if isinstance(effect, SendReply)]
    return brief(*encode_group_reply("http://10.82.0.11:9000", reply))


@pytest.mark.parametrize("case", conversations())
def test_it_answers_as_clusterconsensus_but_for_its_faults(case: str) -> None:
    group = MixedGroup("cluster1", KeyValues(), Random(1), 0)
    differences = []
    for number, one in enumerate(conversations()[case], 1):
        answer = ask(group, number, one)
        if answer != brief(one.status, one.answer):
            differences.append(answer)
    assert differences == DIFFERENCES.get(case, [])
