"""What just stands there was not just written: who comes to a tree that others have does not change it."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from l2sync.modtree import ROOT
from l2sync.store import TreeOptions
from tests.rig.world import SECOND, World

from .linked import LinkedWorld
from .realdisk import RealDisk


def comes(world: LinkedWorld, base: Path, tree: dict[str, str]) -> Path:
    """One more host, whose tree was made a moment ago, by somebody who took no care of modes and times."""
    host = world.add()
    disk = RealDisk(base, host.name, len(world.hosts))
    world.disks.append(disk)
    host.disk = disk
    disk.store.reconfigure(TreeOptions(privileged=True))  # it takes another owner of its root
    disk.root.chmod(0o755)
    for path, text in tree.items():
        (disk.root / path).parent.mkdir(exist_ok=True)
        (disk.root / path).write_text(text)
        (disk.root / path).chmod(0o600)
    world.start(host)
    assert world.run(60 * SECOND, world.at_peace)
    return disk.root


@pytest.mark.parametrize("tree", [{}, {"d/f": "old", "d/g": "old"}], ids=["an empty directory", "a copy"])
def test_a_newcomer_changes_no_attributes(tmp_path: Path, tree: dict[str, str]) -> None:
    world = LinkedWorld(tmp_path)
    for disk in world.disks:
        os.chown(disk.root, 33, 33)
        disk.root.chmod(0o2770)
    world.touch(world.hosts[0], ROOT)
    assert world.run(60 * SECOND, world.at_peace)
    before = world.disks[0].tree()
    new = comes(world, tmp_path, tree)
    for top in (new, world.disks[0].root):
        assert (top.stat().st_uid, top.stat().st_mode & 0o7777) == (33, 0o2770)
    assert world.disks[0].tree() == before


def test_what_a_newcomer_has_besides_is_kept_beside(tmp_path: Path) -> None:
    world = LinkedWorld(tmp_path)
    new = comes(world, tmp_path, {"d/f": "from an old backup", "d/new": "new"})
    assert (new / "d/f").read_text() == "old" and (world.disks[0].root / "d/new").read_text() == "new"
    assert [path.read_text() for path in world.disks[0].root.glob("d/f.conflict-web3-*")] == ["from an old backup"]


def test_hosts_with_a_series_of_long_names_each_keep_all_of_both() -> None:
    """Given names that differ at the end only, written in one second, with other contents on each host."""
    world = World(2)
    for host in world.hosts:
        for number in range(3):
            host.disk.write(b"n" * 239 + b"%d" % number, b"%d of %d" % (number, host.number), world.now)
    world.start()
    assert world.run(60 * SECOND, lambda: world.in_sync() and world.same())
    assert len(world.hosts[0].disk.tree()) == 6 + (b"" in world.hosts[0].disk.tree())
