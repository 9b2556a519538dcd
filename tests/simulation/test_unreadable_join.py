"""A seeded host joins while a part of its tree can't be read."""

import os
import shutil
from dataclasses import replace

import pytest

from l2sync.node import api
from l2sync.store.fs.chunker import Unsettled
from l2sync.store.scan import file_hasher
from tests.rig.readers import patch_reader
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


@pytest.fixture
def changing(monkeypatch):
    """The large files that seem to change whenever they are read, so that scans defer them."""
    files, hash_file = set(), file_hasher.hash_file

    def deferring(child, directory, *args, **more):
        if any(os.path.samestat(os.stat(child, dir_fd=directory), file.stat()) for file in files):
            raise Unsettled
        return hash_file(child, directory, *args, **more)

    patch_reader(monkeypatch, file_hasher, "hash_file", deferring)
    return files


@pytest.mark.slow
def test_what_the_first_scan_defers_is_found_too(tmp_path, join_marks, changing):
    world = RealDiskWorld(tmp_path, 2)
    (member, newcomer), (a, b) = world.hosts, (disk.root for disk in world.disks)
    for root in a, b:
        (root / "kept").write_text("kept")
        (root / "deleted").write_bytes(bytes(2_000_000))
        os.utime(root / "deleted", (1000, 1000))
    world.start(member)
    world.run(10 * SECOND)
    (a / "deleted").unlink()
    world.report(member, world.disks[0].scan(None))
    changing.add(b / "deleted")
    join_marks[world.disks[1]] = api.JoinMark.EXPECTED, None
    world.start(newcomer)
    world.run(10 * SECOND)
    changing.clear()
    world.converge()
    assert not (a / "deleted").exists()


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
