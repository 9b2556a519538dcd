"""A seeded host joins while one of its directories can't be listed."""

import os
import shutil
from dataclasses import replace

import pytest

from l2sync.node import api
from tests.rig.world import SECOND

from .real_world import RealDiskWorld
from .realdisk import RealDisk
from .test_opened_unreadable import unlistable

__all__ = ["unlistable"]


@pytest.fixture
def join_marks(monkeypatch):
    """By disk: the mark and the record of its join, as the agent stores them."""
    stored, setup, handle = {}, RealDisk.setup, RealDisk.handle

    def with_mark(self):
        mark, record = stored.get(self, (None, None))
        return replace(setup(self), join=mark, join_record=record)

    def storing(self, effect):
        if isinstance(effect, api.RememberJoin):
            stored[self] = effect.mark, effect.record
        return handle(self, effect)

    monkeypatch.setattr(RealDisk, "setup", with_mark)
    monkeypatch.setattr(RealDisk, "handle", storing)
    return stored


@pytest.mark.slow
@pytest.mark.parametrize("restarts", [False, True])
def test_what_is_read_later_defers_to_the_cluster(tmp_path, join_marks, unlistable, restarts):
    world = RealDiskWorld(tmp_path, 2)
    (member, newcomer), (a, b) = world.hosts, (disk.root for disk in world.disks)
    (a / "d").mkdir()
    for name in ("deleted", "kept", "own"):
        (a / "d" / name).write_text(name)
        os.utime(a / "d" / name, (1000, 1000))
    shutil.copytree(a / "d", b / "d")
    (a / "d/own").unlink()
    world.start(member)
    world.run(10 * SECOND)
    (a / "d/deleted").unlink()
    world.report(member, world.disks[0].scan(None))
    world.run(2 * SECOND)

    unlistable.add(b / "d")
    join_marks[world.disks[1]] = api.JoinMark.EXPECTED, None
    world.start(newcomer)
    world.run(20 * SECOND)
    assert not newcomer.node.trees["www"].joining
    if restarts:
        world.kill(newcomer)
        world.start(newcomer)
        world.run(10 * SECOND)
    unlistable.clear()
    world.report(newcomer, world.disks[1].scan(None))
    world.run(60 * SECOND)

    assert sorted(os.listdir(a / "d")) == ["kept", "own"] and world.at_peace()
    assert newcomer.node.trees["www"].tree.get(b"d/own").found
    assert newcomer.node.trees["www"].first_merge is None
