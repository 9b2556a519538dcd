"""Files that come and go on several hosts leave no conflict copies, and copies that somebody may want stay."""

from __future__ import annotations

import pytest

from tests.rig.world import MS, SECOND, World

from .test_copy_cleanup import copies, in_conflict, world_of
from .test_world import contents, settled

LOCK = b"run/app.lock"


def take_turns(world: World, seconds: float, padding: int = 0, path: bytes = LOCK) -> int:
    """All hosts create and remove a file at random, and remove it in the end. Returns the most copies on the way."""
    end, most = world.now + int(seconds * SECOND), 0
    while world.now < end:
        for host in world.hosts:
            if path in host.disk.files and world.rng.random() < 0.6:
                world.delete(host, path)
            else:
                world.write(host, path, b"%s %d\n" % (host.name.encode(), world.now) + b"." * padding)
        world.run(world.rng.randrange(20, 80) * MS)
        most = max(most, len(copies(world)[0]))
    while holders := [host for host in world.hosts if path in host.disk.files]:
        for host in holders:
            world.delete(host, path)
        world.run(SECOND)
    return most


@pytest.mark.parametrize(("seconds", "padding"), [(0.5, 0), pytest.param(2, 1000, marks=pytest.mark.system)], ids=str)
def test_a_lock_file_that_all_hosts_have_removed_leaves_no_copy(seconds: float, padding: int) -> None:
    world = world_of(3)
    assert take_turns(world, seconds, padding) >= 5
    assert world.run(15 * SECOND, lambda: copies(world) == [[]] * 3)
    settled(world)


def test_a_copy_from_before_the_burst_stays() -> None:
    world = world_of(2)
    in_conflict(world, LOCK, b"wanted", b"other")
    world.run(20 * SECOND)
    take_turns(world, 0.5)
    world.run(10 * SECOND)
    assert copies(world) == [[b"wanted"]] * 2


def test_a_copy_stays_if_its_file_is_there_in_the_end() -> None:
    """Given a deployment that removes a file and writes it again, several times."""
    world = world_of(2)
    in_conflict(world, b"site", b"one", b"two")
    for _ in range(3):
        world.delete(world.hosts[1], b"site")
        world.run(SECOND)
        world.write(world.hosts[1], b"site", b"two")
        world.run(SECOND)
    world.run(10 * SECOND)
    assert copies(world) == [[b"one"]] * 2 and contents(world.hosts[0])[b"site"] == b"two"


@pytest.mark.parametrize(("content", "uid"), [(b"work " * 100, 0), (b"note", 1000)])
def test_a_burst_takes_no_large_copy_of_another_host_and_none_of_another_user(content: bytes, uid: int) -> None:
    world = world_of(2)
    author, other = world.hosts
    world.write(author, b"report", content)
    author.disk.chown(b"report", uid)
    world.run(MS)
    world.write(other, b"report", b"other")
    world.run(SECOND)
    for _ in range(8):
        world.write(other, b"report", b"again")
        world.run(200 * MS)
        world.delete(other, b"report")
        world.run(200 * MS)
    world.run(10 * SECOND)
    assert copies(world) == [[content]] * 2
