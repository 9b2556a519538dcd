"""A user exchanges what is being scanned: what is told of a path is of one inode, with all directories above it."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable

import pytest

from l2sync.modtree import TreePath, covers
from l2sync.store.scan.file_reader import FileReader
from l2sync.store.scan.scanner import Scanner
from tests.rig.readers import patch_reader
from tests.rig.replica import Replica
from tests.unit.store.exchanges import USER, exchange, private

pytestmark = pytest.mark.root


@pytest.mark.parametrize("when", ["before it is opened", "before its list is read"])
@pytest.mark.parametrize("kind", ["directory", "fifo"])
def test_what_is_told_of_a_name_is_of_one_inode(
    replica: Callable[..., Replica], monkeypatch: pytest.MonkeyPatch, kind: str, when: str
) -> None:
    """The owner of one and the access list of another would give a user on all hosts what is root's."""
    a = replica("a", devices=True)
    (a.root / "D").mkdir()
    roots, mine = a.root / "D" / "roots", a.root / "D" / "mine"
    for one, owner in ((roots, 0), (mine, USER)):
        if kind == "directory":
            one.mkdir()
        else:
            os.mkfifo(one)
        os.chown(one, owner, owner)
    os.chown(a.root / "D", USER, USER)
    a.scan()
    os.chmod(roots, 0o770)
    subprocess.run(["setfacl", "-m", f"u:{USER}:rwx", mine], check=True)
    real, left = os.listxattr, [1]

    def listxattr(path: int | bytes, *, follow_symlinks: bool = True) -> list[str]:
        if left:
            left.pop()
            exchange(roots, mine)
        return real(path, follow_symlinks=follow_symlinks)

    def look(self: FileReader, path: TreePath, *more: object) -> object:
        if path == b"D/roots" and left:
            left.pop()
            exchange(roots, mine)
        return real_look(self, path, *more)

    real_look = FileReader.examine
    if when == "before it is opened":
        patch_reader(monkeypatch, FileReader, "examine", look)
    else:
        monkeypatch.setattr(os, "listxattr", listxattr)
    for entry in a.scan(b"D/roots"):
        assert entry.uid or not entry.xattrs, entry


def test_what_is_in_a_private_directory_is_not_told_of_as_in_another(
    replica: Callable[..., Replica], monkeypatch: pytest.MonkeyPatch
) -> None:
    a = replica("a")
    private(a.root)
    real, left = Scanner.compare, [1]

    def look(self: Scanner, path: TreePath, *more: object) -> None:
        real(self, path, *more)
        if path == b"D/mine" and left:
            left.pop()
            exchange(a.root / "D" / "mine", a.root / "D" / "roots")

    monkeypatch.setattr(Scanner, "compare", look)
    told = {entry.path: entry for entry in a.scan()}
    assert not any(covers(TreePath(b"D/mine"), path) for path in told), "what was exchanged meanwhile waits"
    told = {entry.path: entry for entry in a.scan()}
    assert told[TreePath(b"D/mine")].mode == 0o700 and told[TreePath(b"D/mine/sub/f")].size == len("root's own")


def test_a_path_is_told_of_with_all_directories_above_it(replica: Callable[..., Replica]) -> None:
    a = replica("a")
    private(a.root)
    a.scan()
    exchange(a.root / "D" / "mine", a.root / "D" / "roots")
    told = {entry.path: entry for entry in a.scan(b"D/mine/sub/f")}
    assert told[TreePath(b"D/mine/sub/f")].size == len("root's own")
    assert told[TreePath(b"D/mine")].mode == 0o700
