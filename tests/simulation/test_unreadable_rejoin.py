"""A host that has lost its state can't read a file that the cluster has deleted meanwhile. Real stores."""

import os
import shutil
from dataclasses import replace

import pytest

from l2sync.frames import Verdict
from l2sync.store import TreeOptions, TreeStore
from tests.rig.world import SECOND

from .mass_deletions import decide
from .real_world import RealDiskWorld
from .realdisk import RealDisk
from .test_opened_unreadable import broken, unlistable
from .test_unreadable_join import changing

__all__ = ["broken", "changing", "unlistable"]
pytestmark = pytest.mark.slow


def lose_state(world, number):
    host, disk = world.hosts[number], world.disks[number]
    world.kill(host)
    disk.close()
    shutil.rmtree(state := world.base / f"{host.name}-state")
    disk.store = TreeStore.open("www", disk.root, state, TreeOptions(), host.name)
    assert disk.store.lost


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
    lose_state(world, 1)
    (b / "d/deleted").write_bytes(bytes(2_000_000))  # `broken` fails only what is hashed on its own
    yield world
    world.close()


def leave_tombstone(world):
    file = world.disks[0].root / "d/deleted"
    file.write_text("deleted")
    scan(world, 0)
    file.unlink()
    scan(world, 0)


def restart(world, host):
    world.kill(host)
    world.start(host)
    world.run(10 * SECOND)


def scan(world, number):
    world.report(world.hosts[number], world.disks[number].scan(None))
    world.run(10 * SECOND)


@pytest.mark.sampled
@pytest.mark.parametrize("restarts", ["never", "before", "after"])
@pytest.mark.parametrize("tombstone", ["forgotten", "remembered"])
@pytest.mark.parametrize("what", ["file", "directory", "changing"])
def test_the_file_waits_for_a_decision_once_it_is_read(
    rejoining, broken, unlistable, changing, what, tombstone, restarts
):
    world, host = rejoining, rejoining.hosts[1]
    a, b = (disk.root for disk in world.disks)
    if tombstone == "remembered":
        leave_tombstone(world)
    faults = {"file": broken, "directory": unlistable, "changing": changing}[what]
    faults.add(b / "d" if what == "directory" else b / "d/deleted")
    world.start(host)
    world.run(10 * SECOND)
    if restarts == "before":
        restart(world, host)
    faults.clear()
    scan(world, 1)
    if restarts == "after":
        restart(world, host)

    assert os.listdir(a / "d") == ["kept"]
    assert "may have been deleted on other hosts meanwhile: d/deleted" in host.node.trees["www"].question
    assert decide(world, host, Verdict.RESTORE).ok
    world.converge()
    assert os.listdir(b / "d") == ["kept"] and host.node.trees["www"].stale_rejoin is None
    assert not world.disks[1].setup().suspect


def test_other_files_do_not_wait_for_it(rejoining, broken):
    world, host = rejoining, rejoining.hosts[1]
    a, b = (disk.root for disk in world.disks)
    broken.add(b / "d/deleted")
    world.start(host)
    world.run(10 * SECOND)
    (b / "before").write_text("new")
    scan(world, 1)
    assert (a / "before").exists() and host.node.trees["www"].question is None
    broken.clear()
    scan(world, 1)
    (b / "after").write_text("new")
    scan(world, 1)
    assert (a / "after").exists() and "meanwhile: d/deleted;" in host.node.trees["www"].question
    assert decide(world, host, Verdict.APPROVE).ok
    world.converge()
    assert (a / "d/deleted").exists()


@pytest.mark.parametrize("tombstone", ["forgotten", "remembered"])
def test_an_approval_does_not_cover_what_is_unread(rejoining, broken, tombstone):
    world, host = rejoining, rejoining.hosts[1]
    a, b = (disk.root for disk in world.disks)
    if tombstone == "remembered":
        leave_tombstone(world)
    broken.add(b / "d/deleted")
    (b / "own").write_text("own")
    world.start(host)
    world.run(10 * SECOND)
    assert decide(world, host, Verdict.APPROVE).ok
    broken.clear()
    scan(world, 1)
    assert (a / "own").exists() and not (a / "d/deleted").exists()
    assert "meanwhile: d/deleted;" in host.node.trees["www"].question


def test_a_send_only_tree_asks_too(rejoining, broken, monkeypatch):
    world, host, setup = rejoining, rejoining.hosts[1], RealDisk.setup
    monkeypatch.setattr(RealDisk, "setup", lambda self: replace(setup(self), direction="send"))
    broken.add(world.disks[1].root / "d/deleted")
    world.start(host)
    world.run(30 * SECOND)
    broken.clear()
    scan(world, 1)
    assert "meanwhile: d/deleted;" in host.node.trees["www"].question


def test_nobody_is_asked_if_all_have_lost_their_state(rejoining, broken):
    world = rejoining
    a, b = (disk.root for disk in world.disks)
    lose_state(world, 0)
    broken.add(b / "d/deleted")
    world.start()
    world.run(30 * SECOND)
    broken.clear()
    scan(world, 1)
    assert (a / "d/deleted").exists()


def test_a_directory_with_nothing_new_ceases_to_be_suspect(rejoining, unlistable):
    world, host = rejoining, rejoining.hosts[1]
    a, b = (disk.root for disk in world.disks)
    (b / "d/deleted").unlink()
    unlistable.add(b / "d")
    world.start(host)
    world.run(10 * SECOND)
    unlistable.clear()
    scan(world, 1)
    world.kill(host)
    (b / "d/new").write_text("new")
    world.start(host)
    world.converge()
    assert (a / "d/new").exists()


def test_the_host_still_knows_deletions_when_another_loses_its_state(rejoining, broken):
    world = rejoining
    a, b = (disk.root for disk in world.disks)
    broken.add(b / "d/deleted")
    world.start(world.hosts[1])
    world.run(10 * SECOND)
    lose_state(world, 0)
    (b / "d/kept").unlink()
    scan(world, 1)
    (a / "forgotten").write_text("deleted long ago")
    world.start(world.hosts[0])
    world.run(30 * SECOND)
    assert not (b / "d/kept").exists() and not (b / "forgotten").exists()
