"""A file that was written in so many runs of the agents that its version vector is full is synced like any other."""

from __future__ import annotations

import msgspec
import pytest

from l2sync.modtree import VersionVector
from l2sync.modtree.version import MOST_DOTS
from tests.rig.world import SECOND, World

from .rollbacks import converged, save
from .test_world import settled


def aged(dots=MOST_DOTS):
    """Two hosts whose file has such a vector, with far higher counters than their own."""
    world = World(2)
    world.hosts[0].disk.write(b"log", b"original", 1)
    world.start()
    settled(world)
    for host in world.hosts:
        world.kill(host)
        known = host.disk.index[b"log"]
        past = [((number + 1) << 40, 1_000_001 + 2 * number) for number in range(dots)]
        host.disk.index[b"log"] = msgspec.structs.replace(known, version=VersionVector(past), dot=past[-1])
    world.start()
    settled(world)
    return world


def restart(world, host):
    world.kill(host)
    world.start(host)
    settled(world)


@pytest.mark.system
@pytest.mark.parametrize("dots", [MOST_DOTS - 3, MOST_DOTS])
def test_edits_and_a_deletion_leave_no_conflict_copy(dots):
    world = aged(dots)
    for number in range(6):
        host = world.hosts[number % 2]
        save(world, host, b"log", b"edit %d" % number)
        assert converged(world) == [b"edit %d" % number]
        restart(world, host)
    assert len(world.hosts[0].disk.index[b"log"].version.dots) == MOST_DOTS
    world.delete(world.hosts[0], b"log")
    world.run(SECOND)
    assert converged(world) == []
    save(world, world.hosts[1], b"log", b"made again")
    assert converged(world) == [b"made again"]


def test_concurrent_edits_are_both_kept():
    world = aged()
    world.segment.partition([world.hosts[0].port])
    for host in world.hosts:
        save(world, host, b"log", host.name.encode())
    world.run(10 * SECOND)
    world.segment.heal()
    assert converged(world) == [b"web0", b"web1"]


@pytest.mark.parametrize("wins", [False, True])
def test_a_write_whose_dot_the_vector_has_no_room_for_is_kept_and_can_be_deleted(wins):
    world = aged()
    first, stranger = world.hosts[0], world.add()
    world.segment.partition([stranger.port])
    world.start(stranger)
    world.run(10 * SECOND)
    writes = [(first, b"by the cluster"), (stranger, b"by the stranger")]
    for host, data in writes if wins else reversed(writes):
        save(world, host, b"log", data)
    world.segment.heal()
    assert converged(world) == [b"by the cluster", b"by the stranger"]
    assert first.disk.files[b"log"].data == writes[wins][1]
    world.delete(first, b"log")
    world.run(SECOND)
    assert converged(world) == [writes[not wins][1]]
