"""Recovery from a lost majority: what is kept, fencing tokens, leases, and former members that return."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from l2sync.consensus.recovery import jump
from l2sync.replicated import (
    AcquireLock,
    GetSetting,
    LockState,
    RenewLock,
    ReplicatedState,
    Resource,
    SetSetting,
    Setting,
    pack,
    result_of,
)

from .judge import Broken
from .quorums import ask, quorum_of
from .recovery_story import RecoveryStory, recover
from .world import MS, SECOND, Host, World


def lock(world: World, host: Host, name: bytes, time: int = SECOND) -> LockState:
    found = result_of(ask(world, host, "change", pack(AcquireLock("me", (Resource("name", name),), time))).result)
    assert isinstance(found, LockState)
    return found


def value(world: World, host: Host) -> bytes:
    found = result_of(ask(world, host, "ask", pack(GetSetting("x"))).result)
    assert isinstance(found, Setting)
    return found.value


def isolate(world: World, name: str) -> None:
    world.cut = {pair for other in world.hosts for pair in ((name, other), (other, name))}


def reunited(hosts: list[Host]) -> bool:
    seen = [host.quorum.status(host.now) for host in hosts]
    return all(one.decided == seen[0].decided > 1 << 40 and len(one.members) == len(hosts) for one in seen)


@pytest.mark.slow
@pytest.mark.seeds(quick=4, deep=100)
def test_a_recovery_keeps_all_promises(seed: int) -> None:
    RecoveryStory(seed).tell()


@pytest.mark.slow
def test_the_survivor_has_accepted_a_value_that_was_not_chosen() -> None:
    RecoveryStory(93).tell()


@pytest.mark.slow
def test_a_former_leader_tells_an_entry_that_it_decided_just_before_its_crash() -> None:
    RecoveryStory(614879131).tell()


@pytest.mark.slow
def test_tokens_that_do_not_jump_are_found() -> None:
    with patch("l2sync.quorum.recovery.jump", lambda counter, _: counter), pytest.raises(Broken):
        for seed in range(30):
            RecoveryStory(seed).tell()


def test_a_write_that_was_acknowledged_just_before_the_loss_is_kept() -> None:
    world, (master, survivor, third) = quorum_of(3)
    third.crash()
    ask(world, master, "change", pack(SetSetting("x", b"1")))
    master.crash()
    survivor.crash()
    survivor.begin()
    recover(survivor, 0)
    assert value(world, survivor) == b"1"


def test_a_long_lease_is_waited_out_and_cannot_be_renewed() -> None:
    world, (master, survivor, third) = quorum_of(3)
    old = lock(world, survivor, b"long", 20 * SECOND)
    master.crash()
    third.crash()
    world.run(world.now + 5 * SECOND)
    recover(survivor, 5 * SECOND)
    assert result_of(ask(world, survivor, "ask", pack(RenewLock(old.token))).result) == LockState(0)
    assert lock(world, survivor, b"other").held
    world.run(world.now + 14 * SECOND)
    assert lock(world, survivor, b"long").waits_for == "recovery"
    world.run(world.now + 2 * SECOND)
    assert lock(world, survivor, b"long").token > old.token


def test_tokens_grow_when_the_same_backup_is_restored_on_one_new_host_after_the_other() -> None:
    world, (host,) = quorum_of(1)
    ask(world, host, "change", pack(SetSetting("x", b"1")))
    backup, tokens = host.quorum.backup(ReplicatedState(), with_accepted=False), []
    for name in ("new1", "new2"):
        tokens.append(lock(world, host, b"a").token)
        host.crash()
        world.run(world.now + 2 * SECOND)
        host = world.host(name)
        recover(host, 2 * SECOND, backup)
        assert value(world, host) == b"1"
    assert tokens[0] < tokens[1] < lock(world, host, b"a").token < 2**53


def test_counters_jump_also_by_a_clock_that_is_behind() -> None:
    assert jump(10**15, 1000) > 10**15 + 10**9


def test_two_that_return_together_wait_for_a_survivor_that_they_hear_late() -> None:
    world, hosts = quorum_of(3)
    for host in hosts[1:]:
        host.crash()
    recover(hosts[0], 0)
    isolate(world, "h0")
    for host in hosts[1:]:
        host.begin()
    assert not world.run(world.now + 2900 * MS, lambda: any(host.quorum.mastership for host in hosts[1:]))
    world.cut = set()
    assert world.run(world.now + 10 * SECOND, lambda: reunited(hosts))


def test_two_that_return_together_wait_for_a_survivor_that_hears_them_late() -> None:
    world, hosts = quorum_of(3)
    for _ in range(3):  # until all have the list of members on their disks
        ask(world, hosts[0], "change", pack(SetSetting("x", b"1")))
    world.run(world.now + SECOND)
    for host in hosts[1:]:
        host.crash()
    recover(hosts[0], 0)
    world.cut = {("h1", "h0"), ("h2", "h0")}  # it does not learn that they need its state
    for host in hosts[1:]:
        host.begin()
    assert not world.run(world.now + 2900 * MS, lambda: any(host.quorum.mastership for host in hosts[1:]))
    world.cut = set()
    assert world.run(world.now + 10 * SECOND, lambda: reunited(hosts))


@pytest.mark.parametrize("ballots", [0, 1 << 24])
def test_a_majority_that_was_only_cut_off_yields_to_the_survivor(ballots: int) -> None:
    world, hosts = quorum_of(3)
    isolate(world, "h0")
    hosts[1].quorum.election.heard_ballot(ballots)
    hosts[2].quorum.election.heard_ballot(ballots)
    world.run(world.now + 5 * SECOND)
    assert not ask(world, hosts[1], "change", pack(SetSetting("x", b"lost"))).fault
    world.run(world.now + SECOND)
    recover(hosts[0], 0)
    ask(world, hosts[0], "change", pack(SetSetting("x", b"kept")))
    world.cut = set()
    assert world.run(world.now + 15 * SECOND, lambda: reunited(hosts))
    assert [value(world, host) for host in hosts] == [b"kept"] * 3


def test_of_two_recoveries_the_later_one_wins() -> None:
    world, hosts = quorum_of(3)
    hosts.pop().crash()
    isolate(world, "h0")
    for host in hosts:
        world.run(world.now + 3 * SECOND)
        recover(host, 0)
        ask(world, host, "change", pack(SetSetting("x", host.address.encode())))
    world.cut = set()
    assert world.run(world.now + 15 * SECOND, lambda: reunited(hosts))
    assert value(world, hosts[0]) == b"h1"


def test_a_witness_that_returns_serves_the_survivor_only() -> None:
    world, (first, survivor) = quorum_of(2)
    witness = world.host("witness", witness=True)
    ask(world, first, "add", "witness")
    world.run(world.now + 2 * SECOND)
    first.crash()
    witness.crash()
    recover(survivor, 0)
    witness.begin()
    assert world.run(world.now + 10 * SECOND, lambda: reunited([survivor, witness]))
    survivor.crash()
    first.begin()
    assert not world.run(world.now + 10 * SECOND, lambda: first.quorum.mastership is not None)
