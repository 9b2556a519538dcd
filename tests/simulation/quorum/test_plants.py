"""Each bug that is planted in a quorum is found by the judge that is meant for it."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from l2sync.consensus import Envelope, Fault, QuorumSettings
from l2sync.consensus.messages import Prepare
from l2sync.replicated import GetSetting, SetSetting, Setting, pack, result_of
from tests.rig.quorum.linearizable import Operation

from .judge import Broken
from .plants import PLANTS, planted
from .quorums import ask, quorum_of
from .story import Story, WitnessStory
from .world import MS, SECOND, Host, World

pytestmark = pytest.mark.slow


class Ending(Story):
    """The end of a scripted run: all faults but duplication end, and the judges check as after any story."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.hosts = self.users = list(world.hosts.values())

    def tell(self) -> None:
        twice = self.world.twice
        self._heal()
        self.world.twice = twice
        self._see_that_it_works()
        self.world.judge.conclude()


def random_faults(seed: int) -> None:
    Story(seed).tell()


def random_faults_with_a_witness(seed: int) -> None:
    WitnessStory(seed).tell()


def voter_restarts_between_two_candidates(seed: int) -> None:
    world, (_, voter, _) = quorum_of(3, seed)
    world.run(world.now + SECOND)
    world.cut = {(one, other) for one in world.hosts for other in world.hosts}
    group, _ = voter.quorum.identity
    for candidate in ("h0", "h2"):
        voter.crash()
        voter.begin()
        voter.hear(Envelope(group, world.hosts[candidate].quorum.identity[1], Prepare(9, 100)))
        world.run(world.now + 20 * MS)


def access_setting(world: World, host: Host, value: bytes | None) -> None:
    """Write the setting ``x``, or read it if ``value`` is None, and add a successful answer to the judge's history."""
    world.run(world.now + MS)
    start = world.now
    verb, body, what = (
        ("ask", GetSetting("x"), ("get",)) if value is None else ("change", SetSetting("x", value), ("set", value))
    )
    answer = ask(world, host, verb, pack(body), 1500 * MS)
    if answer.fault is Fault.NONE:
        result = result_of(answer.result)
        assert isinstance(result, Setting)
        world.judge.settings["x"].append(Operation(start, world.now, what, (result.done, result.value, result.version)))
    else:
        assert value is None


def deposed_master_is_asked(seed: int) -> None:
    world, (master, other, _) = quorum_of(3, seed)
    access_setting(world, master, b"old")
    world.cut = {pair for name in ("h1", "h2") for pair in (("h0", name), (name, "h0"))}
    access_setting(world, other, b"new")
    access_setting(world, master, None)
    world.judge.conclude()


def new_member_restarts_before_it_has_the_state(seed: int) -> None:
    world, (first,) = quorum_of(1, seed)
    second = world.host("h1")
    first.request(first.quorum.add, "h1", 5 * SECOND, lambda _: None)
    assert world.run(world.now + SECOND, lambda: len(first.quorum.status(0).members) == 2)
    world.cut = {("h0", "h1")}
    world.run(world.now + 50 * MS)
    second.crash()
    Ending(world).tell()


def removed_master_is_cut_off(seed: int) -> None:
    world, (master, other) = quorum_of(2, seed)
    world.run(world.now + SECOND)
    other.request(other.quorum.remove, "h0", SECOND, lambda _: None)
    assert world.run(world.now + SECOND, lambda: len(master.quorum.status(0).members) < 2)
    world.cut = {("h0", "h1")}
    world.run(world.now + 500 * MS)
    Ending(world).tell()


def large_state_arrives_in_duplicated_parts(seed: int) -> None:
    world, (master, _, behind) = quorum_of(3, seed, QuorumSettings(log_entries=4, part_bytes=1000))
    behind.crash()
    for number in range(10):
        assert (
            ask(world, master, "change", pack(SetSetting(f"s{number}", world.rng.randbytes(1000)))).fault is Fault.NONE
        )
    behind.begin()
    world.twice = 0.9
    Ending(world).tell()


NO_MAJORITY = r"for decided, which \d+ of \d+ have"
TWO_VALUES = "for decided, and others"
TWO_VOTES = "votes for .* and .* in instance"
TWO_HOLDERS = "is held by .* and by"
NOT_LINEARIZABLE = "no order explains what was read and written"
NO_RECOVERY = "the members do not come together"

PROVOCATIONS: dict[str, tuple[str, Callable[[int], None]]] = {
    "small-majority": (NO_MAJORITY, random_faults),
    "vote-twice": (TWO_VOTES, random_faults),
    "vote-in-memory": (TWO_VOTES, voter_restarts_between_two_candidates),
    "value-in-memory": (NO_MAJORITY, random_faults),
    "identity-in-memory": (NO_RECOVERY, new_member_restarts_before_it_has_the_state),
    "state-withheld": ("and the witness are up", random_faults_with_a_witness),
    "parts-misplaced": (NO_RECOVERY, large_state_arrives_in_duplicated_parts),
    "staged-dropped": (TWO_VALUES, random_faults),
    "forget-early": (NO_RECOVERY, removed_master_is_cut_off),
    "lease-too-short": (TWO_HOLDERS, random_faults),
    "count-from-answer": (TWO_HOLDERS, random_faults),
    "stale-read": (NOT_LINEARIZABLE, deposed_master_is_asked),
    "snapshot-merged": (NO_RECOVERY, random_faults),
    "made-twice": (NOT_LINEARIZABLE, random_faults),
}
"""For each bug: a pattern of the judge's finding, and a story that provokes it with one of the first seeds."""


@pytest.mark.sampled
@pytest.mark.parametrize("bug", sorted(PLANTS))
def test_a_planted_bug_is_found_by_the_judge_that_is_meant_for_it(bug: str) -> None:
    finding, story = PROVOCATIONS[bug]
    with planted(bug), pytest.raises(Broken, match=finding):
        for seed in range(300):
            story(seed)
    story(seed)  # without the bug, the same run keeps all promises
