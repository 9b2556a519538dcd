"""On ext4 with 128-byte inodes, time stamps have whole seconds. No change within one second is lost."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.store import TreeOptions
from l2sync.store.fs.stat import signature
from l2sync.store.fs.tree_root import Beneath
from tests.rig.agents import wait
from tests.rig.file_systems import mounted
from tests.rig.replica import Replica, differences

pytestmark = [pytest.mark.root, pytest.mark.slow]
Pair = tuple[Replica, Replica]
ATTEMPTS = 20


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[Pair]:
    with mounted("ext4-seconds", tmp_path / "disk", tmp_path / "image", 32) as disk:
        a, b = (Replica(disk, name, TreeOptions(privileged=True)) for name in "ab")
        try:
            b.scan()
            yield a, b
        finally:
            a.store.close()
            b.store.close()


def change_unseen(root: Path, create: Callable[[Path], object], change: Callable[[Path], object]) -> Path:
    """Create a file and change it, until both fall into one second and leave its signature as it is."""
    for attempt in range(ATTEMPTS):
        create(path := root / f"file{attempt}")
        before = signature(path.lstat())
        change(path)
        if signature(path.lstat()) == before:
            return path
    pytest.skip("this machine is too slow to do both within a second")


def rewrite(path: Path) -> None:
    path.write_text("port=2222")


def test_the_granularity_is_measured(pair: Pair) -> None:
    beneath = Beneath(pair[0].root)
    assert beneath.long_tick == 1_000_000_000
    beneath.close()


@pytest.mark.parametrize("restart", [False, True])
def test_a_rewrite_of_equal_size_arrives(pair: Pair, restart: bool) -> None:
    a, b = pair
    path = change_unseen(a.root, lambda path: (path.write_text("port=1111"), b.mirror(a)), rewrite)
    if restart:
        a.reopen()
    assert not b.mirror(a).failed
    assert (b.root / path.name).read_text() == "port=2222"
    assert not differences(a, b)


def test_a_new_attribute_of_a_directory_arrives(pair: Pair) -> None:
    a, b = pair
    path = change_unseen(
        a.root, lambda path: (path.mkdir(), b.mirror(a)), lambda path: os.setxattr(path, "user.a", b"1")
    )
    b.mirror(a)
    assert os.getxattr(b.root / path.name, "user.a") == b"1"


def test_a_rewrite_of_a_received_file_is_found_and_not_overwritten(pair: Pair) -> None:
    a, b = pair
    path = change_unseen(b.root, lambda path: ((a.root / path.name).write_text("port=1111"), b.mirror(a)), rewrite)
    name = TreePath(os.fsencode(path.name))
    (a.root / path.name).write_text("a later version")
    assert name not in [entry.path for entry in b.mirror(a).applied]
    assert path.read_text() == "port=2222"
    assert name in [seen.path for seen in b.store.look_at([name])[0]]


def test_a_racy_file_can_be_renamed_and_linked_and_is_clean_after_its_second(pair: Pair) -> None:
    a, b = pair
    for name in ("old", "linked"):
        (a.root / name).write_text(name)
    b.mirror(a)
    inode = (b.root / "old").stat().st_ino
    (a.root / "old").rename(a.root / "new")
    os.link(a.root / "linked", a.root / "link")
    assert not b.mirror(a).failed
    assert (b.root / "new").stat().st_ino == inode
    assert not differences(a, b)

    assert wait(lambda: time.time() > (b.root / "new").stat().st_ctime + 1.1)
    assert not b.scan()
    assert b.store.index.row(TreePath(b"new")).signature == signature((b.root / "new").stat())
