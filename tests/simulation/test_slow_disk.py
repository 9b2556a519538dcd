"""A disk that takes long to stage what it has, as with a large file that was changed: it is late, and gets there."""

from __future__ import annotations

import pytest

from tests.rig.world import World

SECOND = 1_000_000_000


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize("slow", (8, 40))
def test_a_node_whose_disk_takes_long_for_a_batch_holds_up_no_other_and_gets_it(slow: int) -> None:
    """Its origin once forgot the batch before the disk had staged it, and offered it again, for ever."""
    world = World(3)
    world.start()
    assert world.run(20 * SECOND, world.in_sync)
    late = world.hosts[1]
    late.slow = slow * SECOND
    world.write(world.hosts[0], b"f", bytes(range(256)) * 2000)
    assert world.run(15 * SECOND, lambda: b"f" in world.hosts[2].disk.tree())
    assert b"f" not in late.disk.tree()
    assert world.run(4 * slow * SECOND, lambda: world.in_sync() and world.same() and b"f" in late.disk.tree())


@pytest.mark.deep
def test_a_disk_that_hangs_holds_up_no_change_between_the_others() -> None:
    """Given a host whose disk answers nothing, when file follows file on another, then each arrives at once."""
    world = World(3)
    world.start()
    assert world.run(20 * SECOND, world.in_sync)
    origin, other, hanging = world.hosts
    handle, hanging.disk.handle = hanging.disk.handle, lambda request: None
    for number in range(80):
        name = b"%d" % number
        world.write(origin, name, b"x")
        assert world.run(SECOND, lambda name=name: name in other.disk.tree()), number
    # When its agent is started again, with a disk that works
    hanging.disk.handle = handle
    world.kill(hanging)
    world.start(hanging)
    assert world.run(60 * SECOND, lambda: world.in_sync() and world.same())


@pytest.mark.deep
@pytest.mark.slow
def test_a_disk_that_was_too_slow_has_everything_in_the_end() -> None:
    """Given a host that has passed over changes, since too many waited for its disk, then it gets them later."""
    world = World(3)
    world.start()
    assert world.run(20 * SECOND, world.in_sync)
    origin, _, slow = world.hosts
    slow.slow = 3 * SECOND  # a disk that commits every second only slows the origin down
    for number in range(100):
        world.write(origin, b"%d/file" % number, b"x")  # with a directory, it joins no group commit
        world.run(SECOND // 20)
    assert slow.node is not None and slow.node.counters["batches_refused"]
    slow.slow = 0
    assert world.run(60 * SECOND, lambda: world.in_sync() and world.same())
