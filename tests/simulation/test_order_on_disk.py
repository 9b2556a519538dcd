"""The order of pointers with the real store: entries that arrive before their directory, and conflict copies."""

from __future__ import annotations

import stat
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from l2sync.modtree import ROOT, TreePath
from l2sync.node.api import Commit, Committed, Observed
from tests.rig.world import MS, SECOND, Host

from .linked import LinkedWorld

pytestmark = pytest.mark.slow


@pytest.fixture
def world(tmp_path: Path) -> Iterator[LinkedWorld]:
    with closing(LinkedWorld(tmp_path)) as made:
        yield made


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


@pytest.mark.deep
def test_a_link_follows_a_renamed_file_whose_old_name_was_edited_on_the_receiver(world: LinkedWorld) -> None:
    (origin, other, _), source, copy = world.hosts, world.disks[0].root, world.disks[1].root
    (source / "old").write_bytes(Random(1).randbytes(2_000_000))
    world.touch(origin, ROOT)
    assert world.run(10 * SECOND, lambda: (copy / "old").exists() and world.at_peace())
    world.run(3 * SECOND)
    edits = [b"edited"]

    def edit_before_the_commit(host: Host, effect: object) -> None:
        targets = effect.targets if host is other and isinstance(effect, Commit) else ()
        if edits and any(target.entry.path == b"new" for target in targets):
            (copy / "old").write_bytes(edits.pop())

    world.observer = edit_before_the_commit
    (source / "old").rename(source / "new")
    world.report(origin, Observed("www", world.disks[0].scan(None).observations, renamed=frozenset({TreePath(b"new")})))
    assert world.run(SECOND, lambda: not edits)
    (source / "current").symlink_to("new")
    world.touch(origin, ROOT)
    assert world.run(10 * SECOND, (copy / "current").is_symlink)
    assert (copy / "new").exists()


def rename_over_a_conflict(world: LinkedWorld, mode: int) -> None:
    """The first host writes a file, and renames a directory with this mode to d. The second edits d/f meanwhile."""
    (origin, other, _), source = world.hosts, world.disks[0].root
    (source / "older").write_text("written before the rename")
    (source / "stage").mkdir()
    (source / "stage/f").write_text("staged")
    (source / "stage").chmod(mode)
    (source / "d").rename(source / "former")
    (source / "stage").rename(source / "d")
    (world.disks[1].root / "d/f").write_text("edited")
    seen = world.disks[0].scan(None).observations
    world.report(origin, Observed("www", seen, renamed=frozenset({TreePath(b"d"), TreePath(b"d/f")})))
    world.report(other, world.disks[1].scan(None))


def test_a_conflict_copy_does_not_open_a_renamed_directory_early(world: LinkedWorld) -> None:
    copy = world.disks[1].root
    rename_over_a_conflict(world, 0o777)
    assert world.run(SECOND, lambda: stat.S_IMODE((copy / "d").stat().st_mode) == 0o777)
    assert (copy / "older").exists() and list(copy.glob("d/f.conflict-*"))


def test_a_renamed_directory_is_closed_before_a_conflict_copy_is_put_into_it(world: LinkedWorld) -> None:
    copy, modes = world.disks[1].root, list[int]()

    def observe(host: Host, event: object) -> None:
        if host is world.hosts[1] and isinstance(event, Committed) and list(copy.glob("d/f.conflict-*")):
            modes.append(stat.S_IMODE((copy / "d").stat().st_mode))

    world.observer = observe
    rename_over_a_conflict(world, 0o700)
    assert world.run(10 * SECOND, world.at_peace)
    assert set(modes) == {0o700}
