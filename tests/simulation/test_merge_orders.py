"""Hosts that have merged the same changes in different orders end with one version."""

from __future__ import annotations

import pytest

from tests.rig.world import SECOND, World

from .test_world import contents, settled

# Many, because a tie that a set's order breaks comes out right for some.
PATHS = [b"f%d" % number for number in range(60)]


def meet(world: World, *numbers: int) -> None:
    """Let only these hosts run, until their trees are equal."""
    for host in world.running():
        world.kill(host)
    world.start(*(world.hosts[number] for number in numbers))
    world.run(30 * SECOND)
    assert world.same()


@pytest.mark.slow
def test_derived_deletions_that_differ_only_in_their_author_converge() -> None:
    world = World(5, seed=1)  # its replica ids let the deletion by host 4 beat that by host 3
    hosts = world.hosts
    for path in [*PATHS, *(b"other%d" % number for number in range(200))]:  # so that the guard holds no deletion
        hosts[0].disk.write(path, b"old", SECOND)
    world.start()
    settled(world)
    meet(world, 2, 3)
    for path in PATHS:
        hosts[2].disk.write(path, b"new", SECOND)
    meet(world, 2, 3)
    meet(world, 1, 2)
    for path in PATHS:
        hosts[4].disk.delete(path)
        hosts[3].disk.delete(path)
    entries = []
    for pair in [(0, 4), (2, 3), (1, 4), (0, 2), (2, 4), (1, 3), (0, 1)]:
        meet(world, *pair)
        entries.append(next(e for e in hosts[pair[0]].node.trees["www"].tree.entries() if e.path == PATHS[0]))
    assert entries[-1].dot == entries[-3].dot and entries[-1].author != entries[-3].author
    meet(world, *range(5))
    settled(world)
    assert not set(PATHS) & set(contents(hosts[0]))
    # Simulated hosts share a hash seed, so they could also agree by chance.
    assert {entry.author for entry in hosts[0].node.trees["www"].tree.entries() if entry.deleted} == {"web4"}
