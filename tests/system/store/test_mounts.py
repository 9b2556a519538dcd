"""Real file systems that are full, read-only, unmounted and mounted again."""

from __future__ import annotations

import os
import random
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from l2sync.modtree import ROOT, TreePath
from l2sync.store import Paused
from l2sync.store.fs.process_files import ProcessFiles
from tests.rig.replica import Replica, differences
from tests.unit.store.root.test_root_identity import filled

pytestmark = pytest.mark.root
Pair = tuple[Replica, Replica]


@pytest.fixture
def small(replica: Callable[..., Replica], tmp_path: Path) -> Iterator[Pair]:
    """A and B, whose tree is a file system of 3 MB."""
    (tmp_path / "b").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=3m,mode=755", "none", tmp_path / "b"], check=True)
    a, b = replica("a"), replica("b")
    try:
        (a.root / "f").write_text("old")
        b.scan()
        b.mirror(a)
        yield a, b
    finally:
        b.store.close()
        while os.path.ismount(b.root):
            subprocess.run(["umount", "-l", b.root], check=True)
        b.open()


def test_a_file_system_that_another_program_fills_to_its_last_block_pauses_until_there_is_room(small: Pair) -> None:
    a, b = small
    (a.root / "f").write_text("new")
    made = a.scan()
    key, entries = b.prepare(made)
    (b.root / "ballast").write_bytes(bytes(shutil.disk_usage(b.root).free))
    b.scan()
    with pytest.raises(Paused, match="no space"):
        b.deliver(a, key, entries)
    assert "no space" in (b.store.health() or "")
    assert (b.root / "f").read_text() == "old"
    subprocess.run(["mount", "-o", "remount,size=16m", b.root], check=True)
    assert b.store.health() is None
    assert b.store.scan(None) == []
    assert not b.receive(a, made).failed
    os.unlink(b.root / "ballast")
    b.scan()
    assert [line.split()[-1] for line in differences(a, b)] in ([], ["./"])


def test_a_file_too_large_for_the_file_system_holds_up_itself_alone(small: Pair) -> None:
    a, b = small
    (a.root / "f").write_text("new")
    (a.root / "big").write_bytes(random.Random(1).randbytes(4 << 20))
    key, entries = b.stage(a, a.scan())
    assert list(b.unstaged) == [b"big"] and "no space for it: it needs 4.0 MiB, 3.0 MiB are" in b.unstaged[b"big"]
    assert not b.commit(key, [entry for entry in entries if entry.path not in b.unstaged]).failed
    assert (b.root / "f").read_text() == "new" and b.store.health() is None


def test_a_file_that_fills_the_file_system_on_its_way_is_given_up_and_the_others_go_on(small: Pair) -> None:
    a, b = small
    subprocess.run(["mount", "-o", "remount,size=12m", b.root], check=True)
    (a.root / "f").write_text("new")
    (a.root / "big").write_bytes(random.Random(1).randbytes(9 << 20))
    made = a.scan()
    key, entries = b.prepare(made)
    (b.root / "ballast").write_bytes(bytes(6 << 20))
    b.deliver(a, key, entries)
    os.unlink(b.root / "ballast")
    result = b.commit(key, entries)
    assert result.failed == {b"big": "no space left for it"}
    assert (b.root / "f").read_text() == "new" and b.store.health() is None


def test_a_file_system_that_turns_read_only_pauses(small: Pair) -> None:
    a, b = small
    (a.root / "f").write_text("new")
    made = a.scan()
    subprocess.run(["mount", "-o", "remount,ro", b.root], check=True)
    assert "read-only" in (b.store.health() or "")
    with pytest.raises(Paused, match="read-only"):
        b.receive(a, made)
    subprocess.run(["mount", "-o", "remount,rw", b.root], check=True)
    assert b.store.health() is None
    assert not b.receive(a, made).failed
    assert differences(a, b) == []


@pytest.mark.parametrize("restarted", [False, True])
def test_an_unmounted_root_is_no_deletion(small: Pair, restarted: bool) -> None:
    a, b = small
    if restarted:
        b.store.close()
    subprocess.run(["umount", "-l", b.root], check=True)
    if restarted:
        b.open()
    for paths in (None, list(b.entries)):
        with pytest.raises(Paused, match="no marker"):
            b.store.scan(paths)
    with pytest.raises(Paused):
        b.receive(a, [e for e in a.entries.values() if e.path])
    assert os.listdir(b.root) == []


def test_another_tree_mounted_in_its_place_pauses(small: Pair, replica: Callable[..., Replica]) -> None:
    _, b = small
    other = replica("other")
    other.scan()
    subprocess.run(["mount", "--bind", other.root, b.root], check=True)
    with pytest.raises(Paused, match="marker of another tree"):
        b.store.scan(None)
    subprocess.run(["umount", b.root], check=True)
    assert b.store.scan(None) == []


def test_a_root_unmounted_during_a_batch_is_left_alone(small: Pair) -> None:
    a, b = small
    (a.root / "f").write_text("new")
    key, entries = b.stage(a, a.scan())
    subprocess.run(["umount", "-l", b.root], check=True)
    with pytest.raises(Paused):
        b.commit(key, entries)
    assert os.listdir(b.root) == []
    b.store.discard(key)


def test_a_file_system_without_inodes_left_pauses_until_there_are_some(small: Pair) -> None:
    a, b = small
    status = os.statvfs(b.root)
    left = f"remount,size=16m,nr_inodes={status.f_files - status.f_ffree}"
    subprocess.run(["mount", "-o", left, b.root], check=True)
    (a.root / "f").write_text("new")
    (a.root / "more").write_text("more")
    made = a.scan()
    with pytest.raises(Paused, match="no space"):
        b.receive(a, made)
    assert "no space" in (b.store.health() or "") and (b.root / "f").read_text() == "old"
    subprocess.run(["mount", "-o", "remount,nr_inodes=10000", b.root], check=True)
    assert b.store.health() is None and b.store.scan(None) == []
    assert not b.receive(a, made).failed and differences(a, b) == []


def test_a_tree_on_an_overlay_is_kept_as_any_other(
    replica: Callable[..., Replica], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Given files of the layer below, whose inodes change with the first write, then nobody else has changed them."""
    # Another process's file with the same small inode number counts as a writer if it is closed during the scan.
    monkeypatch.setattr("l2sync.store.fs.writers.ProcessFiles", lambda **_: ProcessFiles(own=True))
    layers = tmp_path / "layers"
    subprocess.run(["mkdir", "-p", layers, tmp_path / "b"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "none", layers], check=True)
    try:
        for name in ("below/d", "above", "work"):
            (layers / name).mkdir(parents=True)
        for name in ("d/kept", "d/changed", "d/touched", "d/gone"):
            (layers / "below" / name).write_text("old")
        options = f"lowerdir={layers}/below,upperdir={layers}/above,workdir={layers}/work"
        subprocess.run(["mount", "-t", "overlay", "l2s", "-o", options, tmp_path / "b"], check=True)
        a, b = replica("a"), replica("b")
        a.mirror(b)
        (a.root / "d/changed").write_text("new")
        os.chmod(a.root / "d/touched", 0o600)
        (a.root / "d/gone").unlink()
        assert not b.mirror(a).failed and differences(a, b) == []
        assert b.store.scan(None) == []
        (b.root / "d/kept").write_text("new, too")
        assert {entry.path for entry in b.scan()} == {b"d/kept"}
        b.store.close()
    finally:
        for place in (tmp_path / "b", layers):
            while os.path.ismount(place):
                subprocess.run(["umount", "-l", place], check=True)
    b.open()


def test_what_cannot_be_set_aside_stays_alone(replica: Callable[..., Replica]) -> None:
    """A user has mounted something over his file: that is no reason to leave the others, or to pause the tree."""
    made = filled(replica)
    subprocess.run(["mount", "--bind", made.root / "f", made.root / "f"], check=True)
    try:
        (place,), left = made.set_aside(*made.entries.keys() - {ROOT})
        assert left.keys() == {b"f"} and (place / "d/g").exists() and (made.root / "f").exists()
        assert made.store.health() is None
    finally:
        subprocess.run(["umount", made.root / "f"], check=True)
    assert [seen.path for seen in made.store.scan(None)] == [b"f"]


def test_another_file_system_in_the_tree_is_not_entered(replica: Callable[..., Replica]) -> None:
    made = replica("a")
    (made.root / "d").mkdir()
    (made.root / "d/f").write_text("hidden by the mount")
    made.scan()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "none", made.root / "d"], check=True)
    try:
        (made.root / "d/other").write_text("not ours")
        for paths in (None, [TreePath(b"d")], [TreePath(b"d/f")], [TreePath(b"d/other")]):
            assert all(seen.path == b"d" for seen in made.store.scan(paths)), paths
            assert made.store.unsettled == set() and made.store.unreadable == {}
    finally:
        subprocess.run(["umount", made.root / "d"], check=True)
    assert made.store.scan(None) == []
