"""Groups of hosts of ours and of clusterconsensus, through the crashes of their masters."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

import pytest
from msgspec.structs import replace

from l2sync.compat.clusterconsensus.mixed_group import KeyValues, MixedGroup
from l2sync.compat.clusterconsensus.mixed_group.key_values import addition
from l2sync.consensus.messages import Accept, AddMember, Changes, Member, Start

from .program import Program
from .world import MS, SECOND, Host, Ours, World


def group_of(theirs: int, ours: int, seed: int = 1) -> tuple[World, list[Program], list[Ours]]:
    """A group whose first master is a program. Each program has a user who makes one change a second."""
    world = World(seed)
    programs = [Program(world, f"http://theirs{number}") for number in range(theirs)]
    hosts = [Ours(world, f"http://ours{number}") for number in range(ours)]
    programs[0].boot([address for address in world.hosts if address != programs[0].address])
    world.run(SECOND)
    return world, programs, hosts


class Users:
    """Each host has a user who makes one change a second, under a new key."""

    def __init__(self, world: World, hosts: Sequence[Host]) -> None:
        self.world = world
        self.hosts = hosts
        self.answered: dict[bytes, bool] = {}
        """The keys whose changes were answered. True: only a host of ours was master then."""
        self.write = True
        """Whether they make changes. Otherwise they only ask whether there is a master."""
        self._number = 0
        for host in hosts:
            world.at(world.now + world.rng.randrange(SECOND), self._act, host)

    def _act(self, host: Host) -> None:
        self._number += 1
        key = b"key%d" % self._number
        if host.up and self.write:
            host.submit(addition(key, b"value"), lambda done: self._done(key, done))
        elif isinstance(host, Program) and host.up:
            host.submit(b"", lambda done: None)
        self.world.at(self.world.now + SECOND + self.world.rng.randrange(100 * MS), self._act, host)

    def _done(self, key: bytes, done: bool) -> None:
        if done:
            self.answered[key] = {one.ours for one in self.hosts if one.is_master} == {True}


def change(world: World, host: Host, key: bytes) -> bool:
    """Make a change; returns whether it was answered within ten seconds."""
    answers: list[bool] = []
    host.submit(addition(key, b"value"), answers.append)
    world.run(10 * SECOND, lambda: bool(answers))
    return answers == [True]


def crash(host: Host) -> None:
    host.up = False


def test_ours_takes_the_place_of_a_program_that_has_ended() -> None:
    """Given a group of theirs, when a host of ours has the address of one that ended, then its master adds it."""
    world, programs, _ = group_of(3, 0)
    crash(programs[2])
    for number in range(4):
        assert change(world, programs[0], b"%d" % number)
    ours = Ours(world, programs[2].address)
    assert ours.group.status().role == "none"
    for number in range(4, 8):
        assert change(world, programs[1], b"%d" % number)
    world.run(SECOND)
    status = ours.group.status()
    assert (status.role, status.master, status.behind) == ("member", programs[0].address, False)
    assert len(ours.state.values) >= 7, "the last one is made with the next"


def test_a_change_that_a_program_has_answered_can_be_read_here_at_once() -> None:
    world, _, [ours] = group_of(2, 1)
    assert change(world, ours, b"a")
    world.run(10 * MS)
    assert b"a" in ours.state.values


def test_ours_becomes_master_when_theirs_ends_and_they_follow() -> None:
    world, programs, [ours] = group_of(2, 1)
    assert change(world, ours, b"before")
    crash(programs[0])
    assert world.run(8 * SECOND, lambda: ours.is_master)
    world.run(SECOND)
    for number, host in enumerate([programs[1], ours, programs[1], ours]):
        assert change(world, host, b"%d" % number), "no entry after an election is refused"
    programs[0].begin()
    world.run(5 * SECOND)
    for program in programs:
        assert program.state.values == ours.state.values
        assert not program.ended_in
    assert {b"before", b"0", b"3"} < ours.state.values.keys()


@pytest.mark.parametrize(("fails", "within"), [("program", 2), ("host", 6)])
@pytest.mark.parametrize("seed", range(4))
def test_ours_notices_the_end_of_a_master_first(fails: str, within: int, seed: int) -> None:
    """Given users of theirs only, then ours becomes master nevertheless: it forgets less."""
    world, programs, [ours] = group_of(2, 1, seed)
    Users(world, programs)
    world.run(5 * SECOND)
    if fails == "program":
        crash(programs[0])
    else:
        world.cut.add(programs[0].address)  # nothing refuses a connection there
    assert world.run(within * SECOND, lambda: ours.is_master)


def test_a_program_becomes_master_when_ours_ends() -> None:
    world, programs, [ours] = group_of(2, 1)
    users = Users(world, [*programs, ours])
    crash(programs[0])
    assert world.run(8 * SECOND, lambda: ours.is_master)
    programs[0].begin()
    world.run(5 * SECOND)
    crash(ours)
    assert world.run(10 * SECOND, lambda: any(program.is_master for program in programs))
    ours.begin()
    world.run(20 * SECOND)
    assert ours.group.status().role == "member"
    kept = [key for key, by_ours in users.answered.items() if by_ours]
    assert kept and ours.state.values.keys() >= set(kept)


def test_what_was_removed_does_not_come_back_when_ours_is_master() -> None:
    """Given a program that adds a state to its own, when it was away during a removal, then the key goes there, too."""
    world, programs, [ours] = group_of(2, 1)
    crash(programs[0])
    assert world.run(8 * SECOND, lambda: ours.is_master)
    assert change(world, ours, b"old")
    world.run(2 * SECOND)
    assert b"old" in programs[1].state.values
    programs[0].begin()
    world.run(5 * SECOND)
    world.cut.add(programs[1].address)
    gone: list[bool] = []
    ours.submit("RM\u00d7old\u00d7".encode(), gone.append)
    world.run(2 * SECOND)
    for number in range(300):
        ours.submit(addition(b"%d" % number, b""), gone.append)
        world.run(100 * MS)
    assert all(gone) and b"old" in programs[1].state.values
    world.cut.clear()
    world.run(10 * SECOND)
    assert programs[1].state.values == programs[0].state.values == ours.state.values


def test_large_changes_reach_a_program_that_was_away() -> None:
    """Given more changes than a master keeps for others, then that program gets the whole state."""
    world, programs, [ours] = group_of(2, 1)
    crash(programs[0])
    assert world.run(8 * SECOND, lambda: ours.is_master)
    programs[0].begin()
    world.run(5 * SECOND)
    world.cut.add(programs[0].address)
    for number in range(8):
        ours.submit(addition(b"%d" % number, bytes(700_000)), lambda done: None)
    world.run(3 * SECOND)
    world.cut.clear()
    world.run(5 * SECOND)
    assert len(ours.state.values) == 8
    assert programs[0].state.values == programs[1].state.values == ours.state.values


def test_a_host_that_was_cut_off_follows_the_master_that_is_there() -> None:
    world, programs, [ours] = group_of(2, 1)
    users = Users(world, [*programs])
    world.cut.add(ours.address)
    world.run(60 * SECOND)
    assert not ours.is_master
    world.cut.clear()
    world.run(15 * SECOND)
    assert programs[0].is_master and ours.group.status().master == programs[0].address
    assert len(users.answered) - len(ours.state.values) <= 2


def test_a_master_of_ours_without_a_majority_steps_down() -> None:
    """Given two sides of a split, then ours does not go on alone, as a program does."""
    world, programs, [ours] = group_of(2, 1)
    crash(programs[0])
    assert world.run(8 * SECOND, lambda: ours.is_master)
    crash(programs[1])
    assert not change(world, ours, b"alone")
    assert not ours.is_master


def test_a_program_goes_on_when_all_of_ours_begin_anew() -> None:
    """Given a master of ours, when all hosts of ours restart at once, then the program that is left keeps the state."""
    world, [program], hosts = group_of(1, 2)
    Users(world, [program])
    crash(program)
    assert world.run(5 * SECOND, lambda: any(host.is_master for host in hosts))
    program.begin()
    assert change(world, hosts[0], b"a")
    assert world.run(5 * SECOND, lambda: b"a" in program.state.values)
    for host in hosts:
        crash(host)
    world.run(SECOND)
    for host in hosts:
        host.begin()
    assert world.run(20 * SECOND, lambda: all(b"a" in host.state.values for host in hosts))


def test_two_changes_under_one_number_are_both_made() -> None:
    """Given a program that is asked twice at once, then it answers both, and ours has both."""
    values = KeyValues()
    group = MixedGroup("cluster1", values, Random(1), 0)
    master, me = Member("http://theirs"), Member("http://ours")
    group.handle_request(1, master.address, Start(1, 1, "cluster1", me, (master, me), b""), 1)
    for number, key in enumerate((b"a", b"b"), 2):
        group.handle_request(number, "", Accept(1, 2, Changes((addition(key, b""),))), number)
    group.handle_request(4, "", Accept(1, 3), 4)
    assert values.values == {b"a": b"", b"b": b""}


def test_a_master_can_not_add_members_without_end() -> None:
    """Each of them would be asked in an election."""
    group = MixedGroup("cluster1", KeyValues(), Random(1), 0)
    master, me = Member("http://theirs"), Member("http://ours")
    many = tuple(Member(f"http://{number}") for number in range(100_000))
    group.handle_request(1, master.address, Start(1, 1, "cluster1", me, (master, me, *many), b""), 1)
    assert not group.status().members
    group.handle_request(2, master.address, Start(1, 1, "cluster1", me, (master, me), b""), 2)
    for number, member in enumerate(many[:1000], 2):
        group.handle_request(number, master.address, Accept(1, number, AddMember(member)), number)
    assert len(group.status().members) <= 100


def test_a_second_master_in_one_instance_is_refused() -> None:
    """Members of theirs vote twice, and a program that was replaced may still send what it has begun to send."""
    values = KeyValues()
    group = MixedGroup("cluster1", values, Random(1), 0)
    first, second, me = Member("http://first"), Member("http://second"), Member("http://ours")
    state = Start(1, 1, "cluster1", me, (first, second, me), "a\u00d7\u00d7".encode())
    group.handle_request(1, first.address, state, 1)
    group.handle_request(2, second.address, replace(state, sequence=2, snapshot=b""), 2)
    for master, place, key in ((first, 2, b"b"), (second, 3, b"c"), (first, 3, b"d")):
        group.handle_request(place, master.address, Accept(1, place, Changes((addition(key, b""),))), place)
    assert values.values == {b"a": b"", b"b": b""}


@pytest.mark.sampled
@pytest.mark.parametrize(("theirs", "ours"), [(2, 1), (1, 2), (4, 1), (2, 3)])
@pytest.mark.parametrize("seed", range(4))
def test_each_is_master_in_turn(theirs: int, ours: int, seed: int) -> None:
    """When the master ends four times, then nothing is lost that ours has answered as master.

    And ours votes once in an instance, no program ends because of ours, and all have what ours has if it is master.
    """
    world, programs, hosts = group_of(theirs, ours, seed)
    everyone: tuple[Host, ...] = (*programs, *hosts)
    users = Users(world, everyone)
    masters: list[str] = []
    for _ in range(4):
        assert world.run(40 * SECOND, lambda: any(host.is_master for host in everyone))
        world.run(15 * SECOND)
        for master in [host for host in everyone if host.is_master]:
            masters.append(master.address)
            crash(master)
            world.at(world.now + 10 * SECOND, master.begin)
        for program in programs:
            if program.ended_in and not program.up:
                world.at(world.now + 10 * SECOND, program.begin)
    world.run(60 * SECOND)
    users.write = False
    world.run(10 * SECOND)
    assert len(set(masters)) > 1
    kept = {key for key, by_ours in users.answered.items() if by_ours}
    for host in hosts:
        assert host.group.status().role != "none"
        assert kept <= host.state.values.keys()
        if host.is_master:
            # Programs that had two masters among themselves may have more.
            assert all(host.state.values.keys() <= one.state.values.keys() for one in everyone if one.up)
        assert all(len(candidates) == 1 for candidates in host.votes.values())
        assert not any(program.ended_in & host.mastered for program in programs)


@pytest.mark.sampled
@pytest.mark.parametrize(("theirs", "ours"), [(2, 1), (2, 3), (1, 4)])
@pytest.mark.parametrize("seed", range(3))
def test_a_group_heals(theirs: int, ours: int, seed: int) -> None:
    """When hosts were cut off and have ended at random, then ours follow one master again, and have its state."""
    world, programs, hosts = group_of(theirs, ours, seed)
    everyone: tuple[Host, ...] = (*programs, *hosts)
    users = Users(world, everyone)
    for _ in range(12):
        world.run(world.rng.randrange(1, 12) * SECOND)
        host = world.rng.choice(everyone)
        if world.rng.random() < 0.5:
            world.cut.add(host.address)
            world.at(world.now + world.rng.randrange(25 * SECOND), world.cut.discard, host.address)
        elif host.up:
            crash(host)
            world.at(world.now + world.rng.randrange(15 * SECOND), host.begin)
    for _ in range(10):
        world.run(15 * SECOND)
        for host in everyone:
            if not host.up:
                host.begin()  # a program may have ended by itself
    users.write = False
    world.run(10 * SECOND)
    masters = [host for host in everyone if host.is_master]
    statuses = [host.group.status() for host in hosts]
    if not masters:
        assert all(status.role == "none" for status in statuses), "whoever has the state goes on"
        return
    (master,) = masters
    assert {status.master for status in statuses} == {master.address}
    for host in hosts:
        assert all(len(candidates) == 1 for candidates in host.votes.values())
        assert len(master.state.values.keys() ^ host.state.values.keys()) <= (0 if master.ours else 2)
