"""A held deletion gives way to an edit, but not to an older write whose vector has grown in a merge."""

import pytest

from l2sync.modtree import tree_path
from tests.rig.world import SECOND

from .mass_deletions import filled
from .test_world import settled

PATH = tree_path(b"a/f0")


@pytest.mark.slow
def test_a_replaced_write_that_has_beaten_another_deletion_does_not_come_back():
    world = filled()
    a, b, c = world.hosts
    world.kill(c)
    world.write(a, PATH, b"older")
    world.run(15 * SECOND)
    world.kill(b)
    world.write(a, PATH, b"the latest")
    world.run(SECOND)
    others = {path: file for path, file in a.disk.files.items() if path != PATH}
    world.kill(a)
    world.start(c)
    world.delete(c, PATH)
    world.run(5 * SECOND)
    world.start(b)
    assert world.run(30 * SECOND, lambda: PATH in c.disk.files)
    world.start(a)
    world.delete(a, b"a")
    world.delete(a, b"b")
    world.run(20 * SECOND)
    assert a.node.trees["www"].holds.deletions is not None
    assert PATH not in a.disk.files
    a.disk.files.update(others)
    world.touch(a, *others)
    settled(world)
    assert [PATH in host.disk.files for host in world.hosts] == [False] * 3
