"""Members of a quorum reach each other through gates that are not trusted."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

import trio
from hypothesis import given
from hypothesis import strategies as st

from l2sync.agent.quorum.tunnel import Tunnel
from l2sync.agent.quorum.tunnel_seal import Opened, TunnelSeal
from l2sync.consensus import Envelope, Member, Send
from l2sync.consensus.messages import Submit

KEY, NEW_KEY = bytes(32), bytes(range(32))


def seal_of(name: str, *keys: bytes, cluster: str = "web") -> TunnelSeal:
    return TunnelSeal(cluster, name, lambda: keys or (KEY,))


def meet(sender: TunnelSeal, receiver: TunnelSeal) -> tuple[TunnelSeal, TunnelSeal]:
    """The sender learns the session of the receiver, which is web2."""
    first = receiver.open(sender.seal("web2", b"lost"))
    assert first is not None and first.answer is not None and not first.content
    assert sender.open(first.answer) == Opened("web2")
    return sender, receiver


@given(st.lists(st.integers(0, 9)))
def test_each_message_counts_once_in_whatever_order_it_comes(order: list[int]) -> None:
    sender, receiver = meet(seal_of("web1"), seal_of("web2"))
    sealed = [sender.seal("web2", b"%d" % number) for number in range(10)]
    opened = [receiver.open(sealed[number]) for number in order]
    assert [int(one.content) for one in opened if one] == list(dict.fromkeys(order))


def test_a_gate_can_neither_read_nor_change_nor_redirect_a_message() -> None:
    sender, receiver = meet(seal_of("web1"), seal_of("web2"))
    sealed = sender.seal("web2", b"password")
    assert b"password" not in sealed
    for at, byte in enumerate(sealed):
        assert receiver.open(sealed[:at]) is None
        assert receiver.open(sealed[:at] + bytes([byte ^ 1]) + sealed[at + 1 :]) is None
    for other in (sender, seal_of("web3"), seal_of("web2", NEW_KEY), seal_of("web2", cluster="mail")):
        assert other.open(sealed) is None
    assert receiver.open(sealed) == Opened("web1", b"password")


def test_a_recording_counts_for_nothing_after_a_restart() -> None:
    sender, _ = meet(seal_of("web1"), seal_of("web2"))
    recording = sender.seal("web2", b"vote")
    _, restarted = meet(sender, seal_of("web2"))
    replayed = restarted.open(recording)
    assert replayed is not None and not replayed.content
    assert restarted.open(sender.seal("web2", b"vote")) == Opened("web1", b"vote")


def test_messages_pass_while_the_key_is_replaced() -> None:
    sender, receiver = meet(seal_of("web1", NEW_KEY, KEY), seal_of("web2", KEY, NEW_KEY))
    assert receiver.open(sender.seal("web2", b"vote")) == Opened("web1", b"vote")


class End:
    """A tunnel with the segment behind it, and the member before it. web1 and web2 are in the quorum."""

    contacts = ("web1", "web2")

    def __init__(self, name: str) -> None:
        self.envelope = Envelope(7, Member(name, 1), Submit(0, 0, b"", "question"))
        self.near, self.banned, self.counters = set[str](), set[str](), Counter[str]()
        self.on_segment, self.received, self.lost = list[Send](), list[Envelope](), list[str]()
        self.peer_lost = self.lost.append
        self.tunnel = Tunnel(self, self, seal_of(name), self.near.__contains__, self.banned.__contains__)

    def status(self) -> None:
        return None

    def send_quorum(self, messages: Sequence[Send]) -> None:
        self.on_segment += messages

    def receive(self, envelope: Envelope, size: int) -> None:
        self.received.append(envelope)

    async def ways_to(self, other: End) -> set[str]:
        """Send a message, and tell how it has gone."""
        self.on_segment.clear()
        self.tunnel.send_quorum([Send(other.envelope.sender.address, self.envelope)])
        ways = {"segment"} if self.on_segment else set()
        for here, there in ((self, other), (other, self)):
            for message in await here.tunnel.take(0):
                there.tunnel.bring(message.sealed)
                ways.add("tunnel")
        return ways


async def test_far_members_are_tried_both_ways_unless_the_tunnel_works(autojump_clock: object) -> None:
    one, two = End("web1"), End("web2")
    assert await one.ways_to(End("web3")) == {"segment"}
    assert await one.ways_to(two) == await one.ways_to(two) == {"segment", "tunnel"}
    assert two.received == [one.envelope]
    assert await two.ways_to(one) == await one.ways_to(two) == {"tunnel"}
    one.tunnel.peer_lost("web2")
    assert not one.lost, "only a bridge has failed"
    await trio.sleep(10)
    one.tunnel.peer_lost("web2")
    assert one.lost == ["web2"] and await one.ways_to(two) == {"segment", "tunnel"}
    one.near.add("web2")
    assert await one.ways_to(two) == {"segment"}


async def test_a_banned_node_is_neither_heard_nor_told() -> None:
    one, two = End("web1"), End("web2")
    await one.ways_to(two)
    two.banned.add("web1")
    await one.ways_to(two)
    assert not two.received and "tunnel" not in await two.ways_to(one)


async def test_messages_that_no_gate_takes_do_not_pile_up() -> None:
    one = End("web1")
    one.tunnel.send_quorum([Send("web2", one.envelope)] * 1000)
    assert 0 < len(await one.tunnel.take(0)) < 1000
