"""Conflict copies that nobody needs go by themselves, on every node, and no other file does."""

from __future__ import annotations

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


@pytest.mark.system
@pytest.mark.slow
def test_pid_files_that_come_and_go_on_three_hosts_leave_no_heap() -> None:
    world = world_of(3)
    for start in range(4):
        in_conflict(world, PID, *(b"%d\n" % (1000 * start + number) for number in range(3)))
        world.delete(world.hosts[start % 3], PID)
        settled(world)
    assert [len(some) for some in copies(world)] == [8] * 3
    in_conflict(world, PID, b"7001\n")
    assert world.run(15 * MINUTE, lambda: copies(world) == [[]] * 3), "though the last service still runs"
    settled(world)
    assert [contents(host)[PID] for host in world.hosts] == [b"7001\n"] * 3


@pytest.mark.system
def test_a_copy_outlasts_its_file_for_ten_minutes_and_for_good_where_there_is_more_in_it() -> None:
    """Given somebody who removes the one version to make room for the other, and takes his time."""
    world = world_of(2)
    in_conflict(world, b"note", b"short", b"other")
    in_conflict(world, b"report", b"long " * 100, b"other")
    for path in (b"note", b"report"):
        world.delete(world.hosts[0], path)
    world.run(9 * MINUTE)
    assert copies(world) == [[b"long " * 100, b"short"]] * 2
    world.run(11 * MINUTE)
    assert copies(world) == [[b"long " * 100]] * 2
    settled(world)


@pytest.mark.system
def test_a_copy_outlasts_a_file_that_was_only_given_another_name() -> None:
    world = world_of(2)
    in_conflict(world, b"note", b"short", b"other")
    world.rename(world.hosts[0], b"note", b"list")
    world.run(15 * MINUTE)
    assert copies(world) == [[b"short"]] * 2
    settled(world)


@pytest.mark.system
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


@pytest.mark.system
def test_a_copy_goes_that_says_what_the_file_says() -> None:
    world = world_of(3)
    in_conflict(world, b"report", b"one " * 100, b"two " * 100)
    in_conflict(world, b"other", b"one " * 100, b"two " * 100)
    world.write(world.hosts[2], b"report", b"one " * 100)  # somebody has copied it back
    assert world.run(5 * MINUTE, lambda: all(len(some) == 1 for some in copies(world)))
    settled(world)
    world.run(3 * MINUTE)
    assert [[path for path in contents(host) if b"other.conflict-" in path] != [] for host in world.hosts] == [True] * 3


@pytest.mark.system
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


@pytest.mark.system
def test_who_deletes_his_own_file_has_no_copy_of_anothers_removed() -> None:
    """Given a directory with the sticky bit, where one user's file has lost its name to another's."""
    world = world_of(2)
    for number, (host, user) in enumerate(zip(world.hosts, (1000, 1001), strict=True)):
        place = host.disk.write(b"tmp/note", b"of user %d" % user, world.now + number)
        host.disk.chown(b"tmp/note", user)
        world.touch(host, place)
    settled(world)
    for _ in range(2):
        world.delete(world.hosts[1], b"tmp/note")
        world.run(12 * MINUTE)
        assert copies(world) == [[b"of user 1000"]] * 2
        world.write(world.hosts[1], b"tmp/note", b"again")
        host = world.hosts[1]
        world.touch(host, host.disk.chown(b"tmp/note", 1001))
        settled(world)


@pytest.mark.system
def test_hosts_that_are_apart_clear_away_the_same() -> None:
    """Given a host that was away when a copy went on the others: it is the same deletion, whoever comes to it."""
    world = world_of(3)
    in_conflict(world, PID, b"1\n", b"2\n")
    world.delete(world.hosts[0], PID)
    settled(world)
    away = world.hosts[2]
    world.kill(away)
    world.run(12 * MINUTE)
    assert copies(world)[:2] == [[], []] and len(copies(world)[2]) == 1
    world.start(away)
    settled(world)
    assert copies(world) == [[]] * 3


@pytest.mark.system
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


@pytest.mark.system
def test_a_deleted_directory_goes_with_the_last_copy_in_it() -> None:
    # given a directory that a host deletes, while the others make a conflict copy in it
    world = world_of(3)
    one, other, third = world.hosts
    in_conflict(world, PID, b"0\n")
    apart(world, [one, other], [third])
    world.run(10 * SECOND)
    world.write(one, PID, b"1\n")
    world.write(other, PID, b"2\n")
    world.delete(third, b"run")
    world.run(10 * SECOND)
    world.segment.heal()
    settled(world)
    # when the file is deleted, and each host removes the copy by itself
    world.delete(one, PID)
    settled(world)
    apart(world, [one], [other], [third])
    assert all(copies(world))
    assert world.run(15 * MINUTE, lambda: copies(world) == [[]] * 3)
    # then
    assert not any(b"run" in host.disk.files for host in world.hosts)
