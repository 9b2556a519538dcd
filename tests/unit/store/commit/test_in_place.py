"""An inode gets new attributes in place only if that grants nobody anything new; else a fresh copy gets them."""

from __future__ import annotations

import os
import stat
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from tests.unit.store.exchanges import USER, Pair, after_the_look, looks

pytestmark = pytest.mark.root


@pytest.mark.parametrize("what", ["owner", "mode", "time"])
def test_a_name_outside_the_tree_is_not_changed_with_the_one_inside(theirs: Pair, tmp_path: Path, what: str) -> None:
    a, b = theirs
    backup = tmp_path / "backup"
    os.link(b.root / "D" / "tool", backup)
    b.scan()
    before = looks(backup)
    tool = a.root / "D" / "tool"
    if what == "owner":
        (a.root / "D" / "t").write_text(tool.read_text())
        os.chown(a.root / "D" / "t", USER, USER)
        os.chmod(a.root / "D" / "t", 0o755)
        os.rename(a.root / "D" / "t", tool)
    elif what == "mode":
        os.chmod(tool, 0o777)
    else:
        os.utime(tool, ns=(5, 5))
    result = b.mirror(a)
    assert not result.changed and not result.failed
    assert looks(backup) == before
    assert looks(b.root / "D" / "tool")[1:] == looks(tool)[1:]
    assert b.store.scan(None) == []


def test_a_name_made_outside_after_the_look_is_not_changed(
    theirs: Pair, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    a, b = theirs
    os.utime(a.root / "D" / "tool", ns=(5, 5))
    after_the_look(monkeypatch, b"D/tool", lambda: os.link(b.root / "D" / "tool", tmp_path / "backup"))
    before = looks(b.root / "D" / "tool")
    assert b.mirror(a).changed == [TreePath(b"D/tool")]
    assert looks(tmp_path / "backup") == before
    monkeypatch.undo()
    b.scan()
    assert b.receive(a, [a.entries[TreePath(b"D/tool")]]).failed == {}
    assert looks(tmp_path / "backup") == before


def test_a_file_given_away_is_a_fresh_one(theirs: Pair) -> None:
    """Whoever has the old one open reads nothing of what its new owner writes."""
    a, b = theirs
    with open(b.root / "D" / "tool", "rb") as old:
        os.chown(a.root / "D" / "tool", USER, USER)
        os.chmod(a.root / "D" / "tool", 0o4755)
        b.mirror(a)
        assert os.stat(b.root / "D" / "tool").st_mode == stat.S_IFREG | 0o4755
        assert os.fstat(old.fileno()).st_ino != os.stat(b.root / "D" / "tool").st_ino
    assert (b.root / "D" / "tool").read_text() == "#!/bin/sh\n"


def test_a_file_given_away_is_a_fresh_one_even_where_only_root_writes(pair: Pair) -> None:
    a, b = pair
    (a.root / "f").write_text("f")
    b.mirror(a)
    with open(b.root / "f", "rb") as old:
        os.chown(a.root / "f", USER, USER)
        assert not b.mirror(a).changed
        assert os.fstat(old.fileno()).st_ino != os.stat(b.root / "f").st_ino
    assert (b.root / "f").read_text() == "f" and os.stat(b.root / "f").st_uid == USER


def test_set_id_comes_to_a_fresh_file_only(theirs: Pair) -> None:
    a, b = theirs
    os.chmod(a.root / "D" / "mine", 0o4755)
    made, before = a.scan(), looks(b.root / "D" / "mine")
    with open(b.root / "D" / "mine", "r+b"):
        assert list(b.receive(a, made).failed) == [b"D/mine"]
        assert looks(b.root / "D" / "mine") == before
    b.receive(a, made)
    assert os.stat(b.root / "D" / "mine").st_ino != before[0]
    assert os.stat(b.root / "D" / "mine").st_mode == stat.S_IFREG | 0o4755
    assert (b.root / "D" / "mine").read_text() == "#!/bin/sh\n"


def test_where_only_the_owner_could_have_done_it_nothing_is_copied(theirs: Pair) -> None:
    a, b = theirs
    (a.root / "f").write_text("f")
    b.mirror(a)
    inodes = [os.stat(b.root / one).st_ino for one in ("f", "D/mine", "D/tool")]
    os.chmod(a.root / "f", 0o600)
    os.chmod(a.root / "D" / "mine", 0o600)
    os.utime(a.root / "D" / "tool", ns=(7, 7))
    assert not b.mirror(a).changed
    assert [os.stat(b.root / one).st_ino for one in ("f", "D/mine", "D/tool")] == inodes
    os.chmod(a.root / "D" / "tool", 0o600)  # or it was the user, who has put another of root's files there
    assert not b.mirror(a).changed
    assert os.stat(b.root / "D" / "tool").st_ino != inodes[2]
    assert looks(b.root / "D" / "tool")[1:] == looks(a.root / "D" / "tool")[1:]
