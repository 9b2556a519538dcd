"""Bulk data on a routed network goes along a chain of its receivers, and all else directly."""

from random import Random

import pytest

from l2sync.cluster.base.underlay import Underlay
from tests.rig.simulated_segment import Rules
from tests.rig.world import SECOND, World

from .test_world import contents, settled

DATA = Random(1).randbytes(1_500_000)


@pytest.fixture
def world():
    made = World(5, rules=Rules(rate=100_000_000))
    made.start()
    for host in made.hosts:
        host.node.outgoing_batches.pacing.set_underlay(Underlay(True, True, True))
    settled(made)
    made.run(3 * SECOND)
    return made


def chain(world):
    by_name = {host.name: host for host in world.hosts}
    return [by_name[peer.name] for peer in world.hosts[0].node.cluster.relay_chain.order()]


def arrives(world, seconds, data=DATA):
    return world.run(seconds * SECOND, lambda: all(contents(host).get(b"f") == data for host in world.running()))


def copies_sent(world, host):
    return round(world.segment.bytes_out(host.port) / len(DATA))


def test_each_host_but_the_last_sends_it_once(world):
    world.write(world.hosts[0], b"f", DATA)
    assert arrives(world, 2)
    assert [copies_sent(world, host) for host in [world.hosts[0], *chain(world)]] == [1, 1, 1, 1, 0]
    relayed = [host.node.counters["frames_handed_on"] for host in world.hosts]
    world.write(world.hosts[0], b"f", b"small")
    assert arrives(world, 1, b"small")
    assert [host.node.counters["frames_handed_on"] for host in world.hosts] == relayed


def test_losses_of_all_hops_are_repaired(world):
    world.segment.set_rules(loss=0.03)
    world.write(world.hosts[0], b"f", DATA)
    assert arrives(world, 10) and copies_sent(world, world.hosts[0]) == 1


@pytest.mark.parametrize("place", [0, 1, 3])
def test_a_dead_host_is_left_out(world, place):
    world.write(world.hosts[0], b"f", DATA)
    victim = chain(world)[place]
    assert world.run(SECOND, lambda: victim.node.counters["frames_in_data"] > 200)
    world.kill(victim)
    assert arrives(world, 5)


@pytest.mark.parametrize("pair", [(0, 1), (1, 2)])
def test_it_avoids_hosts_that_do_not_hear_each_other(world, pair):
    one, other = ([world.hosts[0], *chain(world)][place].port for place in pair)
    world.segment.cut([one], [other])
    world.segment.cut([other], [one])
    world.run(10 * SECOND)
    world.write(world.hosts[0], b"f", DATA)
    assert arrives(world, 2)


def test_a_hop_that_drops_long_frames_is_bypassed(world, monkeypatch):
    narrow, transmit = chain(world)[1].port, world.segment.transmit
    monkeypatch.setattr(
        world.segment,
        "transmit",
        lambda port, frame, *rest: (port == narrow and len(frame) > 1000) or transmit(port, frame, *rest),
    )
    world.write(world.hosts[0], b"f", DATA)
    assert arrives(world, 10)


def test_a_catch_up_goes_to_its_host_alone(world):
    world.kill(late := world.hosts[4])
    world.write(world.hosts[0], b"f", DATA)
    assert arrives(world, 10)
    before = [host.node.counters["frames_in_data"] for host in world.hosts[:4]]
    world.start(late)
    assert arrives(world, 10)
    assert [host.node.counters["frames_in_data"] for host in world.hosts[:4]] == before
