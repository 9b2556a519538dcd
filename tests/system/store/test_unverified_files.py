"""Old files whose former content is unknown, because the index was lost before they were settled."""

from __future__ import annotations

import os
import shutil
import time

import pytest

from l2sync.base.time_units import DAY, SECOND
from l2sync.store.index import former_rows
from tests.system.store.test_copied_versions import expire, unpack_with_new_inodes
from tests.system.store.test_invisible_mounts import detached, left_over, over_the_root, restart, without
from tests.system.store.test_late_mounts import NAMES, pair  # noqa: F401
from tests.system.store.test_masked_mount_writes import limit_watches
from tests.system.store.test_mounted_files import container, notices, write_keeping_size_and_time
from tests.system.store.test_rename_domains import disks, site  # noqa: F401

pytestmark = pytest.mark.root
with_versions = pytest.mark.parametrize("pair", [DAY], indirect=True)


def replace(a, b, *names, text="second"):
    for name in names:
        (a.root / name).write_text(text)
    assert not b.mirror(a).failed


def lose_state(b, backup=None):
    b.store.close()
    shutil.rmtree(b.state)
    if backup:
        shutil.copytree(backup, b.state)
    b.open()
    restart(b)


def back_up(b):
    b.store.close()
    backup = shutil.copytree(b.state, b.state.with_name("backup"))
    b.open()
    return backup


def unverified(b):
    """The texts of the files that the tree's warning names."""
    assert notices(b) == notices(b) == []
    if not (warnings := b.store.warnings):
        assert not list(b.root.glob("**/unverified-*"))
        return []
    (warning,) = warnings
    places = b.root.glob(warning.removeprefix("old files are kept in ").partition(",")[0])
    return sorted(one.read_text() for place in places for one in place.rglob("*") if one.is_file())


@pytest.mark.parametrize("then", ["check", "expiry", "reader", "commit"])
@pytest.mark.parametrize("loss", ["state", "older state", "damaged rows"])
@pytest.mark.parametrize("change", ["edit", "deletion"])
def test_a_write_that_keeps_size_and_time_is_not_lost(pair, monkeypatch, change, loss, then):  # noqa: F811
    a, b = pair
    backup = back_up(b) if loss == "older state" else None
    with detached(b.root / "file") as inside:
        (a.root / "file").write_text("second") if change == "edit" else (a.root / "file").unlink()
        b.mirror(a)
        write_keeping_size_and_time(inside, "other file")
        if loss == "damaged rows":
            b.store.index.execute("UPDATE former_rows SET record=x'00'")
            restart(b)
        else:
            lose_state(b, backup)
        if then == "reader":
            assert notices(b) == []
    if then == "expiry":
        expire(b, monkeypatch)
    elif then == "commit":
        b.scan()
        (a.root / "new").write_text("new")
        b.mirror(a)
    assert "other file" in unverified(b)
    expire(b, monkeypatch)
    restart(b)
    assert unverified(b).count("other file") == 1 and not list(b.root.glob(".l2sync/retired/*"))


def test_the_warning_ends_when_they_are_removed(pair):  # noqa: F811
    a, b = pair
    replace(a, b, *NAMES)
    lose_state(b)
    assert unverified(b) == sorted(f"first {name}" for name in NAMES)
    over_the_root(b, "rm -r .l2sync/aside/unverified-*")
    restart(b)
    assert unverified(b) == [] and not left_over(b)


@pytest.mark.parametrize("loss", ["state", "older state"])
def test_only_unsettled_files_are_kept(pair, loss):  # noqa: F811
    a, b = pair
    backup = back_up(b) if loss == "older state" else None
    replace(a, b, *NAMES)
    assert notices(b) == []
    replace(a, b, "file", text="third")
    lose_state(b, backup)
    assert unverified(b) == ["second"]


@pytest.mark.parametrize("then", ["check", "expiry", "reader"])
@pytest.mark.parametrize("kept_by", ["this release", "0.2.0"])
@with_versions
def test_settled_versions_need_no_index(pair, monkeypatch, kept_by, then):  # noqa: F811
    a, b = pair
    replace(a, b, *NAMES)
    assert notices(b) == []
    if kept_by == "0.2.0":
        over_the_root(b, "rm -r .l2sync/ancestors .l2sync/settled")
    lose_state(b)
    if then == "expiry":
        expire(b, monkeypatch)
    elif then == "reader":
        with open(b.root / os.fsdecode(b.store.history.versions()[0].place)):
            assert notices(b) == []
            restart(b)
            assert notices(b) == []
    assert unverified(b) == [] and not left_over(b)


@with_versions
def test_an_unverified_version_can_be_restored_and_replaced(pair):  # noqa: F811
    a, b = pair
    replace(a, b, "file")
    lose_state(b)
    b.scan()
    assert unverified(b) == ["first file"]
    assert b.store.history.restore(b"file", None) == ([b"file"], {})
    assert (b.root / "file").read_text() == "first file" and (b.root / "file").stat().st_nlink == 1


@pytest.mark.parametrize("loss", ["state", "older state"])
@with_versions
def test_a_version_that_was_kept_after_the_clock_was_set_back(pair, loss):  # noqa: F811
    a, b = pair
    (a.root / "file").write_text("second")
    os.utime(a.root / "file", (0, 0))  # a time after that of its commit would show as a write
    b.mirror(a)
    assert notices(b) == []
    backup = back_up(b) if loss == "older state" else None
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "time_ns", lambda now=time.time_ns: now() - 60 * SECOND)
        replace(a, b, "file", text="third")
    lose_state(b, backup)
    assert "second" in unverified(b)


@pytest.mark.parametrize("step_s", [-3600, 3600], ids=["was behind", "was ahead"])
@with_versions
def test_a_wrong_clock_casts_no_doubt_on_settled_versions(pair, step_s):  # noqa: F811
    a, b = pair
    replace(a, b, *NAMES)
    assert notices(b) == []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "time_ns", lambda now=time.time_ns: now() + step_s * SECOND)
        replace(a, b, "file", text="third")
        assert notices(b) == []
    for again in (restart, restart, lose_state):
        again(b)
        assert unverified(b) == []


@with_versions
def test_a_version_that_has_lost_its_record_too(pair):  # noqa: F811
    a, b = pair
    assert notices(b) == []
    replace(a, b, "file")
    over_the_root(b, "rm -r .l2sync/ancestors")
    lose_state(b)
    assert unverified(b) == ["first file"]


@with_versions
def test_versions_that_an_earlier_release_has_kept_after_a_downgrade(pair):  # noqa: F811
    a, b = pair
    assert notices(b) == []
    replace(a, b, "file")
    over_the_root(b, "rm -r .l2sync/ancestors")
    b.store.index.execute("DROP TABLE former_rows")
    restart(b)
    assert unverified(b) == []


def test_an_empty_file_hides_no_write(pair):  # noqa: F811
    a, b = pair
    replace(a, b, "file", text="")
    assert notices(b) == []
    replace(a, b, "file")
    lose_state(b)
    assert unverified(b) == []


@pytest.mark.parametrize("lacking", ["space", "hard links"])
def test_a_file_stays_while_it_cannot_be_linked(pair, monkeypatch, lacking):  # noqa: F811
    a, b = pair
    replace(a, b, "file")
    lose_state(b)
    with without(lacking):
        assert notices(b) == notices(b) == []
        restart(b)
        assert notices(b) == []
    assert unverified(b) == ["first file"]


@with_versions
def test_rows_that_were_dropped_while_one_version_stayed_unsettled_are_not_missed(pair, monkeypatch):  # noqa: F811
    a, b = pair
    monkeypatch.setattr(former_rows, "SLACK", 0)
    replace(a, b, *NAMES)
    with open(b.root / os.fsdecode(b.store.history.versions()[0].place), "a"):
        assert notices(b) == []
        restart(b)
        assert unverified(b) == []


@pytest.mark.parametrize("damage", ["UPDATE former_rows SET record=x'00'", "DROP TABLE former_rows"])
@with_versions
def test_a_version_whose_row_is_lost_after_others_were_dropped(pair, monkeypatch, damage):  # noqa: F811
    a, b = pair
    monkeypatch.setattr(former_rows, "SLACK", 0)
    replace(a, b, *NAMES)
    with open(b.root / os.fsdecode(b.store.history.versions(b"file")[0].place), "a"):
        assert notices(b) == []
    b.store.index.execute(damage)
    restart(b)
    assert "first file" in unverified(b)


@pytest.mark.parametrize("then", ["expiry", "restart", "tar x"])
@with_versions
def test_the_copy_of_a_mounted_file_is_known(pair, monkeypatch, tmp_path, then):  # noqa: F811
    a, b = pair
    with container(b.root / "file", tmp_path / "point"):
        replace(a, b, "file")
    if then == "restart":
        restart(b)
    elif then == "tar x":
        unpack_with_new_inodes(b)
    expire(b, monkeypatch)
    assert unverified(b) == [] and not left_over(b)


def test_expendable_files_are_not_kept(replica, monkeypatch):
    a, b = replica("a"), replica("b", ignore=("# l2sync: expendable", "*.pyc"))
    (a.root / "d").mkdir()
    b.mirror(a)
    (b.root / "d/one.pyc").write_text("compiled")
    b.scan()
    (a.root / "d").rmdir()
    limit_watches(monkeypatch, 0)
    assert not b.mirror(a).failed and not (b.root / "d").exists()
    assert unverified(b) == [] and not left_over(b)


@pytest.mark.slow
def test_in_a_nested_subvolume(site):  # noqa: F811
    s = site("btrfs")
    (s.here / "file").write_text("first")
    s.sync()
    with detached(s.there / "file") as inside:
        replace(s.a, s.b, "d/file")
        write_keeping_size_and_time(inside, "other")
    lose_state(s.b)
    s.b.scan()
    assert unverified(s.b) == ["other"]
