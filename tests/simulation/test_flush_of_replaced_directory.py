"""A file in place of a directory may arrive before the deletions of that directory's content."""

from l2sync.node.api import FlushRequest
from tests.rig.world import SECOND

from .test_world import contents, settled, started


def test_a_flush_waits_for_a_file_that_a_receiver_has_postponed():
    world = started(2)
    origin, receiver = world.hosts
    world.write(origin, b"d/f", b"inside")
    settled(world)
    disk, now = origin.disk, world.now
    world.touch(origin, disk.symlink(b"a", b"elsewhere", now), disk.delete(b"d"), disk.write(b"d", b"file", now))
    world.run(SECOND, lambda: b"a" in origin.node.trees["www"].tree)
    world.submit(origin, FlushRequest(1, None))
    assert world.run(60 * SECOND, lambda: 1 in origin.answers)
    assert contents(receiver).get(b"d") == b"file"
