"""A host that receives, but whose frames arrive nowhere."""

from __future__ import annotations

import pytest

from tests.rig.world import SECOND, World

from .test_world import contents, settled


def unheard(world: World) -> list[int]:
    """The hosts that know that nobody hears them."""
    return [host.number for host in world.hosts if host.node and host.node.cluster.audibility.unheard(world.now)]


def online(world: World, number: int) -> int:
    node = world.hosts[number].node
    assert node is not None
    return len(list(node.cluster.cluster_state.online()))


def started(hosts: int) -> World:
    world = World(hosts, 1)
    world.start()
    settled(world)
    return world


@pytest.mark.parametrize("hosts", [2, 3])
def test_an_idle_host_that_nobody_hears_knows_that_it_is_alone_until_it_is_heard(hosts: int) -> None:
    world = started(hosts)
    world.segment.cut([0], range(1, hosts))
    assert world.run(10 * SECOND, lambda: online(world, 0) == 0)
    assert not world.run(40 * SECOND, lambda: unheard(world) != [0])
    world.write(world.hosts[0], b"file", b"content")
    world.segment.heal()
    settled(world)
    assert unheard(world) == [] and contents(world.hosts[1]) == {b"file": b"content"}


def test_one_peer_that_hears_it_is_enough() -> None:
    world = started(3)
    world.segment.cut([0], [1])
    assert not world.run(20 * SECOND, lambda: bool(unheard(world)))
    assert online(world, 0) == 2


def test_a_host_that_hears_nobody_either_does_not_blame_its_sending() -> None:
    world = started(2)
    world.segment.cut([0], [1])
    assert world.run(10 * SECOND, lambda: unheard(world) == [0])
    world.segment.partition([0], [1])
    assert world.run(5 * SECOND, lambda: not unheard(world))
