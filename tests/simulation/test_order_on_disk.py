"""The order of pointers with the real store: entries that arrive before their directory, and conflict copies."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from l2sync.modtree import ROOT
from tests.rig.world import MS, SECOND

from .linked import LinkedWorld

pytestmark = pytest.mark.slow


@pytest.fixture
def world(tmp_path: Path) -> Iterator[LinkedWorld]:
    made = LinkedWorld(tmp_path)
    yield made
    for disk in made.disks:
        disk.close()


def test_a_link_follows_a_file_that_arrived_before_its_directory(world: LinkedWorld) -> None:
    (origin, _, away), source, copy = world.hosts, world.disks[0].root, world.disks[2].root
    world.kill(away)
    (source / "releases/2").mkdir(parents=True)
    world.touch(origin, ROOT)
    world.run(5 * SECOND)
    world.start(away)
    assert world.run(5 * SECOND, world.joined)
    (source / "releases/2/index.html").write_text("new")
    world.touch(origin, ROOT)
    world.run(50 * MS)
    assert not (copy / "releases").exists(), "the file must arrive before anti-entropy brings its directory"
    (source / "version").symlink_to("2")
    world.touch(origin, ROOT)
    assert world.run(3 * SECOND, (copy / "version").is_symlink)
    assert (copy / "releases/2/index.html").exists()
    assert not [note for host in world.hosts for note in host.notes if note.event in ("entries_failed", "peer_failed")]
