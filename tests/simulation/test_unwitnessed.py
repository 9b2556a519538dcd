"""What went while nobody looked at it was deleted by nobody: it comes back."""

from __future__ import annotations

from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.store import TreeOptions
from tests.rig.world import SECOND

from .linked import LinkedWorld

ROOT = TreePath(b"")


def looked(world: LinkedWorld) -> list[list[str]]:
    """Every host looks at all of its tree; what each has of what matters here, once all is quiet."""
    for _ in range(2):
        for host in world.hosts:
            world.touch(host, ROOT)
        world.run(10 * SECOND)
    return [sorted(path.name for path in disk.root.rglob("*.iso")) for disk in world.disks]


@pytest.fixture
def world(tmp_path: Path) -> LinkedWorld:
    """Three hosts with two images, one of them in a directory of its own."""
    made = LinkedWorld(tmp_path)
    top = made.disks[0].root
    (top / "images").mkdir()
    (top / "a.iso").write_text("a")
    (top / "images/b.iso").write_text("b")
    assert looked(made) == [["a.iso", "b.iso"]] * 3
    return made


@pytest.mark.system
@pytest.mark.parametrize("pattern", ["*.iso", "/images/\n/a.iso"])
def test_what_was_removed_while_it_was_ignored_comes_back(world: LinkedWorld, pattern: str) -> None:
    top = world.disks[0].root
    (top / ".l2syncignore").write_text(pattern + "\n")
    looked(world)
    (top / "a.iso").unlink()
    (top / "images/b.iso").unlink()
    assert looked(world) == [[], ["a.iso", "b.iso"], ["a.iso", "b.iso"]]
    (top / ".l2syncignore").write_text("")
    assert looked(world) == [["a.iso", "b.iso"]] * 3
    # What a user removes then is removed, and stays so.
    (top / "a.iso").unlink()
    assert looked(world) == [["b.iso"]] * 3
    assert world.at_peace()


@pytest.mark.system
def test_where_only_one_host_ignores_it_takes_what_others_change_unless_it_was_changed_there(
    world: LinkedWorld,
) -> None:
    """As the table in docs/ignoring.md says."""
    here, there, _ = (disk.root for disk in world.disks)
    ignores = world.disks[0].store.reconfigure
    ignores(TreeOptions(ignore=("*.iso",)))
    (there / "a.iso").write_text("a there")
    (there / "new.iso").write_text("new")
    (here / "mine.iso").write_text("mine")
    assert looked(world) == [["a.iso", "b.iso", "mine.iso", "new.iso"], *[["a.iso", "b.iso", "new.iso"]] * 2]
    assert (here / "a.iso").read_text() == "a there" and world.in_sync()
    (here / "a.iso").write_text("a here")
    (there / "a.iso").write_text("a there again")
    (here / "images/b.iso").unlink()
    (there / "images/b.iso").write_text("b there")
    looked(world)
    assert (here / "a.iso").read_text() == "a here" and not (here / "images/b.iso").exists() and not world.in_sync()
    ignores(TreeOptions())
    names = looked(world)
    assert world.at_peace() and len(names[0]) == 5 and (here / "images/b.iso").read_text() == "b there"
    assert sorted(path.read_text() for path in there.glob("a.*")) == ["a here", "a there again"]
