"""A path that a host refuses holds up no other, however the trees came to differ."""

from __future__ import annotations

import pytest

from l2sync.modtree import TreePath
from l2sync.schema.status import RefusalInfo, Status
from tests.rig.simulated_segment import Rules
from tests.rig.world import Host, World

MS = 1_000_000
SECOND = 1_000 * MS
FILES = {b"a/b/c/d/%d/%d/f" % (i, j): b"%d %d" % (i, j) for i in range(6) for j in range(6)}


def test_the_status_tells_what_another_host_refuses_until_it_has_it() -> None:
    world = World(2)
    a, b = world.hosts
    world.start()
    assert world.run(60 * SECOND, world.in_sync)
    b.disk.cannot_apply[TreePath(b"film")] = "no space for it"
    world.write(a, b"film", b"long")
    assert world.run(60 * SECOND, lambda: bool(status(world, a).trees[0].refused))
    assert status(world, a).trees[0].refused == (RefusalInfo(b.name, "film", "no space for it", 1),)
    assert status(world, b).trees[0].refused == ()
    b.disk.cannot_apply.clear()
    assert world.run(600 * SECOND, world.in_sync)
    assert status(world, a).trees[0].refused == ()


def status(world: World, host: Host) -> Status:
    assert host.node is not None
    return host.node.status(world.now)


@pytest.mark.sampled
@pytest.mark.parametrize("delay", [0, 10 * MS, 40 * MS])
def test_what_is_compared_gets_through_beside_a_path_that_is_refused_each_time(delay: int) -> None:
    world = World(3, rules=Rules(delay=delay), disk_delay=100 * MS)
    a, b, c = world.hosts
    for path, data in FILES.items():
        a.disk.write(path, data, world.now)
    world.start()
    assert world.run(120 * SECOND, world.in_sync)
    for host in (a, b, c):
        host.disk.cannot_apply[TreePath(b"refused")] = "it is refused"
        world.kill(host)
    # Each changes its share while it is alone: only a comparison tells the others.
    for number, host in enumerate(world.hosts):
        world.start(host)
        world.run(5 * SECOND)
        for path in list(FILES)[number::3]:
            world.write(host, path, b"new")
        if host is a:
            world.write(host, b"refused", b"only here")
        world.run(5 * SECOND)
        world.kill(host)
    world.start()
    world.run(120 * SECOND)
    for host in world.hosts:
        assert {host.disk.tree()[path][1] for path in FILES} == {b"new"}
