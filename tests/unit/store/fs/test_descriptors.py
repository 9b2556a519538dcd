"""A directory that is held stays open: its number is never that of another directory while somebody goes by it."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.store.fs import open_directories
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import Swapped
from l2sync.store.fs.tree_root import Beneath
from tests.rig.replica import Replica
from tests.unit.store.exchanges import exchange

Pair = tuple[Replica, Replica]
DEEP = "/".join("d" * 20)


@pytest.fixture(autouse=True)
def few(monkeypatch: pytest.MonkeyPatch) -> None:
    """Far fewer directories are kept open than there are above a path."""
    monkeypatch.setattr(open_directories, "OPEN_DIRECTORIES", 3)


def opened() -> int:
    return len(os.listdir("/proc/self/fd"))


def where(root: Path, name: str) -> list[str]:
    return [str(path.relative_to(root).parent) for path in root.rglob("*") if path.name == name]


def link(path: Path) -> None:
    path.symlink_to("nowhere")


@pytest.mark.sampled
@pytest.mark.parametrize("make", [Path.touch, Path.mkdir, link])
@pytest.mark.parametrize("depth", [3, 4, 5, 19])
def test_what_is_new_in_a_deep_directory_lands_in_that_one(
    pair: Pair, depth: int, make: Callable[[Path], object]
) -> None:
    a, b = pair
    above = Path(*["d"] * depth)
    (a.root / above).mkdir(parents=True)
    b.mirror(a)

    make(a.root / above / "new")
    result = b.mirror(a)

    assert (result.failed, result.changed) == ({}, [])
    assert where(b.root, "new") == [str(above)]
    assert not b.scan(), "others are told of what a wrong directory comes to hold"


def test_what_is_changed_or_removed_is_that_of_its_own_directory(pair: Pair) -> None:
    a, b = pair
    (a.root / DEEP).mkdir(parents=True)
    for directory in (a.root / DEEP, *(a.root / DEEP).parents[:19]):
        (directory / "changed").write_text("old")
        (directory / "gone").write_text("old")
    b.mirror(a)

    (a.root / DEEP / "changed").write_text("new")
    (a.root / DEEP / "gone").unlink()
    result = b.mirror(a)

    assert (result.failed, result.changed) == ({}, [])
    assert b.store.health() is None  # it removes the retired files
    assert [str(path.parent) for path in b.root.rglob("changed") if path.read_text() == "new"] == [str(b.root / DEEP)]
    assert len(where(b.root, "gone")) == 19


def test_each_deed_is_in_the_directory_that_was_judged(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = pair
    (a.root / DEEP).mkdir(parents=True)
    b.mirror(a)
    given: list[tuple[int, tuple[int, int]]] = []
    get = Directories.get

    def noted(self: Directories, path: TreePath) -> int:
        directory = get(self, path)
        status = os.fstat(directory)
        given.append((directory, (status.st_dev, status.st_ino)))
        return directory

    monkeypatch.setattr(Directories, "get", noted)
    (a.root / DEEP / "new").write_text("new")
    b.mirror(a)

    assert given
    for directory, judged in given:  # they are held here, so none of the numbers may have been given anew
        status = os.fstat(directory)
        assert (status.st_dev, status.st_ino) == judged


def test_a_directory_is_open_while_it_is_held_and_no_longer(tmp_path: Path) -> None:
    for number in range(10):
        (tmp_path / f"d{number}").mkdir()
    before = opened()
    beneath = Beneath(tmp_path)
    with Directories(beneath, fixed=True) as directories:
        held = directories.get(TreePath(b"d0"))
        for number in range(1, 10):
            directories.get(TreePath(b"d%d" % number))
        directories.forget(TreePath(b"d9"))
        assert opened() == before + 4, "the root, two that are kept, and the one that is held"
    beneath.close()
    assert os.fstat(held).st_ino == os.stat(tmp_path / "d0").st_ino
    assert opened() == before + 1
    del held
    assert opened() == before


def test_who_holds_a_root_that_is_let_go_of_meets_no_other(tmp_path: Path) -> None:
    beneath = Beneath(tmp_path)
    root = beneath.fd
    beneath.close()
    with open("/dev/null"):
        assert os.fstat(root).st_ino == os.stat(tmp_path).st_ino
    assert beneath.fd == -1


def test_directories_that_were_closed_are_compared_when_opened_again(tmp_path: Path) -> None:
    for number in range(200):
        (tmp_path / f"d{number}").mkdir()
    beneath = Beneath(tmp_path)
    try:
        with Directories(beneath, fixed=True) as directories:
            for number in range(200):
                directories.get(TreePath(b"d%d" % number))
            exchange(tmp_path / "d0", tmp_path / "d1")
            with pytest.raises(Swapped):
                directories.get(TreePath(b"d0"))
            assert os.fstat(directories.get(TreePath(b"d2"))).st_ino == os.stat(tmp_path / "d2").st_ino
    finally:
        beneath.close()
