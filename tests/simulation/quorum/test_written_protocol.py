"""Members that know only the written protocol."""

from __future__ import annotations

from random import Random

import msgspec
import pytest

from l2sync.consensus import (
    Envelope,
    Fault,
    Member,
    Message,
    Quorum,
    Send,
)
from l2sync.consensus.client_sessions import ClientSessions
from l2sync.consensus.messages import (
    Accept,
    Accepted,
    AddMember,
    Changes,
    Start,
)
from l2sync.replicated import ReplicatedState, SetSetting, pack

from .original import Original
from .quorums import ask, quorum_of
from .world import SECOND


def state_of(original: Original) -> bytes:
    """What a member of theirs has: the last snapshot, and all that was changed since."""
    sessions, state = msgspec.msgpack.decode(original.snapshot, type=tuple[bytes, bytes])
    known, machine = ClientSessions(), ReplicatedState()
    known.install(sessions)
    machine.install(state)
    for change in original.changes:
        known.apply(change, 100, machine)
    return machine.snapshot()


def test_members_that_know_the_written_protocol_only_follow_through_an_election() -> None:
    world, hosts = quorum_of(2)
    original = Original(world, "theirs")
    assert ask(world, hosts[0], "add", "theirs").fault is Fault.NONE
    for master in hosts:
        for number in range(3):
            change = pack(SetSetting(master.address, b"%d" % number))
            assert ask(world, hosts[1], "change", change).fault is Fault.NONE
        world.run(world.now + 2 * SECOND)
        assert state_of(original) == hosts[1].machine.snapshot()
        hosts[0].crash()


def test_a_member_follows_a_master_that_knows_the_written_protocol_only() -> None:
    """What is accepted is decided with the next accept, as there."""
    machine = ReplicatedState()
    quorum = Quorum("ours", machine, None, Random(1), 0)
    _, me = quorum.identity
    theirs = Member("theirs")

    def say(message: Message) -> Message:
        quorum.receive(Envelope(77, theirs, message), 1)
        told = quorum.take_effects()[-1]
        assert isinstance(told, Send)
        return told.envelope.message

    refused = say(Accept(1, 2, Changes((b"a",))))
    assert isinstance(refused, Accepted) and refused.fault is Fault.STATE
    strange = say(Start(1, 1, "cluster1", me, (theirs, me), b"k\xc3\x97v"))
    assert isinstance(strange, Accepted) and strange.fault is Fault.ENCODING and quorum.identity == (0, me)
    started = say(Start(1, 1, "cluster1", me, (theirs, me), b""))
    assert isinstance(started, Accepted) and started.accepted
    for place, value in ((2, Changes((b"a",))), (3, Changes((b"b", b"c"))), (4, AddMember(Member("third"))), (5, None)):
        answer = say(Accept(1, place, value))
        assert isinstance(answer, Accepted) and answer.accepted
    gap = say(Accept(1, 9, Changes((b"d",))))
    assert isinstance(gap, Accepted) and gap.fault is Fault.GAP
    other = say(Accept(1, 2, Changes((b"z",))))
    assert isinstance(other, Accepted) and other.fault is Fault.DENIED, "a decided place never changes"
    assert machine.revision == 3
    assert [member.address for member in quorum.status(1).members] == ["theirs", "ours", "third"]


@pytest.mark.parametrize("members", [1, 2])
def test_a_program_that_acknowledges_no_change_is_not_added(members: int) -> None:
    world, hosts = quorum_of(members)
    Original(world, "theirs", decodes=False)
    assert ask(world, hosts[-1], "add", "theirs").fault is Fault.GAP
    assert len(hosts[0].quorum.status(hosts[0].now).members) == members
    assert ask(world, hosts[-1], "change", pack(SetSetting("x", b"1"))).fault is Fault.NONE
    mended = Original(world, "theirs")
    assert ask(world, hosts[-1], "add", "theirs").fault is Fault.NONE
    world.run(world.now + 2 * SECOND)
    assert "theirs" in hosts[-1].quorum.status(hosts[-1].now).here
    assert not mended.changes, "a probe is never applied"


def test_a_member_counts_only_while_it_can_acknowledge_changes() -> None:
    world, hosts = quorum_of(2)
    Original(world, "theirs")
    assert ask(world, hosts[0], "add", "theirs").fault is Fault.NONE
    for decodes in (False, True, False):
        Original(world, "theirs", decodes)  # another program at its address
        world.run(world.now + 5 * SECOND)
        assert ["theirs" in host.quorum.status(host.now).here for host in hosts] == [decodes] * 2
        assert hosts[0].quorum.status(hosts[0].now).incompatible == (() if decodes else ("theirs",))
    assert ask(world, hosts[0], "remove", "h1").fault is Fault.DENIED, "the rest could decide nothing"
    hosts[0].crash()
    world.run(world.now + 3 * SECOND)
    for _ in range(10):
        world.run(world.now + SECOND)
        assert hosts[1].quorum.status(hosts[1].now).here == ("h1",)
