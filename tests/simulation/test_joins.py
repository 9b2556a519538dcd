"""Nodes that come one by one, into each other's arms, on a segment that loses and delays."""

from __future__ import annotations

from random import Random

import pytest

from l2sync.node.api import FlushRequest
from tests.rig.simulated_segment import Rules
from tests.rig.world import World

MS = 1_000_000
SECOND = 1_000_000_000


@pytest.mark.seeds(deep=12)
def test_nodes_that_come_while_others_still_settle_their_ids_agree_in_the_end(seed: int) -> None:
    """Ids change hands then, nodes drop each other and meet again: a gap in a stream once held all up for ever (4)."""
    world, rng = World(9, seed, Rules(loss=0.05, jitter=15 * MS)), Random(seed)
    for number, host in enumerate(world.hosts):
        if number % 3 == 0:
            world.write(host, f"f{number}".encode(), b"text")
        world.start(host)
        world.run(rng.randrange(0, 150) * MS)
    assert world.run(90 * SECOND, world.in_sync)
    ids = [host.node.cluster.id for host in world.hosts if host.node is not None]
    assert len(set(ids)) == 9 and max(ids) < 12


def test_a_flush_right_after_the_start_waits_for_those_who_are_there() -> None:
    world = World(2)
    here, there = world.hosts
    world.start(here)
    assert world.run(10 * SECOND, world.in_sync)
    world.write(there, b"file", b"text")
    world.start(there)
    assert there.node is not None
    there.node.submit(FlushRequest(1), world.now)
    assert "still joining the cluster" in there.node.lacking()
    assert world.run(10 * SECOND, lambda: 1 in there.answers)
    assert there.answers[1].ok and here.disk.tree() == there.disk.tree()


def test_a_host_with_another_key_is_told_why_it_is_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(2)
    here, there = world.hosts
    world.start(here)
    world.run(SECOND)
    monkeypatch.setattr("tests.rig.world.KEY", bytes(32))
    world.start(there)
    world.run(10 * SECOND)
    for host in world.hosts:
        assert host.node is not None
        told = host.node.status(world.now)
        assert not told.peers and any("the same key file" in one for one in told.segment.suspects)
