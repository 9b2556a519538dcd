"""What went while nobody looked at it was deleted by nobody: it comes back."""

from __future__ import annotations

from pathlib import Path

import pytest

from l2sync.modtree import TreePath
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
