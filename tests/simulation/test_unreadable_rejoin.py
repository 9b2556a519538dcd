"""A host that has lost its state can't read a file that the cluster has deleted meanwhile. Real stores."""

import os
import shutil
from dataclasses import replace

import pytest

from l2sync.frames import Verdict
from l2sync.store import TreeOptions, TreeStore
from tests.rig.world import SECOND

from .real_world import RealDiskWorld
from .realdisk import RealDisk
from .test_opened_unreadable import broken, unlistable
from .test_tombstone_gc import decide

__all__ = ["broken", "unlistable"]
pytestmark = pytest.mark.slow


@pytest.fixture
def rejoining(tmp_path, monkeypatch):
    """Two hosts with d/kept. The second is down, has lost its state, and also has d/deleted."""
    setup = RealDisk.setup
    monkeypatch.setattr(RealDisk, "setup", lambda self: replace(setup(self), lost=self.store.lost))
    world = RealDiskWorld(tmp_path, 2)
    a, b = (disk.root for disk in world.disks)
    (a / "d").mkdir()
    (a / "d/kept").write_text("kept")
    world.start()
    world.converge()
    host, disk = world.hosts[1], world.disks[1]
    world.kill(host)
    disk.close()
    shutil.rmtree(state := tmp_path / f"{host.name}-state")
    disk.store = TreeStore.open("www", b, state, TreeOptions(), host.name)
    assert disk.store.lost
    (b / "d/deleted").write_bytes(bytes(2_000_000))  # `broken` fails only what is hashed on its own
    yield world
    world.close()


def scan(world, number):
    world.report(world.hosts[number], world.disks[number].scan(None))
    world.run(30 * SECOND)


@pytest.mark.sampled
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("tombstone", ["forgotten", "remembered"])
@pytest.mark.parametrize("what", ["file", "directory"])
def test_the_file_waits_for_a_decision_once_it_is_read(rejoining, broken, unlistable, what, tombstone, restarts):
    world, host = rejoining, rejoining.hosts[1]
    a, b = (disk.root for disk in world.disks)
    if tombstone == "remembered":
        (a / "d/deleted").write_text("deleted")
        scan(world, 0)
        (a / "d/deleted").unlink()
        scan(world, 0)
    broken.add(b / "d/deleted") if what == "file" else unlistable.add(b / "d")
    world.start(host)
    world.run(30 * SECOND)
    if restarts:
        world.kill(host)
        world.start(host)
        world.run(30 * SECOND)
    broken.clear()
    unlistable.clear()
    scan(world, 1)

    assert os.listdir(a / "d") == ["kept"]
    assert "may have been deleted on other nodes meanwhile: d/deleted" in host.node.trees["www"].question
    assert decide(world, host, Verdict.RESTORE).ok
    world.converge()
    assert os.listdir(b / "d") == ["kept"] and host.node.trees["www"].stale_rejoin is None


def test_an_approval_names_what_is_still_unreadable(rejoining, broken):
    world, host = rejoining, rejoining.hosts[1]
    a, b = (disk.root for disk in world.disks)
    broken.add(b / "d/deleted")
    world.start(host)
    world.run(30 * SECOND)
    (b / "d/kept").write_text("edited")
    (b / "new").write_text("new")
    scan(world, 1)

    assert (a / "d/kept").read_text() == "edited"
    assert "meanwhile: new; so may what can't be read yet: d/deleted;" in host.node.trees["www"].question
    assert decide(world, host, Verdict.APPROVE).ok
    broken.clear()
    scan(world, 1)
    assert world.at_peace() and (a / "d/deleted").exists()
