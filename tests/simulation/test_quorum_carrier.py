"""Messages of a quorum between whole nodes: short ones are sent once, long ones arrive whole."""

from __future__ import annotations

import pytest

from l2sync.consensus import Envelope, Member, Send
from l2sync.consensus.messages import Message, Prepare, Start, Submit, Submitted
from l2sync.frames import Kind
from l2sync.node.api import QuorumMessage, QuorumPeerLost
from tests.rig.world import SECOND, Host, World

from .test_world import started

ME = Member("web0", 5)


class Heard:
    """What each host's member of the quorum is told."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.told: list[tuple[str, object]] = []
        world.observer = self._see

    def _see(self, host: Host, what: object) -> None:
        if isinstance(what, QuorumMessage | QuorumPeerLost):
            self.told.append((host.name, what))

    def say(self, address: str, message: Message) -> None:
        """Have the first host's member say something."""
        self._say(self.world.hosts[0], Send(address, Envelope(7, ME, message)))

    def answer(self, name: str) -> None:
        """Let this host's member be heard by the first one."""
        host = next(host for host in self.world.hosts if host.name == name)
        self._say(host, Send("web0", Envelope(7, Member(name, 6), Submitted(1, 2))))
        self.world.run(SECOND)
        self.told.clear()

    def _say(self, host: Host, message: Send) -> None:
        assert host.node is not None
        host.node.send_quorum([message], self.world.now)
        self.world.carry_out(host)


@pytest.mark.sampled
@pytest.mark.parametrize("size", [10, 100_000, 3_000_000])
def test_a_message_of_any_size_reaches_one_host_with_the_name_of_its_sender(size: int) -> None:
    heard = Heard(started(3))
    heard.answer("web1")
    message = Submit(1, 2, b"x" * size)
    heard.say("web1", message)
    heard.world.run(5 * SECOND)
    ((name, told),) = heard.told
    assert name == "web1" and isinstance(told, QuorumMessage)
    assert told.envelope == Envelope(7, ME, message) and told.size > size


def test_a_stopped_peer_takes_no_memory() -> None:
    """What does not fit into the window of the stream to it is dropped."""
    heard = Heard(started(2))
    heard.answer("web1")
    first, second = heard.world.hosts
    assert first.node is not None
    heard.world.segment.drop_when = lambda source, receiver, payload: receiver == second.port
    for _ in range(50):
        heard.say("web1", Submit(1, 2, b"x" * 100_000))
    assert first.node.counters["quorum_dropped"] > 40
    assert first.node.cluster.messenger.backlog() * first.node.cluster.room < 1_000_000


def test_the_member_learns_that_a_peer_has_gone_if_it_has_talked_to_it() -> None:
    heard = Heard(started(3))
    heard.say("web1", Submit(1, 2, b""))
    heard.world.run(SECOND)
    heard.told.clear()
    for host in heard.world.hosts[1:]:
        heard.world.kill(host)
    heard.world.run(10 * SECOND)
    assert heard.told == [("web0", QuorumPeerLost("web1"))]


@pytest.mark.parametrize(
    "message", [Prepare(2**64), Start(1, 1, "web", Member("web1", 1), (), bytes(10 << 20))], ids=["number", "size"]
)
def test_a_message_that_cannot_be_sent_stops_nothing_else(message: Message) -> None:
    heard = Heard(started(2))
    heard.answer("web1")
    heard.say("web1", message)
    heard.say("web1", message)
    heard.say("web1", Submit(1, 2, b""))
    heard.world.run(SECOND)
    ((_, told),) = heard.told
    assert isinstance(told, QuorumMessage) and told.envelope.message == Submit(1, 2, b"")
    node = heard.world.hosts[0].node
    assert node is not None and node.counters["quorum_unsendable"] == 2


def test_a_number_that_no_honest_member_reaches_is_malformed() -> None:
    """What is computed from a peer's numbers can then always be sent."""
    heard = Heard(started(2))
    heard.say("web1", Prepare(2**64 - 1))
    heard.world.run(SECOND)
    node = heard.world.hosts[1].node
    assert not heard.told and node is not None and node.counters["bad_malformed"] == 1


def test_a_long_message_does_not_cut_off_a_node_of_an_earlier_version() -> None:
    """Such a node drops the unknown kind before it acks anything."""
    heard = Heard(started(2))
    first, second = heard.world.hosts
    heard.world.segment.drop_when = lambda source, receiver, payload: (
        receiver == second.port and payload[3] & 0x3F == Kind.LONG_CONSENSUS
    )
    heard.say("web1", Submit(1, 2, b"x" * 5000))
    for _ in range(60):
        heard.world.run(SECOND)
        assert first.node is not None and list(first.node.ctx.online()), "the peer was taken for dead"
