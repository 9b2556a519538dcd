"""A path whose file is open for writing waits, is named on all hosts, and is updated soon after the file is closed."""

from __future__ import annotations

import pytest

from l2sync.base.in_use import IN_USE
from l2sync.modtree import TreePath
from l2sync.schema.status import FailureInfo
from tests.rig.world import Host, World

SECOND = 1_000_000_000
FILE = TreePath(b"d/file")


def named(world: World, host: Host) -> list[str]:
    assert host.node is not None
    return [line.partition(": ")[2] for line in host.node.status(world.now).reasons if "changes wait" in line]


@pytest.fixture
def world() -> World:
    """The first of three hosts has a file open."""
    world = World(3)
    world.hosts[0].disk.write(FILE, b"old", 0)
    world.start()
    assert world.run(60 * SECOND, world.in_sync)
    world.hosts[0].disk.open_for_writing.add(FILE)
    return world


@pytest.mark.sampled
@pytest.mark.parametrize("change", ["edit", "directory removed", "directory replaced"])
def test_a_long_wait_holds_up_nothing_and_ends_soon_after_the_close(world: World, change: str) -> None:
    a, b, c = world.hosts
    if change == "directory removed":
        world.delete(b, b"d")
    else:
        world.write(b, FILE if change == "edit" else b"d", b"new")
    world.run(40 * SECOND)
    world.write(c, b"other", b"goes on")
    world.run(SECOND)
    assert (a.disk.files[FILE].data, a.disk.files[TreePath(b"other")].data) == (b"old", b"goes on")
    assert a.node is not None
    assert a.node.status(world.now).trees[0].failing == (FailureInfo("d/file", IN_USE, "apply", None),)
    assert named(world, a) == ["open for writing here, so changes wait: d/file"]
    assert named(world, b) == named(world, c) == [f"open for writing on {a.name}, so changes wait: d/file"]
    a.disk.open_for_writing.clear()
    assert world.run(2 * SECOND, world.same)
    assert world.run(5 * SECOND, world.in_sync)
    assert a.disk.tree().get(FILE, (None, None))[1] == (b"new" if change == "edit" else None)
    assert named(world, a) == named(world, c) == []


def test_a_later_edit_beats_the_waiting_deletion_while_the_file_is_still_open(world: World) -> None:
    a, b, c = world.hosts
    world.delete(b, FILE)
    world.run(40 * SECOND)
    world.write(a, FILE, b"a later commit")
    assert world.run(3 * SECOND, world.in_sync)
    assert b.disk.files[FILE].data == b"a later commit"
    assert named(world, a) == named(world, c) == []


def test_a_host_that_comes_later_learns_what_waits(world: World) -> None:
    a, b, c = world.hosts
    world.kill(c)
    world.write(b, FILE, b"new")
    world.run(10 * SECOND)
    world.start(c)
    world.run(10 * SECOND)
    assert named(world, c) == [f"open for writing on {a.name}, so changes wait: d/file"]
