"""Members are added, removed, away, or have lost their disks."""

from __future__ import annotations

import pytest

from l2sync.consensus import (
    Answer,
    Fault,
    QuorumSettings,
)
from l2sync.replicated import SetSetting, pack

from .plants import planted
from .quorums import ask, quorum_of
from .world import MS, SECOND


def test_a_member_that_lost_its_disk_comes_back_as_another_one() -> None:
    world, hosts = quorum_of(3)
    before = hosts[2].quorum.status(0).members
    hosts[2].crash()
    hosts[2].wipe()
    world.run(world.now + SECOND)
    hosts[2].begin()
    assert hosts[2].quorum.status(0).role == "none"
    world.run(world.now + 5 * SECOND)
    seen = hosts[2].quorum.status(hosts[2].now)
    assert seen.role == "member" and {one.address for one in seen.members} == {"h0", "h1", "h2"}
    assert set(seen.members) != set(before)


def goes_on_after_restarts(restarted: tuple[str, ...]) -> bool:
    """Whether a quorum of one that adds a second member goes on, if they end before that one has the state."""
    world, (first,) = quorum_of(1)
    second = world.host("h1")
    first.request(first.quorum.add, "h1", 5 * SECOND, lambda _: None)
    assert world.run(world.now + SECOND, lambda: len(first.quorum.status(0).members) == 2)
    world.cut = {("h0", "h1")}
    world.run(world.now + 50 * MS)
    world.cut = set()
    assert second.quorum.status(0).role == "none"
    for name in restarted:
        world.hosts[name].crash()
        world.hosts[name].begin()
    return ask(world, first, "change", pack(SetSetting("x", b"1"))).fault is Fault.NONE


@pytest.mark.parametrize("restarted", [("h1",), ("h0", "h1")])
def test_a_new_member_that_restarts_before_it_has_the_state_is_still_the_same(restarted: tuple[str, ...]) -> None:
    assert goes_on_after_restarts(restarted)
    with planted("identity-in-memory"):
        assert not goes_on_after_restarts(restarted)


def test_a_host_that_only_asks_a_quorum_writes_nothing() -> None:
    world, _ = quorum_of(1)
    guest = world.host("guest")
    guest.quorum.ask_at(("h0",))
    assert ask(world, guest, "change", pack(SetSetting("x", b"1"))).fault is Fault.NONE
    assert guest.disk == [None]


def test_a_removed_master_steps_down_and_may_come_back() -> None:
    world, hosts = quorum_of(3)
    assert ask(world, hosts[1], "remove", "h0").fault is Fault.NONE
    world.run(world.now + 3 * SECOND)
    assert hosts[0].quorum.status(0).role == "none"
    assert ask(world, hosts[0], "ask", b"").fault is Fault.NONE, "it knows whom to ask"
    assert ask(world, hosts[1], "add", "h0").fault is Fault.NONE
    world.run(world.now + SECOND)
    assert hosts[0].quorum.status(0).role == "member"


@pytest.mark.parametrize("changes", [1, 20])
def test_a_member_that_was_removed_while_away_learns_of_it(changes: int) -> None:
    """Also where nobody keeps the log from then."""
    world, hosts = quorum_of(4, settings=QuorumSettings(log_entries=4))
    world.run(world.now + SECOND)
    hosts[3].crash()
    assert ask(world, hosts[0], "remove", "h3").fault is Fault.NONE
    for number in range(changes):
        ask(world, hosts[0], "change", pack(SetSetting("x", b"%d" % number)))
    hosts[3].begin()
    assert hosts[3].quorum.status(0).role == "member"
    world.run(world.now + 3 * SECOND)
    assert hosts[3].quorum.status(0).role == "none"
    assert hosts[0].quorum.status(0).role == "master"


def goes_on_after_its_master_left() -> bool:
    """Whether a member goes on that has not heard that the removal it voted for is decided."""
    world, hosts = quorum_of(2)
    world.run(world.now + SECOND)
    hosts[1].request(hosts[1].quorum.remove, "h0", SECOND, lambda _: None)
    world.run(world.now + SECOND, lambda: len(hosts[0].quorum.status(0).members) < 2)
    world.cut = {("h0", "h1")}
    world.run(world.now + 500 * MS)
    world.cut = set()
    return ask(world, hosts[1], "ask", b"").fault is Fault.NONE


def test_a_removed_member_answers_until_the_others_know_of_it() -> None:
    assert goes_on_after_its_master_left()
    with planted("forget-early"):
        assert not goes_on_after_its_master_left()


def test_a_member_that_is_needed_for_a_majority_is_not_removed() -> None:
    world, hosts = quorum_of(1)
    assert ask(world, hosts[0], "remove", "h0").fault is Fault.DENIED
    world, hosts = quorum_of(3)
    hosts[2].crash()
    world.run(world.now + 3 * SECOND)
    assert ask(world, hosts[0], "remove", "h1").fault is Fault.DENIED
    assert ask(world, hosts[0], "remove", "h2").fault is Fault.NONE
    answers: list[Answer] = []
    for name in ("h1", "h0"):
        hosts[0].request(hosts[0].quorum.remove, name, 5 * SECOND, answers.append)
    world.run(world.now + 6 * SECOND)
    assert sorted(answer.fault for answer in answers) == [Fault.NONE, Fault.DENIED], "one at a time"


def test_a_host_finds_a_witness_whose_addition_it_has_only_accepted() -> None:
    """A witness would not look for it."""
    world, hosts = quorum_of(2)
    witness = world.host("witness", witness=True)
    hosts[0].request(hosts[0].quorum.add, "witness", 5 * SECOND, lambda _: None)
    assert world.run(world.now + SECOND, lambda: len(hosts[0].quorum.status(0).members) == 3)
    world.cut = {("h0", "h1")}
    assert world.run(world.now + SECOND, lambda: witness.quorum.status(0).role == "member")
    assert len(hosts[1].quorum.status(0).members) == 2
    hosts[0].crash()
    assert ask(world, hosts[1], "change", pack(SetSetting("x", b"1"))).fault is Fault.NONE


def test_the_last_member_that_may_be_master_is_not_removed() -> None:
    world, hosts = quorum_of(2)
    world.host("witness", witness=True)
    assert ask(world, hosts[0], "add", "witness").fault is Fault.NONE
    world.run(world.now + SECOND)
    assert ask(world, hosts[0], "remove", "h1").fault is Fault.NONE
    assert ask(world, hosts[0], "remove", "h0").fault is Fault.DENIED
    assert ask(world, hosts[0], "add", "h1").fault is Fault.NONE
    world.run(world.now + SECOND)
    assert ask(world, hosts[0], "remove", "h0").fault is Fault.NONE


def test_a_member_of_one_quorum_is_not_added_to_another() -> None:
    world, hosts = quorum_of(2)
    other = world.host("other")
    other.bootstrap("another")
    world.run(world.now + SECOND)
    assert ask(world, hosts[0], "add", "other").fault is Fault.DENIED
    assert other.quorum.status(0).cluster == "another"
    with pytest.raises(ValueError, match="member of quorum another already"):
        other.bootstrap("quorum")


@pytest.mark.system
def test_a_member_that_was_away_for_long_gets_the_whole_state() -> None:
    world, hosts = quorum_of(3)
    ask(world, hosts[0], "change", pack(SetSetting("old", b"1")))
    world.run(world.now + SECOND)
    hosts[2].crash()
    for number in range(2100):
        hosts[0].request(hosts[0].quorum.change, b"%d" % number, SECOND, lambda _: None)
        if number % 3 == 0:
            world.run(world.now + 15 * MS)
    hosts[2].begin()
    world.run(world.now + 3 * SECOND)
    assert hosts[2].machine.snapshot() == hosts[0].machine.snapshot()
