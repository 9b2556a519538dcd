"""Nodes that trust their trees differently: what is refused is named on both sides, and holds up nothing else."""

from __future__ import annotations

import pytest

from l2sync.modtree import Kind, tree_path
from tests.rig.simulated_disk import Node as Thing
from tests.rig.world import SECOND, Host, World

from .test_single_faults import failing
from .test_world import contents, settled, started

USER = 1000


def unprivileged(world: World, *hosts: Host) -> None:
    for host in hosts:
        host.disk.privileged = False


def put(world: World, host: Host, path: bytes, data: bytes, mode: int = 0o644, uid: int = USER) -> None:
    place = tree_path(path)
    host.disk.files[place] = Thing(Kind.FILE, data, mode, world.now, uid=uid)
    world.touch(host, place)


def test_a_refused_path_is_named_on_both_sides_and_others_arrive() -> None:
    world = started(3)
    a, b, c = world.hosts
    unprivileged(world, b)
    put(world, a, b"tool", b"#!", 0o4755)
    put(world, a, b"plain", b"text")
    world.run(5 * SECOND)
    assert contents(b).keys() == {b"plain"} and contents(c).keys() == {b"plain", b"tool"}
    (listed,) = failing(world, b)
    assert listed.path == "tool" and "set-user-id" in listed.reason and "privileged = true" in listed.reason
    assert all(host.node is not None and not host.node.status(world.now).in_sync for host in (a, b))
    assert a.node is not None
    assert [line for line in a.node.status(world.now).reasons if "web1 could not update tool" in line]


def test_the_origin_gives_its_count_of_refused_paths_as_a_lower_bound() -> None:
    world = started(2)
    a, b = world.hosts
    unprivileged(world, b)
    for number in range(120):
        put(world, a, b"tool%03d" % number, b"#!", 0o4755)
    world.run(5 * SECOND)
    assert a.node is not None
    assert any("web1 could not update tool000 and at least " in line for line in a.node.status(world.now).reasons)


def test_a_later_harmless_version_ends_it() -> None:
    world = started(3)
    a, b, _ = world.hosts
    unprivileged(world, b)
    put(world, a, b"tool", b"old")
    settled(world)
    put(world, a, b"tool", b"new", 0o4755, 0)
    world.run(5 * SECOND)
    assert contents(b)[b"tool"] == b"old"
    assert b.disk.files[tree_path(b"tool")].uid == USER
    put(world, a, b"tool", b"newer", 0o755)
    settled(world, 60)
    assert contents(b)[b"tool"] == b"newer" and failing(world, b) == ()


def test_ones_own_is_told_and_each_judges_for_itself() -> None:
    world = started(3)
    a, b, c = world.hosts
    unprivileged(world, a, b)
    put(world, a, b"tool", b"#!", 0o4755)
    world.run(5 * SECOND)
    assert b"tool" in contents(a) and b"tool" in contents(c) and b"tool" not in contents(b)
    world.touch(a, a.disk.chmod(b"tool", 0o755))
    settled(world, 60)


@pytest.mark.system
def test_a_conflict_with_a_refused_version_loses_nothing_of_ones_own() -> None:
    world = started(3)
    a, b, _ = world.hosts
    unprivileged(world, b)
    put(world, a, b"f", b"first")
    settled(world)
    world.segment.partition({a.port}, {host.port for host in world.hosts if host is not a})
    world.run(5 * SECOND)
    put(world, a, b"f", b"theirs", 0o4755)
    put(world, b, b"f", b"mine")
    world.run(SECOND)
    world.segment.heal()
    world.run(60 * SECOND)
    for host in world.hosts:
        assert b"mine" in contents(host).values()
    assert not any(thing.mode & 0o6000 for thing in b.disk.files.values())
