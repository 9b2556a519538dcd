"""A file that is saved during a first merge is not sent before the found directory above it has been compared."""

from __future__ import annotations

import pytest

from tests.rig.simulated_segment import Rules
from tests.rig.world import MS, SECOND, Host, World

from .test_newcomers import NEW, add, live_cluster, plain
from .test_world import settled


def save_while_joining(files: dict[bytes, bytes], after_ms: int) -> tuple[World, Host]:
    """Start a host with the directory `dir`, and save in it so long after it has heard a member."""
    world = live_cluster(files, Rules(delay=20 * MS))
    new = add(world, {b"dir/old": b"old"}, NEW, invited=True)
    world.start(new)
    assert new.node is not None
    first_merge = new.node.trees["www"].first_merge
    assert first_merge is not None and world.run(10 * SECOND, lambda: not first_merge.waiting)
    world.run(after_ms * MS)
    assert first_merge.withholds(b"dir")
    world.write(new, b"dir/sub/new", b"new")
    settled(world)
    return world, new


@pytest.mark.parametrize("after_ms", [0, 30])
def test_it_does_not_displace_the_cluster_s_file_at_the_path_of_its_directory(after_ms: int) -> None:
    world, new = save_while_joining({b"dir": b"live"}, after_ms)
    assert all(plain(host) == {b"dir": b"live"} for host in world.hosts)
    assert b"dir/sub/new" in new.disk.aside


@pytest.mark.parametrize("files", [{b"other": b"live"}, {b"dir/other": b"live"}], ids=["new", "known"])
def test_it_reaches_all_if_its_directory_stays(files: dict[bytes, bytes]) -> None:
    world, _ = save_while_joining(files, 0)
    assert all(plain(host) == files | {b"dir/old": b"old", b"dir/sub/new": b"new"} for host in world.hosts)


def test_a_saved_conflict_copy_and_the_opening_of_its_directory_do_not_wait_for_each_other() -> None:
    world = live_cluster({b"dir/page": b"live"}, Rules(delay=20 * MS))
    new = add(world, {b"dir/page": b"old"}, NEW, invited=True)
    new.disk.chmod(b"dir", 0o700)
    world.start(new)
    assert world.run(10 * SECOND, lambda: len(new.disk.files) > len(world.hosts[0].disk.files))
    (copy,) = (path for path in new.disk.files if b".conflict-" in path)
    world.write(new, copy, b"edited")
    assert world.run(10 * SECOND, lambda: world.in_sync() and world.same())
    assert world.hosts[0].disk.files[copy].data == b"edited" and new.disk.files[b"dir"].mode == 0o755
