"""Space is reserved for all that is staged, so the store fills no file system."""

from __future__ import annotations

import os
import random
import shutil
import subprocess

import msgspec
import pytest

from l2sync.base.time_units import DAY
from l2sync.store.tree_store import has_room_again, retention_warnings
from tests.rig.file_systems import MB, mounted
from tests.rig.replica import Replica

from .test_mounted_files import container

pytestmark = pytest.mark.root


@pytest.fixture
def small(replica, tmp_path):
    """Makes a replica on one file system of 40 MB, whose margin is 2 MB."""
    made = []

    def make(name, **options):
        options = replica(f"like-{name}", **options).options
        (tmp_path / f"{name}-state").mkdir()
        (tmp_path / f"disk/{name}-state").symlink_to(tmp_path / f"{name}-state")
        made.append(Replica(tmp_path / "disk", name, options))
        made[-1].scan()
        return made[-1]

    with mounted("tmpfs", tmp_path / "disk", tmp_path / "image", 40):
        yield make
        for one in made:
            one.store.close()


def free(replica):
    return shutil.disk_usage(replica.root).free


def write(replica, size, *names):
    for name in names:
        (replica.root / name).write_bytes(random.randbytes(size))
    return replica.scan()


def take(replica, source, entries):
    """Returns the refused paths."""
    key, entries = replica.stage(source, entries)
    refused = replica.unstaged
    assert not replica.commit(key, [one for one in entries if one.path not in refused]).failed
    return refused


@pytest.mark.parametrize("other_tree", [False, True])
def test_what_is_under_way_counts_before_it_is_written(replica, small, other_tree):
    a, b = replica("a"), small("b")
    c = small("c") if other_tree else b
    key, first = b.prepare(write(a, 25 * MB, "first"))
    missing, second = b.missing, write(a, 25 * MB, "second")
    assert list(take(c, a, second)) == [b"second"] and not has_room_again(c.store)
    b.store.discard(key)
    assert missing and first and has_room_again(c.store) and not has_room_again(c.store)
    assert not take(c, a, second)


def test_what_is_written_counts_once(replica, small):
    a, b = replica("a"), small("b")
    b.stage(a, write(a, 20 * MB, "first"))
    assert not take(b, a, write(a, 12 * MB, "second"))


def test_edits_go_on_when_large_and_then_small_files_wait(replica, small):
    a, b = replica("a"), small("b", keep_versions_ns=DAY)
    take(b, a, write(a, 50_000, "config"))
    assert take(b, a, write(a, 2 * MB, *(f"large{n}" for n in range(25)))) and free(b) >= 2 * MB
    assert take(b, a, write(a, 20_000, *(f"small{n}" for n in range(200)))) and MB <= free(b) < 2 * MB
    for _ in range(60):
        assert not take(b, a, write(a, 50_000, "config")) and free(b) >= MB // 4
    assert b.store.health() is None


def test_inodes_are_reserved_too(replica, small):
    a, b = replica("a"), small("b")
    subprocess.run(["mount", "-o", "remount,nr_inodes=200", b.root.parent], check=True)
    refused = take(b, a, write(a, 10, *map(str, range(300))))
    assert "inodes" in min(refused.values()) and os.statvfs(b.root).f_favail >= 5


def test_kept_versions_give_way_down_to_a_tenth_but_not_to_what_can_never_fit(replica, small):
    a, b = replica("a"), small("b", keep_versions_ns=DAY)
    names = [f"old{n}" for n in range(15)]
    take(b, a, write(a, 2 * MB, *names))
    for name in names:
        (a.root / name).unlink()
    take(b, a, a.scan())
    assert list(take(b, a, write(a, 36 * MB, "huge"))) == [b"huge"] and len(b.store.history.versions()) == 15
    assert not take(b, a, write(a, 30 * MB, "new")) and 1 <= len(b.store.history.versions()) <= 3
    assert "kept versions reach back" in retention_warnings(b.store)[0]


def test_versions_give_up_no_more_than_is_lacking(replica, small):
    a, b = replica("a"), small("b", keep_versions_ns=DAY)
    take(b, a, write(a, 15 * MB, "report"))
    (a.root / "report").unlink()
    for _ in range(6):
        take(b, a, write(a, MB, "log"))
    assert not take(b, a, write(a, free(b) - MB, "new")) and b.store.history.versions()[0].path == b"report"


def test_versions_give_way_to_other_programs(replica, small):
    a, b = replica("a"), small("b", keep_versions_ns=DAY)
    take(b, a, write(a, 2 * MB, *map(str, range(18))))
    for number in range(18):
        (a.root / str(number)).unlink()
    take(b, a, a.scan())
    for number in range(14):
        assert b.store.health() is None
        (b.root.parent / str(number)).write_bytes(bytes(2 * MB))
    assert b.store.history.versions()


def test_a_copy_of_a_local_file_needs_space_too(replica, small):
    a, b = replica("a"), small("b")
    take(b, a, write(a, 20 * MB, "large"))
    copy = msgspec.structs.replace(b.entries[b"large"], path=b"copy")
    assert "no space for it" in b.commit((9, 1), [copy]).failed[b"copy"] and (b.root / ".l2sync/ballast").exists()


def test_a_large_mounted_file_is_deleted_without_a_copy(replica, small, tmp_path):
    a, b = replica("a"), small("b", keep_versions_ns=DAY)
    take(b, a, write(a, 25 * MB, "large"))
    with container(b.root / "large", tmp_path / "point"):
        (a.root / "large").unlink()
        assert not take(b, a, a.scan()) and not (b.root / "large").exists()


@pytest.mark.parametrize("kind", ["ext4", "tmpfs"])
def test_deletions_and_edits_go_on_when_another_program_has_filled_the_disk(replica, tmp_path, kind):
    with mounted(kind, tmp_path / "b", tmp_path / "image", 32):
        shutil.rmtree(tmp_path / "b/lost+found", ignore_errors=True)
        a, b = replica("a"), replica("b", keep_versions_ns=DAY, ignore=("filler",), privileged=True)
        b.scan()
        take(b, a, write(a, 1000, "config", "old"))
        subprocess.run(["dd", "if=/dev/zero", f"of={b.root}/filler", "bs=4k"], capture_output=True, check=False)
        assert free(b) < 100_000
        (a.root / "old").unlink()
        assert not take(b, a, write(a, 1000, "config")) and not (b.root / "old").exists()
        assert b.store.health() is None and not (b.root / ".l2sync/ballast").exists()
        (b.root / "filler").unlink()
        assert b.store.health() is None and (b.root / ".l2sync/ballast").exists()
        b.store.close()
    b.open()
