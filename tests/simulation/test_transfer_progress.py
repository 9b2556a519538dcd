"""How far content is on its way, as each side's status tells it."""

from __future__ import annotations

from random import Random

import pytest

from l2sync.schema.status import ProgressInfo
from tests.rig.simulated_segment import Rules
from tests.rig.world import SECOND, Host, World

RATE = 2_500_000
"""Bytes per second of the segment."""


def progress(world: World, host: Host) -> ProgressInfo | None:
    assert host.node is not None
    return host.node.status(world.now).trees[0].progress


def until(world: World, done: int) -> None:
    """Let time pass until the second host has so many bytes."""
    for _ in range(200):
        seen = progress(world, world.hosts[1])
        if seen is not None and seen.done > done:
            return
        world.run(SECOND // 10)
    raise AssertionError("it does not get there")


@pytest.mark.deep
def test_both_sides_tell_how_far_a_large_file_is_and_when_it_will_be_there() -> None:
    world = World(2, rules=Rules(rate=RATE * 8))
    world.start()
    world.run(5 * SECOND)
    size = 2 * RATE
    world.write(world.hosts[0], b"large", Random(1).randbytes(size))
    until(world, size // 2)
    for host in world.hosts:
        seen = progress(world, host)
        assert seen is not None and seen.total == size and size // 3 < seen.done < size
        assert RATE // 4 < seen.rate <= RATE * 5 // 4 and seen.left_s is not None and 0 < seen.left_s < 5
    sender = world.hosts[0].node
    assert sender is not None
    peer = sender.status(world.now).peers[0]
    assert 0 < peer.owed_bytes < size
    world.run(20 * SECOND)
    assert [progress(world, host) for host in world.hosts] == [None, None]
    world.write(world.hosts[0], b"another", Random(2).randbytes(RATE))
    until(world, 0)
    seen = progress(world, world.hosts[1])
    assert seen is not None and seen.total == RATE


@pytest.mark.deep
def test_of_many_files_the_whole_is_known_about_before_all_are_told() -> None:
    world = World(2, rules=Rules(rate=RATE * 8))
    draw, files, size = Random(3), 2500, 4_000
    for number in range(files):
        world.hosts[0].disk.write(b"f%d" % number, draw.randbytes(size), 0)
    world.start()
    until(world, 3_000_000)
    for host in world.hosts:
        seen = progress(world, host)
        assert seen is not None and abs(seen.total - files * size) < files * size // 4, host.name


@pytest.mark.system
def test_nothing_is_under_way_where_all_is_in_sync() -> None:
    world = World(2, rules=Rules(rate=RATE * 8))
    world.start()
    world.run(5 * SECOND)
    world.write(world.hosts[0], b"large", Random(5).randbytes(RATE))
    told = set()
    for _ in range(300):
        world.run(SECOND // 50)
        for host in world.hosts:
            assert host.node is not None
            status = host.node.status(world.now)
            told |= {(status.in_sync or tree.state == "in sync", tree.progress is not None) for tree in status.trees}
    assert told - {(False, False)} == {(True, False), (False, True)}
