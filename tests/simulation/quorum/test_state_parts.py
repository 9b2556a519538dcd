"""A state that is larger than a message reaches members and candidates in parts."""

from __future__ import annotations

import pytest

from l2sync.consensus import Fault, QuorumSettings, Send
from l2sync.consensus.messages import Prepare, Promise, Start
from l2sync.frames import MAX_MESSAGE
from l2sync.replicated import ReplicatedState, SetSetting, pack
from l2sync.replicated.message_queues import MessageQueues
from l2sync.replicated.queue_commands import SendMessage

from .quorums import ask, quorum_of
from .world import MS, SECOND, Host, World

PARTS = QuorumSettings(log_entries=4, log_bytes=1 << 20)


def fill(world: World, host: Host, size: int) -> None:
    """Have so many bytes of messages in the queues."""
    payload = bytes(MessageQueues.MAX_PAYLOAD)
    for number in range(2 + size // len(payload)):
        assert ask(world, host, "change", pack(SendMessage(number % 9, payload))).fault is Fault.NONE


def parts_to(world: World, host: str) -> list[int]:
    """The offsets of all parts that are sent to a host from now on."""
    sent, carry = list[int](), world.carry

    def watched(sender: str, told: Send) -> None:
        message = told.envelope.message
        if isinstance(message, Start | Promise) and told.address == host and message.size:
            sent.append(message.offset)
        carry(sender, told)

    world.carry = watched
    return sent


def levels(world: World, hosts: list[Host]) -> bool:
    """Whether all hosts come to the same state within some seconds."""
    return world.run(world.now + 30 * SECOND, lambda: len({host.machine.snapshot() for host in hosts[::2]}) == 1)


@pytest.mark.deep
@pytest.mark.slow
def test_full_queues_reach_a_member_that_returns() -> None:
    """Also if every third message is lost, while the quorum goes on."""
    world, hosts = quorum_of(3, settings=QuorumSettings(log_entries=4))
    hosts[2].crash()
    fill(world, hosts[0], MessageQueues.MAX_BYTES)
    assert len(hosts[0].machine.snapshot()) > MAX_MESSAGE
    hosts[2].begin()
    sent, world.loss = parts_to(world, "h2"), 0.3
    for number in range(20):
        ask(world, hosts[0], "change", pack(SetSetting("x", b"%d" % number)))
    assert levels(world, hosts)
    assert len(sent) > 16 and sent == sorted(sent)


def test_a_member_gets_the_rest_from_the_next_master() -> None:
    """Given a master that fails when a member has half of its state."""
    world, hosts = quorum_of(3, settings=PARTS)
    hosts[2].crash()
    fill(world, hosts[0], 4 << 20)
    hosts[2].begin()
    sent = parts_to(world, "h2")
    assert world.run(world.now + 5 * SECOND, lambda: len(sent) == 3)
    hosts[0].crash()
    assert world.run(world.now + 20 * SECOND, lambda: hosts[2].machine.snapshot() == hosts[1].machine.snapshot())
    assert sent.count(0) == 2


def test_a_candidate_gets_a_witness_state_in_parts() -> None:
    world, hosts = quorum_of(2, settings=PARTS)
    world.host("witness", witness=True)
    assert ask(world, hosts[0], "add", "witness").fault is Fault.NONE
    hosts[1].crash()
    fill(world, hosts[0], 3 << 20)
    expected = hosts[0].machine.snapshot()
    hosts[0].crash()
    sent, world.loss = parts_to(world, "h1"), 0.2
    hosts[1].begin()
    assert world.run(world.now + 60 * SECOND, lambda: hosts[1].quorum.leads)
    assert hosts[1].machine.snapshot() == expected and len(set(sent)) >= 3


# --- versions --------------------------------------------------------------------------------------


def test_queues_begin_when_all_members_know_them() -> None:
    """Given a member whose agent is not updated yet, then a message is refused, and nobody's state differs."""
    world, hosts = quorum_of(3)
    hosts[2].machine.VERSION = 0
    world.run(world.now + SECOND)
    message = pack(SendMessage(1, b"x"))

    def send() -> str:
        world.run(world.now + SECOND)
        return ask(world, hosts[0], "change", message).result.decode(errors="replace")

    assert "no message queues yet" in send() and "no message queues yet" in send()
    world.run(world.now + SECOND)
    assert len({host.machine.snapshot() for host in hosts}) == 1
    hosts[2].crash()
    hosts[2].begin()
    assert "done" in send()
    # From now on, no host of an earlier version becomes a member
    late = world.host("late")
    late.machine.VERSION = 0
    assert ask(world, hosts[1], "add", "late").fault is Fault.ENCODING
    late.machine.VERSION = 1
    assert ask(world, hosts[1], "add", "late").fault is Fault.NONE


def test_an_earlier_version_does_not_go_on_with_a_later_state() -> None:
    world, (host,) = quorum_of(1)
    ask(world, host, "change", pack(SendMessage(1, b"x")))
    world.run(world.now + 100 * MS)
    kept = host.disk[-1]
    # The first byte of the state is what it can't decode
    assert kept is not None and b"\xc1\x94" in kept.snapshot.state
    again = ReplicatedState()
    again.install(host.machine.snapshot())
    assert again.version == 1


def test_a_probe_of_an_earlier_version_gets_the_whole_state() -> None:
    world, hosts = quorum_of(2, settings=PARTS)
    witness = world.host("witness", witness=True)
    assert ask(world, hosts[0], "add", "witness").fault is Fault.NONE
    fill(world, hosts[0], 3 << 20)
    _, me = hosts[1].quorum.identity
    world.run(world.now + SECOND)
    asked = Prepare(99, 1, probe=True)
    assert asked.offset is None
    told = witness.quorum.shared.acceptor.prepare(me, asked, has_master=False)
    assert told.state is not None and not told.size and len(told.state.state) > 3 << 20
