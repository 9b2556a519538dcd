"""A rollback repeats the numbers of writes. No opening counts for a closing on the other side of it."""

from __future__ import annotations

import pytest

from l2sync.modtree.version import MOST_DOTS
from tests.rig.world import MS, SECOND

from .rollbacks import cluster, converged, roll_back, save
from .test_world import settled


def chmod(world, host, *modes):
    for mode in modes:
        world.touch(host, host.disk.chmod(b"d", mode))
        world.run(100 * MS)


def close_with_a_secret(world, host):
    chmod(world, host, 0o700)
    save(world, host, b"d/key", b"secret")


def close_and_open(world, host):
    chmod(world, host, 0o700, 0o755)


def public_directory(seed=0):
    world = cluster(2, seed)
    save(world, world.hosts[0], b"d/page", b"page")
    settled(world)
    return world, world.hosts[0]


@pytest.mark.sampled
@pytest.mark.parametrize("memory", [False, True], ids=["disk", "memory"])
@pytest.mark.parametrize("writes", [0, 1], ids=["even", "odd"])
@pytest.mark.parametrize(
    ("forgotten", "then"),
    [(close_and_open, close_with_a_secret), (close_with_a_secret, close_and_open)],
    ids=["opening forgotten", "closing forgotten"],
)
def test_a_private_file_stays_private(memory, writes, forgotten, then):
    world, host = public_directory()
    for _ in range(writes):
        save(world, host, b"index.html", b"one more")
    settled(world)
    snapshot = host.snapshot()
    forgotten(world, host)
    settled(world)
    world.segment.partition([host.port])
    roll_back(world, host, snapshot, memory)
    then(world, host)
    world.segment.heal()
    assert b"secret" in converged(world)
    for one in world.hosts:
        assert [one.disk.files[path].mode for path in (b"d", b"d/key")] == [0o700, 0o644]


@pytest.mark.parametrize("writes", [0, 1], ids=["even", "odd"])
def test_a_reissued_opening_still_counts_for_the_last_final_closing(writes):
    world, host = public_directory()
    for _ in range(writes):
        save(world, host, b"index.html", b"one more")
    chmod(world, host, 0o700)
    settled(world)
    world.segment.partition([host.port])
    chmod(world, host, 0o755)
    save(world, world.hosts[1], b"d/new", b"new")
    world.run(10 * SECOND)
    world.segment.heal()
    converged(world)
    assert [host.disk.files[path].mode for path in (b"d", b"d/page", b"d/new")] == [0o755, 0o644, 0o644]


@pytest.mark.deep
@pytest.mark.parametrize("last", [0o700, 0o755], ids=["closed", "open"])
def test_closings_that_no_peer_has_do_not_fill_the_vector(last):
    world, host = public_directory()
    chmod(world, host, 0o700)
    settled(world)
    world.segment.partition([host.port])
    world.run(10 * SECOND)
    save(world, world.hosts[1], b"d/new", b"new")
    for number in range(MOST_DOTS):
        chmod(world, host, 0o755, 0o750, 0o700)
        save(world, host, b"d/page", b"%d" % number)
    chmod(world, host, last)
    world.segment.heal()
    converged(world)
    assert [host.disk.files[path].mode for path in (b"d", b"d/page", b"d/new")] == [last, 0o644, 0o644]


def test_a_closing_that_no_peer_has_outlasts_the_dot_of_its_write():
    world, host = public_directory()
    world.segment.partition([host.port])
    world.run(10 * SECOND)
    for _ in range(20):
        close_and_open(world, host)
    close_with_a_secret(world, host)
    for _ in range(50):
        close_and_open(world, world.hosts[1])
    world.segment.heal()
    assert b"secret" in converged(world)
    assert [host.disk.files[path].mode for path in (b"d", b"d/key")] == [0o700, 0o644]
