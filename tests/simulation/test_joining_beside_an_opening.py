"""A member opens a directory while a host with private files in it joins."""

import pytest

from l2sync.node.api import JoinMark
from tests.rig.simulated_segment import Rules
from tests.rig.world import MS, SECOND, World

from .test_world import settled


@pytest.mark.parametrize("ran_alone", [False, True], ids=["found", "written"])
@pytest.mark.parametrize("delay_ms", [0, 40])
def test_a_conflict_copy_that_the_member_lacks_stays_private(ran_alone, delay_ms) -> None:
    world = World(2, 1, Rules(delay=20 * MS))
    member, joining = world.hosts
    joining.disk.write(b"d/page", b"private", 5)
    joining.disk.write(b"d/other", b"private", 5)
    joining.disk.chmod(b"d", 0o700)
    if ran_alone:
        world.start(joining)
        world.run(8 * SECOND)
        world.kill(joining)
    member.disk.write(b"d/page", b"live", 9)
    member.disk.chmod(b"d", 0o700)
    world.start(member)
    world.run(8 * SECOND)
    joining.disk.join = JoinMark.EXPECTED
    world.start(joining)
    assert world.run(20 * SECOND, lambda: any(b"conflict" in path for path in joining.disk.files))
    world.run(delay_ms * MS)
    world.touch(member, member.disk.chmod(b"d", 0o755))
    settled(world, 60)
    assert [file.mode for file in member.disk.files.values() if file.data == b"private"] == [0o600, 0o600]
    assert member.disk.files[b"d/page"].mode == 0o644
