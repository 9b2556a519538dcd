"""Conflict copies that nobody needs go by themselves, on every node, and no other file does."""

from __future__ import annotations

from dataclasses import replace

import pytest

from l2sync.modtree import TreePath
from tests.rig.world import SECOND, Host, World

from .test_world import contents, settled

MINUTE = 60 * SECOND
PID = b"run/app.pid"


def copies(world: World) -> list[list[bytes]]:
    """What the conflict copies on each host say."""
    return [sorted(data for path, data in contents(host).items() if b".conflict-" in path) for host in world.hosts]


def conflicts(host: Host) -> list[TreePath]:
    """The conflict copies that a host counts."""
    assert host.node is not None
    return host.node.conflicts("www")


def in_conflict(world: World, path: bytes, *versions: bytes) -> None:
    """Hosts write the same file at once, the last one last."""
    for host, data in zip(world.hosts, versions, strict=False):
        world.write(host, path, data)
        world.run(1_000_000)
    settled(world)


def world_of(hosts: int) -> World:
    made = World(hosts)
    made.start()
    settled(made)
    return made


def apart(world: World, *groups: list[Host]) -> None:
    """Let these groups hear nothing of each other."""
    world.segment.heal()
    world.segment.partition(*([host.port for host in group] for group in groups))


def limit(host: Host, copies: int | None) -> None:
    shared = host.node.trees["www"]
    shared.setup = replace(shared.setup, max_conflicts=copies)


def crowded(world: World) -> list[list[tuple[str, int]]]:
    trees = [host.node.status(world.now).trees[0] for host in world.hosts]
    return [[(one.path, one.copies) for one in tree.crowded] for tree in trees]


@pytest.mark.deep
def test_without_a_limit_no_copy_goes_and_a_crowded_path_is_named() -> None:
    world = world_of(3)
    for start in range(5):
        assert crowded(world) == [[]] * 3
        in_conflict(world, PID, *(b"%d\n" % (1000 * start + number) for number in range(3)))
        world.delete(world.hosts[start % 3], PID)
        settled(world)
    world.run(12 * MINUTE)
    assert crowded(world) == [[("run/app.pid", 10)]] * 3


@pytest.mark.parametrize("limited", [3, 1])
def test_a_path_that_hosts_keep_writing_keeps_its_newest_copies(limited: int) -> None:
    world, seen, most = world_of(3), set(), 0
    in_conflict(world, b"other", b"one", b"two")
    for host in world.hosts[:limited]:
        limit(host, 4)
    for _ in range(60):
        for host in world.hosts:
            world.write(host, PID, b"%d %s" % (world.now, host.name.encode()))
        world.run(SECOND // 10)
        seen.update(copies(world)[0])
        most = max(most, len(copies(world)[0]))
    world.run(5 * SECOND)
    settled(world)
    assert len(seen) > 100 and most < 35, "they went while the tree was never in sync"
    assert crowded(world) == [[("run/app.pid", 4)]] * limited + [[]] * (3 - limited)
    *left, other = copies(world)[0]
    assert other == b"one" and [one.split()[0] for one in left] == [one.split()[0] for one in sorted(seen)[-5:-1]]


def test_no_user_pushes_out_the_copies_of_another() -> None:
    world = world_of(2)
    for host, user in zip(world.hosts, (1000, 1001), strict=True):
        limit(host, 1)
        world.write(host, b"note", b"of user %d" % user)
        host.disk.chown(b"note", user)
        world.run(1_000_000)
    settled(world)
    for number in range(3):
        in_conflict(world, b"note", b"again %d" % number, b"wins")
    world.run(5 * SECOND)
    assert copies(world) == [[b"again 2", b"of user 1000"]] * 2


@pytest.mark.deep
def test_a_copy_stays_whose_file_had_to_give_way_to_a_directory() -> None:
    """Nobody has deleted that file, though its path has a tombstone once the directory is empty."""
    world = world_of(2)
    a, b = world.hosts
    world.write(a, b"place/old", b"old")
    settled(world)
    apart(world, [a], [b])
    world.delete(a, b"place")
    world.write(a, b"place", b"wanted")
    world.write(b, b"place/new", b"new")
    world.run(15 * SECOND)
    world.segment.heal()
    settled(world)
    assert copies(world) == [[b"wanted"]] * 2
    world.delete(b, b"place/new")
    world.run(12 * MINUTE)
    assert copies(world) == [[b"wanted"]] * 2


@pytest.mark.deep
def test_a_copy_goes_that_says_what_the_file_says() -> None:
    world = world_of(3)
    in_conflict(world, b"report", b"one " * 100, b"two " * 100)
    in_conflict(world, b"other", b"one " * 100, b"two " * 100)
    world.write(world.hosts[2], b"report", b"one " * 100)  # somebody has copied it back
    assert world.run(5 * MINUTE, lambda: all(len(some) == 1 for some in copies(world)))
    settled(world)
    world.run(3 * MINUTE)
    assert [[path for path in contents(host) if b"other.conflict-" in path] != [] for host in world.hosts] == [True] * 3


@pytest.mark.deep
def test_a_copy_that_was_deleted_and_brought_back_is_one_again_and_stays() -> None:
    world = world_of(2)
    a, b = world.hosts
    in_conflict(world, PID, b"1\n", b"2\n")
    (copy,) = conflicts(a)
    kept = a.disk.files[copy]
    world.delete(a, copy)
    settled(world)
    assert conflicts(a) == conflicts(b) == []
    a.disk.files[copy] = kept  # as `l2sync restore` does
    world.touch(a, copy)
    settled(world)
    assert conflicts(a) == conflicts(b) == [copy]
    world.delete(b, PID)
    world.run(15 * MINUTE)
    assert conflicts(a) == conflicts(b) == [copy] and copies(world) == [[b"1\n"]] * 2
    world.run(2 * SECOND)  # else it has the time that it had
    world.write(b, copy, b"mine\n")
    settled(world)
    assert conflicts(a) == conflicts(b) == []


@pytest.mark.system
def test_what_a_user_has_edited_or_named_like_a_copy_stays() -> None:
    world = world_of(2)
    in_conflict(world, PID, b"1\n", b"2\n")
    (copy,) = (path for path in contents(world.hosts[0]) if b".conflict-" in path)
    world.write(world.hosts[0], copy, b"mine\n")
    world.write(world.hosts[1], copy.replace(b"app", b"own"), b"3\n")
    world.write(world.hosts[1], copy[:-5] + (b"1.pid" if copy.endswith(b"0.pid") else b"0.pid"), b"2\n")
    settled(world)
    world.delete(world.hosts[0], PID)
    world.run(12 * MINUTE)
    assert copies(world) == [[b"2\n", b"3\n", b"mine\n"]] * 2


@pytest.mark.deep
@pytest.mark.slow
def test_a_copy_of_what_stands_again_outlasts_a_newer_version_that_had_beaten_it_elsewhere() -> None:
    """Given a version that lost, and stands again as its winner was deleted by who had not heard of it."""
    world = World(6)
    first, second, third, winner, deleter, away = world.hosts
    apart(world, [first, second, third], [winner, deleter], [away])
    world.start()
    world.run(2 * SECOND)
    for host, data in ((first, b"one"), (winner, b"two"), (away, b"three")):
        world.write(host, b"report", data * 100)
        world.run(2 * SECOND)
    apart(world, *([host] for host in world.hosts))
    world.delete(deleter, b"report")
    world.run(2 * SECOND)
    apart(world, [first, winner], [second, deleter], [third, away])
    world.run(MINUTE)
    apart(world, [first, winner, second, deleter], [third, away])
    world.run(5 * MINUTE)
    assert [contents(host)[b"report"][:5] for host in world.hosts] == [
        b"oneon",
        b"oneon",
        b"three",
        *[b"oneon"] * 2,
        b"three",
    ]
    world.segment.heal()
    world.run(MINUTE)
    settled(world)
    assert [contents(host)[b"report"] for host in world.hosts] == [b"three" * 100] * 6
    assert all(b"one" * 100 in some for some in copies(world)), "nobody has replaced it"
