"""Set-up for the tests of rollbacks and of replica ids."""

from __future__ import annotations

from tests.rig.world import MS, SECOND, Host, World

from .test_world import contents, settled


def cluster(hosts: int = 2, seed: int = 0) -> World:
    """Hosts in sync. The first has written since they met, so that its peers have replied to it."""
    world = World(hosts, seed)
    world.hosts[0].disk.write(b"index.html", b"original", 1)
    world.start()
    settled(world)
    for number in range(3):
        save(world, world.hosts[0], b"index.html", b"edit %d" % number)
    settled(world)
    return world


def save(world: World, host: Host, path: bytes, data: bytes) -> None:
    """Write a file, and run until it has been scanned and sent."""
    world.write(host, path, data)
    world.run(100 * MS)


def roll_back(world: World, host: Host, snapshot: Host, memory: bool) -> None:
    """With ``memory``, the agent goes on from the snapshot, and its clocks have not moved. Else the host boots."""
    world.kill(host)
    copy = snapshot.snapshot()
    host.disk, host.registry = copy.disk, copy.registry
    if memory:
        host.node, host.ear = copy.node, copy.ear
    else:
        host.disk.staged.clear()
        world.start(host)


def converged(world: World) -> list[bytes]:
    """Run until the hosts are in sync and stay so. Returns the sorted contents of the files."""
    assert world.run(120 * SECOND, lambda: world.in_sync() and world.same())
    world.run(5 * SECOND)
    assert world.in_sync() and world.same()
    return sorted(contents(world.hosts[-1]).values())
