"""Nodes that are far from each other: each answer takes 400 ms."""

from __future__ import annotations

import pytest

from tests.rig.simulated_segment import Rules
from tests.rig.world import MS, SECOND, World


def far_world() -> World:
    world = World(3, rules=Rules(delay=200 * MS))
    world.start()
    assert world.run(60 * SECOND, world.in_sync)
    return world


@pytest.mark.slow
def test_a_change_that_is_on_its_way_starts_no_comparison() -> None:
    world = far_world()
    world.run(5 * SECOND)
    for host in world.hosts:
        assert host.node is not None
        host.node.counters["comparisons"] = 0
    for number in range(5):
        world.write(world.hosts[number % 3], b"file%d" % number, b"text")
        world.run(3 * SECOND)
    assert world.in_sync() and world.same()
    assert [host.node.counters["comparisons"] for host in world.hosts if host.node] == [0, 0, 0]
