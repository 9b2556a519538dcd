"""Each frame reaches each segment once, and none goes in circles, whatever the wide links are."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from l2sync.base.held_lock import HeldLock
from l2sync.overlay import Forwarder, Reach, Role
from l2sync.overlay.packets import EVERYWHERE, Crossing, Hearing, Hello

from .net import ALL, MS, SECOND, Net, a_frame

RING = [(0, 1), (1, 2), (0, 2)]


@st.composite
def topologies(draw: st.DrawFn) -> tuple[int, list[tuple[int, int]]]:
    """2 to 10 segments. All are joined somehow: by a tree, and by further links, which make rings."""
    segments = draw(st.integers(2, 10))
    tree = [(draw(st.integers(0, segment - 1)), segment) for segment in range(1, segments)]
    pairs = st.tuples(st.integers(0, segments - 1), st.integers(0, segments - 1)).filter(lambda pair: pair[0] < pair[1])
    return segments, sorted({*tree, *draw(st.lists(pairs, max_size=20))})


def settled(segments: int, joined: list[tuple[int, int]], **more: float) -> Net:
    """All bridges are elected, and know of each other."""
    net = Net(segments, joined, **more)
    for host in net.hosts[::2]:
        net.elect(host)
    net.run(3 * SECOND)
    return net


def check_each_once(net: Net, first: int, segments: int) -> None:
    """Send a frame on each segment: it comes to all others once, over as few links as possible."""
    sent = {segment: a_frame(first + segment, segment) for segment in range(segments)}
    for segment, frame in sent.items():
        net.say(net.hosts[2 * segment], frame)
    net.run(2 * SECOND)
    for origin, frame in sent.items():
        assert [net.arrived[segment, frame] for segment in range(segments)] == [
            int(segment != origin) for segment in range(segments)
        ]
        assert net.crossings[frame] == segments - 1


@pytest.mark.system
@pytest.mark.slow
@settings(max_examples=25, deadline=None)
@given(topologies(), st.integers(0, 1000))
def test_each_frame_reaches_each_segment_once(topology, seed):
    segments, joined = topology
    check_each_once(settled(segments, joined, seed=seed, repeats=0.1), 0, segments)


@pytest.mark.system
@pytest.mark.slow
@settings(max_examples=25, deadline=None)
@given(topologies(), st.integers(0, 1 << 20))
def test_nothing_circles_and_all_is_well_again_whatever_happened(topology, seed):
    """Bridges die, links fail, and hosts that have lost the lock go on as if they had it."""
    segments, joined = topology
    net = settled(segments, joined, seed=seed, repeats=0.3)
    for number in range(20):
        host = net.rng.choice(net.hosts)
        event = net.rng.choice(("say", "elect", "die", "cut", "heal"))
        if event == "elect":
            net.elect(host)
        elif event == "die":
            host.alive = False
        elif event == "cut":
            net.cut.add(frozenset(net.rng.choice(joined)))
        elif event == "heal":
            net.cut.clear()
        net.say(host, a_frame(1000 + number, number))
        net.run(net.rng.choice((0, MS, 100 * MS, SECOND)))
    net.run(SECOND)
    # Each of a segment's two hosts has put each frame there once at the most, and sent it on once to each segment.
    assert max(net.arrived.values(), default=0) <= 2
    assert max(net.crossings.values(), default=0) <= 2 * 2 * segments
    net.cut.clear()
    for host in net.hosts:
        host.alive = True
        net.give_up(host)
    for host in net.hosts[::2]:
        net.elect(host)
    net.run(5 * SECOND)
    check_each_once(net, 5000, segments)


def test_a_standby_takes_over_within_the_time_of_the_lock():
    net = settled(3, RING)
    net.hosts[0].alive = False
    net.elect(net.hosts[1])
    net.run(SECOND)
    check_each_once(net, 0, 3)


def test_a_bridge_that_went_on_too_long_is_not_believed():
    net = settled(3, RING)
    net.elect(net.hosts[1])
    net.run(SECOND)
    late = a_frame(1)
    net.say(net.hosts[0], late, only=net.hosts[0])
    net.run(SECOND)
    assert not net.arrived


def test_a_frame_for_one_node_crosses_to_its_segment_alone():
    net = settled(3, [(0, 1), (1, 2)])
    net.say(net.hosts[4], a_frame(1, source=7))
    net.run(SECOND)
    answer = a_frame(2, source=3, destination=7)
    net.say(net.hosts[0], answer, Reach.ONE, only=net.hosts[0])
    net.run(SECOND)
    assert (net.arrived[1, answer], net.arrived[2, answer]) == (0, 1)
    assert net.addresses[-1] == (2, Reach.ONE, b"\2node\2")


def test_a_frame_to_all_goes_everywhere_even_if_its_receiver_seems_to_be_known():
    """Who doubts an address sends to all: a false header may have told the bridges a wrong place."""
    net = settled(3, RING)
    net.say(net.hosts[2], a_frame(1, source=7))
    net.run(SECOND)
    doubted = a_frame(2, source=3, destination=7)
    net.say(net.hosts[0], doubted)
    net.run(SECOND)
    assert (net.arrived[1, doubted], net.arrived[2, doubted]) == (1, 1)


def a_stranger_plays(net: Net, host: int, recording: bytes) -> None:
    """Someone beside this host sends a recorded frame from his own address."""
    here = net.hosts[host]
    here.forwarder.heard(recording, b"\6evil!", Reach.ALL, net.now)


@pytest.mark.parametrize("home", [0, 2])
def test_a_recording_draws_no_frames_away_from_a_node(home):
    """Whether the node is on the stranger's segment, or on another one."""
    net = settled(3, RING)
    recording = a_frame(1, source=7)
    net.say(net.hosts[home], recording)
    net.run(SECOND)
    a_stranger_plays(net, 0, recording)
    answer = a_frame(2, source=3, destination=7)
    net.say(net.hosts[0], answer, Reach.ONE, only=net.hosts[0])
    net.run(SECOND)
    assert net.arrived[home // 2, answer] == 1
    assert (0, Reach.ALL, None) in net.addresses


def test_a_node_that_has_moved_is_found_at_its_new_place_alone():
    net = settled(3, RING)
    net.say(net.hosts[0], a_frame(1, source=7))
    net.run(SECOND)
    for number in range(6):
        net.say(net.hosts[4], a_frame(10 + number, source=7))
        net.run(SECOND)
    answer = a_frame(2, source=3, destination=7)
    net.say(net.hosts[0], answer, Reach.ONE, only=net.hosts[0])
    net.run(SECOND)
    assert [net.arrived[segment, answer] for segment in range(3)] == [0, 0, 1]
    assert net.addresses[-1] == (2, Reach.ONE, b"\2node\2")


def test_recordings_of_nodes_that_join_do_not_fill_the_wide_links():
    """Nobody can tell them from new nodes, and each goes to all segments."""
    net = settled(3, RING)
    crossed = 0
    for number in range(5000):
        crossed += bool(net.hosts[0].forwarder.heard(a_frame(number, source=ALL), b"\6evil!", Reach.ALL, net.now))
        net.now += MS // 10
    assert 1000 <= crossed <= 1500
    net.run(SECOND)
    later = a_frame(9000, source=ALL)
    net.say(net.hosts[0], later)
    net.run(SECOND)
    assert net.arrived[1, later] == 1


def test_a_hostile_bridge_cuts_off_no_segment_but_its_own():
    """It says that the others have later tokens, or hear nobody, and it uses up their numbers."""
    net = settled(4, [(0, 1), (0, 2), (0, 3), (1, 2), (1, 3), (2, 3)])
    liar, victims = net.hosts[6], (0, 1, 2)
    lies = [Hearing(segment, 1 << 61, 1 << 61, 0) for segment in victims]
    token = {host.segment: number for number, host in enumerate(net.hosts[::2], 1)}
    packets = [Hello(3, token[3], tuple(lies)).pack(), *(Hello(segment, 1 << 61, ()).pack() for segment in victims)]
    packets += [
        Crossing(Reach.ALL, segment, EVERYWHERE, claimed, 1 << 39, a_frame(9)).pack()
        for segment in victims
        for claimed in (token[segment], 1 << 61)
    ]
    for host in (net.hosts[0], net.hosts[2], net.hosts[4]):
        for packet in packets:
            host.forwarder.arrived(net.hosts.index(liar), packet, net.now)
    net.run(SECOND)
    for segment in victims:
        frame = a_frame(100 + segment, segment)
        net.say(net.hosts[2 * segment], frame)
        net.run(SECOND)
        assert [net.arrived[other, frame] for other in victims] == [int(other != segment) for other in victims]


def test_a_bridge_goes_on_without_its_coordinator_until_it_hears_of_a_successor():
    net = settled(3, RING)
    former, successor = net.hosts[:2]
    net.elect(former, lasts=SECOND)
    net.run(10 * SECOND)
    check_each_once(net, 0, 3)
    net.elect(successor)
    net.run(SECOND)
    assert former.forwarder.role(net.now) is Role.STANDBY
    check_each_once(net, 10, 3)


def test_a_bridge_is_fenced_by_the_word_of_the_coordinator():
    net = settled(2, [(0, 1)])
    former, far = net.hosts[0], net.hosts[2]
    far.forwarder.fence({0: 9})
    net.say(former, a_frame(1))
    net.run(SECOND)
    assert not net.arrived
    former.forwarder.fence({0: 0})
    assert former.forwarder.role(net.now) is Role.BRIDGE
    former.forwarder.fence({0: 9})
    assert former.forwarder.role(net.now) is Role.STANDBY


def test_a_bridge_that_has_stood_down_in_error_goes_on_under_the_same_token():
    net = settled(2, [(0, 1)])
    bridge, held = net.hosts[0].forwarder, HeldLock(9, 1 << 60, net.now)
    for first in (0, 10):
        bridge.hold(held, net.now)
        net.run(3 * SECOND)
        check_each_once(net, first, 2)
        bridge.fence({0: 8})  # the last word of a coordinator that is away


def test_tokens_may_begin_anew_with_another_coordinator():
    net = settled(3, RING)
    net.hosts[0].forwarder.hold(HeldLock(1 << 40, 1 << 60, net.now), net.now)
    net.run(3 * SECOND)
    net.elect(net.hosts[0])
    net.run(3 * SECOND)
    check_each_once(net, 0, 3)


@given(st.binary(max_size=200) | st.binary(max_size=100).map(lambda rest: b"H" + rest) | st.binary().map(b"C".__add__))
def test_what_makes_no_sense_is_dropped(packet):
    forwarder = Forwarder(0)
    forwarder.hold(HeldLock(1, SECOND, 0), 0)
    forwarder.connected(1, 1, 0)
    forwarder.arrived(1, packet, 1)
    assert forwarder.role(1) is Role.BRIDGE
