"""What others are told of outlasts a power loss here, and what is put in place is durable before the index says so."""

from __future__ import annotations

import errno
import os
import shutil
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from l2sync.modtree import Entry, TreePath
from l2sync.store.commit import applier
from l2sync.store.fs.fsync import FEW, make_durable, sync_directories
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.tree_root import Beneath
from tests.rig.replica import Replica

Pair = tuple[Replica, Replica]
ALL = "the whole file system"


@pytest.fixture
def synced(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Names of all that is made durable from now on, in that order."""
    names: list[str] = []
    fsync = os.fsync

    def note(fd: int) -> None:
        names.append(Path(os.readlink(f"/proc/self/fd/{fd}")).name)
        fsync(fd)

    monkeypatch.setattr(os, "fsync", note)
    monkeypatch.setattr(Beneath, "sync", lambda beneath: names.append(ALL))
    return names


def test_a_new_file_is_durable_and_so_is_its_name_before_the_scan_tells_of_it(pair: Pair, synced: list[str]) -> None:
    a, _ = pair
    (a.root / "d").mkdir()
    (a.root / "d/f").write_text("text")
    synced.clear()
    a.store.scan(None)
    assert {"f", "d", "a"} <= set(synced)
    assert synced.index("f") < synced.index("d")


def test_a_deletion_is_durable_before_the_scan_tells_of_it(pair: Pair, synced: list[str]) -> None:
    a, _ = pair
    (a.root / "d").mkdir()
    (a.root / "d/f").write_text("text")
    a.scan()
    os.unlink(a.root / "d/f")
    synced.clear()
    a.store.scan([TreePath(b"d/f")])
    assert "d" in synced and "f" not in synced
    shutil.rmtree(a.root / "d")
    synced.clear()
    a.store.scan([TreePath(b"d")])
    assert set(synced) == {"a"}


def test_many_changes_are_made_durable_at_once(pair: Pair, synced: list[str]) -> None:
    a, _ = pair
    for number in range(FEW + 1):
        (a.root / f"f{number}").write_text("text")
    synced.clear()
    a.store.scan(None)
    assert synced == [ALL]


def test_a_device_cannot_be_opened_for_it(replica: Callable[..., Replica], synced: list[str]) -> None:
    a = replica("a", devices=True)
    a.scan()
    os.mkfifo(a.root / "pipe")
    synced.clear()
    a.store.scan(None)
    assert synced == [ALL]


def test_a_link_comes_with_its_name(pair: Pair, synced: list[str]) -> None:
    a, _ = pair
    a.scan()
    os.symlink("nowhere", a.root / "link")
    synced.clear()
    a.store.scan(None)
    assert synced == ["a"]


def test_a_scan_that_finds_nothing_writes_nothing(pair: Pair, synced: list[str]) -> None:
    a, _ = pair
    (a.root / "f").write_text("text")
    a.scan()
    synced.clear()
    a.store.scan(None)
    assert synced == []


def _same(entry: Entry, root: Path) -> None:
    """Make by hand what the entry says."""
    path = root / os.fsdecode(entry.path)
    path.write_text("text")
    os.chmod(path, entry.mode)
    os.utime(path, ns=(entry.mtime_ns, entry.mtime_ns))


def test_attributes_that_are_changed_in_place_are_durable_before_the_index_says_so(
    pair: Pair, synced: list[str]
) -> None:
    a, b = pair
    (a.root / "f").write_text("text")
    b.mirror(a)
    (a.root / "f").chmod(0o600)
    made = a.scan()
    synced.clear()
    b.receive(a, made)
    assert synced == [ALL] and (b.root / "f").stat().st_mode & 0o777 == 0o600


def test_what_a_user_made_alike_is_durable_before_the_index_says_so(pair: Pair, synced: list[str]) -> None:
    a, b = pair
    (a.root / "f").write_text("text")
    made = a.scan()
    for entry in made:
        if entry.path == b"f":
            _same(entry, b.root)
    synced.clear()
    b.receive(a, made)
    assert ALL in synced


def test_what_a_killed_agent_had_put_in_place_is_durable_before_it_is_adopted(
    pair: Pair, synced: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = pair
    (a.root / "f").write_text("text")
    key, entries = b.stage(a, a.scan())

    def die(self: applier.Applier, job: object) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(applier.Applier, "record", die)
        b.commit(key, entries)
    assert (b.root / "f").exists()
    synced.clear()
    b.reopen()
    assert ALL in synced and TreePath(b"f") in b.entries


def test_a_crash_in_a_directory_that_stat_does_not_know_costs_no_index(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = pair
    (a.root / "d").mkdir()
    b.mirror(a)
    before = os.stat(b.root / "d").st_mtime_ns
    b.store.index.set_signatures([(TreePath(b"d"), b"")])
    (a.root / "d/f").write_text("text")
    os.utime(a.root / "d", ns=(before, before))
    key, entries = b.stage(a, a.scan())

    def die(*_: object) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(applier.NewFiles, "records", die)
        b.commit(key, entries)
    b.reopen()
    assert TreePath(b"d/f") in b.entries and os.stat(b.root / "d").st_mtime_ns == before


def test_directories_that_are_gone_need_no_sync_and_one_that_cannot_be_opened_is_told(
    pair: Pair, synced: list[str]
) -> None:
    a, _ = pair
    (a.root / "d").mkdir()
    beneath = Beneath(a.root)
    with Directories(beneath) as directories:
        assert sync_directories([TreePath(b"gone"), TreePath(b"d")], directories) and synced == ["d"]

        def refuse(path: TreePath) -> int:
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))

        directories.get = refuse
        assert not sync_directories([TreePath(b"d")], directories)
    beneath.close()


def test_a_file_that_becomes_a_fifo_before_it_is_synced_pauses_no_tree(replica, monkeypatch):
    made = replica("a")
    made.scan()
    (made.root / "f").write_text("new")
    seen, real_open = made.store.scan(None), os.open

    def swapping(path, *arguments, **options):
        if path == b"f" and (made.root / "f").is_file():
            (made.root / "f").unlink()
            os.mkfifo(made.root / "f")
        return real_open(path, *arguments, **options)

    with closing(Beneath(made.root)) as beneath, monkeypatch.context() as patch:
        patch.setattr(os, "open", swapping)
        make_durable(seen, beneath)
    assert (made.root / "f").is_fifo()
