"""A directory that is opened while deletions in it wait shows nobody the deleted files, on any node."""

from __future__ import annotations

from dataclasses import replace

import pytest

from l2sync.frames import Verdict
from l2sync.modtree import TreePath
from tests.rig.world import SECOND, Host, World

from .mass_deletions import FILES, decide, filled, lose
from .test_world import contents, settled

CLOSED, OLD, NEW = TreePath(b"a"), TreePath(b"a/f0"), TreePath(b"a/sub/new")
USER, THIRD = 1000, 2000


def permissions(host: Host) -> tuple[int, int]:
    return host.disk.files[CLOSED].mode, host.disk.files[CLOSED].uid


def with_closed_directory(uid: int) -> World:
    world = filled()
    a = world.hosts[0]
    a.disk.files[CLOSED] = replace(a.disk.files[CLOSED], mode=0o700, uid=uid)
    world.touch(a, CLOSED)
    settled(world)
    return world


def make_again(world: World, mode: int, uid: int) -> None:
    a = world.hosts[0]
    a.disk.write(NEW, b"new", world.now)
    a.disk.files[CLOSED] = replace(a.disk.files[CLOSED], mode=mode, uid=uid)
    world.touch(a, CLOSED)


def assert_no_disclosure(world: World, seconds: int, old: tuple[int, int], new: tuple[int, int]) -> None:
    """At every step, the old file is only in the old directory, and a private new one only in the new."""

    def check() -> bool:
        for host in world.hosts:
            assert OLD not in host.disk.files or permissions(host) == old
            assert NEW not in host.disk.files or new[0] == 0o755 or permissions(host) == new
        return False

    world.run(seconds * SECOND, check)


@pytest.mark.sampled
@pytest.mark.parametrize("new", [(0o755, THIRD), (0o755, USER), (0o700, USER)])
@pytest.mark.parametrize("verdict", [None, Verdict.APPROVE])
def test_it_is_opened_on_other_nodes_only_with_the_deletions(new: tuple[int, int], verdict: Verdict | None) -> None:
    world, old = with_closed_directory(THIRD), (0o700, THIRD)
    a = world.hosts[0]
    if verdict is None:  # they only wait until they have come to rest
        for number in range(FILES):
            world.write(a, b"b/more%d" % number, b"%d" % number)
        settled(world)
        world.run(70 * SECOND)
        world.touch(a, a.disk.delete(CLOSED))
        world.run(SECOND // 5)
    else:
        lose(world, a, b"a", b"b")
    make_again(world, *new)
    assert_no_disclosure(world, 5, old, new)
    if verdict is not None:
        assert decide(world, a, verdict).ok
        assert_no_disclosure(world, 5, old, new)
    settled(world)
    for host in world.hosts:
        assert permissions(host) == new and NEW in host.disk.files and OLD not in host.disk.files


@pytest.mark.deep
@pytest.mark.parametrize("new", [(0o755, 0), (0o700, USER)])
def test_a_restore_closes_it_again_before_the_files_are_back(new: tuple[int, int]) -> None:
    world, old = with_closed_directory(0), (0o700, 0)
    a, b, _ = world.hosts
    before = contents(b)
    lose(world, a, b"a", b"b")
    make_again(world, *new)
    world.run(5 * SECOND)
    assert decide(world, b, Verdict.RESTORE).ok
    settled(world)
    for host in world.hosts:
        assert permissions(host) == old and contents(host) == before | {NEW: b"new"}


def test_a_peer_s_new_time_of_the_directory_does_not_release_its_opening() -> None:
    world, old, new = with_closed_directory(THIRD), (0o700, THIRD), (0o755, THIRD)
    a, b = world.hosts[:2]
    lose(world, a, b"a", b"b")
    make_again(world, *new)
    world.run(SECOND)
    b.disk.files[CLOSED] = replace(b.disk.files[CLOSED], mtime_ns=world.now)
    world.touch(b, CLOSED)
    assert_no_disclosure(world, 5, old, new)
    assert decide(world, a, Verdict.APPROVE).ok
    settled(world)
    assert {permissions(host) for host in world.hosts} == {new}
