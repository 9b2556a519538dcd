"""Old files that are mounted or open in a rename domain of their own."""

from __future__ import annotations

import contextlib
import os
import subprocess

import pytest

from l2sync.base.time_units import DAY
from tests.rig.replica import differences
from tests.system.store.test_invisible_mounts import detached, restart
from tests.system.store.test_late_mounts import assert_rescued
from tests.system.store.test_mounted_files import container, notices, write_keeping_size_and_time
from tests.system.store.test_rename_domains import disks, in_new_projects, run, site  # noqa: F401
from tests.unit.store.commit.test_pointers import scan

pytestmark = [pytest.mark.root, pytest.mark.slow]


@pytest.fixture
def s(site):  # noqa: F811
    return filled(site("btrfs"))


def filled(s):
    (s.here / "sub").mkdir()
    for name in ("file", "other"):
        (s.here / "sub" / name).write_text(f"first {name}")
    s.sync()
    return s


def annexes(s):
    return list(s.b.root.rglob(".l2sync-transit.*"))


def open_paths():
    for number in os.listdir("/proc/self/fd"):
        with contextlib.suppress(FileNotFoundError):
            yield os.readlink(f"/proc/self/fd/{number}")


def change(s, command):
    subprocess.run(command, shell=True, cwd=s.here, check=True)
    result = s.b.mirror(s.a)
    assert (result.failed, result.changed) == ({}, [])


@pytest.mark.parametrize("then", ["ends at once", "is checked", "restart"])
@pytest.mark.parametrize("command", ["echo 2 >sub/file", "rm -r sub", "mv sub/file ../file"])
@pytest.mark.parametrize("keep_ns", [0, DAY])
@pytest.mark.parametrize("kind", ["btrfs", "xfs"])
def test_a_write_through_a_detached_mount_is_kept(site, kind, keep_ns, command, then):  # noqa: F811
    s = site(kind, keep_versions_ns=keep_ns)
    if kind == "xfs":
        run("xfs_io", "-c", "chproj 1000000", "-c", "chattr -R +P", s.b.root / ".l2sync")
        run("xfs_io", "-c", "chproj -R 1000000", s.b.root / ".l2sync")
    filled(s)
    with detached(s.there / "sub/file") as inside:
        change(s, command)
        if then != "ends at once":
            assert notices(s.b) == []
        if then == "restart":
            restart(s.b)
        assert s.b.scan() == []
        inside.write_text("of the container")
    assert_rescued(s.b)
    assert s.b.scan() == []
    (s.b.root / notices(s.b)[0][0].rpartition("merge and remove ")[2]).unlink()
    assert notices(s.b) == [] and not annexes(s) and differences(s.a, s.b) == []


@pytest.mark.parametrize("keep_ns", [0, DAY])
@pytest.mark.parametrize("writes", [False, True])
def test_a_visible_mount_is_named_and_holds_up_no_change(site, tmp_path, keep_ns, writes):  # noqa: F811
    s = filled(site("btrfs", keep_versions_ns=keep_ns))
    with container(s.there / "sub/file", tmp_path / "point") as inside:
        change(s, "echo second >sub/file")
        assert (s.there / "sub/file").read_text() == "second\n"
        for _ in range(2):
            assert notices(s.b)[0][0].startswith("d/sub/file is replaced here, but process")
        if writes:
            inside.write_text("of the container")
    if writes:
        assert_rescued(s.b)
        assert notices(s.b)[0][0].startswith("d/sub/file is replaced")
    else:
        assert notices(s.b) == [] and not annexes(s)


def test_a_removed_hard_link_protects_the_last_name(s):
    change(s, "ln sub/file link")
    with detached(s.there / "sub/file") as inside:
        for command in ("rm sub/file", "rm link"):
            change(s, command)
            assert notices(s.b) == []
        inside.write_text("of the container")
    assert_rescued(s.b)


def test_a_write_that_keeps_size_and_time_is_kept(s):
    with detached(s.there / "sub/file") as inside:
        change(s, "rm sub/file")
        assert notices(s.b) == []
        write_keeping_size_and_time(inside, "other file")
    ((fault, _),) = notices(s.b)
    assert (s.b.root / fault.rpartition("merge and remove ")[2]).read_text() == "other file"


def test_what_is_set_aside_by_a_copy_keeps_its_inode(s):
    with detached(s.there / "sub/file") as inside:
        places, left = s.b.set_aside(b"d/sub")
        assert not left and (places[0] / "d/sub/file").read_text() == "first file" and notices(s.b) == []
        inside.write_text("of the container")
    assert_rescued(s.b)


def test_a_subvolume_is_removed_with_its_files_in_one_commit(s):
    change(s, "rm -r ../d")
    assert not s.there.exists()


def test_a_reader_keeps_only_the_subvolume_from_being_removed(s):
    with open(s.there / "sub/file"):
        change(s, "rm -r sub")
        assert [one.parent for one in annexes(s)] == [s.there] and s.b.scan() == []
        change(s, "chmod 750 .")
        change(s, "chmod 755 .; chown 1000 .")
        s.here.rmdir()
        assert "holds an old file" in s.b.mirror(s.a).failed[b"d"] and s.b.scan() == []
    assert notices(s.b) == [] and not annexes(s)
    assert not s.b.receive(s.a, [s.a.entries[b"d"]]).failed and not s.there.exists()


def test_a_directory_is_renamed_while_an_old_file_is_open(s):
    with open(s.there / "sub/file"):
        (s.here / "sub").rename(s.a.root / "sub")
        result = s.b.receive(s.a, scan(s.a, b"sub", b"d/sub"))
        assert (result.failed, result.changed) == ({}, [])
    assert notices(s.b) == [] and differences(s.a, s.b) == []


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("command", ["chown -R 1000 d", "chmod -R a+rX d", "mv d e", "find d -empty -delete"])
def test_a_command_over_the_subvolume_neither_exposes_nor_ends_an_annex(s, command, restarts):
    with detached(s.there / "sub/file") as inside:
        change(s, "rm sub/file")
        subprocess.run(command, shell=True, cwd=s.b.root, check=True)
        if restarts:
            restart(s.b)
        assert not [entry for entry in s.b.scan() if b".l2sync" in entry.path] and notices(s.b) == []
        assert [(one.stat().st_uid, one.stat().st_mode & 0o777) for one in annexes(s)] == [(0, 0o700)]
        inside.write_text("of the container")
    assert_rescued(s.b)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("new", ["old", ".l2sync-transit.x"])
def test_a_renamed_annex_stays_one(s, new, restarts):
    with detached(s.there / "sub/file") as inside:
        change(s, "rm sub/file")
        annexes(s)[0].rename(s.there / new)
        if restarts:
            restart(s.b)
        assert {entry.path for entry in s.b.scan(b"d/%b/retired" % new.encode()) + s.b.scan()} <= {b"d"}
        inside.write_text("of the container")
    assert_rescued(s.b)


def test_a_written_file_is_named_by_its_own_path_after_a_rename_of_the_subvolume(s):
    with detached(s.there / "sub/file") as inside:
        change(s, "rm -r sub")
        s.there.rename(s.b.root / "e")
        s.b.scan()
        inside.write_text("of the container")
    assert notices(s.b)[0][0].startswith("d/sub/file is replaced")
    assert_rescued(s.b)


def test_an_annex_that_cannot_be_told_from_a_users_directory_is_neither_synced_nor_touched(s):
    (planted := s.there / f".l2sync-transit.{0:016}.annex/retired").mkdir(parents=True)
    (file := planted / "retired-1-1-0-0-0").touch()
    found = s.b.scan(os.fsencode(file.relative_to(s.b.root))) + s.b.scan()
    assert {entry.path for entry in found} <= {b"d"} and notices(s.b) == [] and file.exists()
    assert ["remove it" in why for why in s.b.store.unreadable.values()] == [True]


def test_an_annex_is_reclaimed_although_a_file_has_the_name_of_an_area(s):
    with open(s.there / "sub/file"):
        change(s, "rm sub/file")
        run("chown", "-R", "1000", annexes(s)[0])
        (annexes(s)[0] / "aside").touch()
    assert notices(s.b) == [] and s.b.scan() == [] and not annexes(s)


def test_a_commit_in_many_subvolumes_takes_few_descriptors(s, monkeypatch):
    for number in range(150):
        s.make_domain(s.there / str(number))
        (s.there / f"{number}/file").write_text("first")
    assert not s.a.mirror(s.b).failed
    counts, real = [], os.rename

    def rename(*arguments, **options):
        counts.append(sum(".annex" in one for one in open_paths()))
        real(*arguments, **options)

    monkeypatch.setattr(os, "rename", rename)
    change(s, "rm */file")
    assert 0 < max(counts) < 100 and not annexes(s)


def test_equal_inode_numbers_of_two_subvolumes_are_not_confused(site):  # noqa: F811
    s = site("btrfs")
    (top := s.b.root / "top").write_text("in the root")
    for number in range(top.stat().st_ino):
        (file := s.there / str(number)).write_text("in the subvolume")
        if file.stat().st_ino == top.stat().st_ino:
            break
    assert file.stat().st_ino == top.stat().st_ino and not s.a.mirror(s.b).failed
    with open(top):
        for command in ("echo new >../top", f"echo new >{file.name}"):
            change(s, command)
            assert notices(s.b) == []
        restart(s.b)
    assert notices(s.b) == []


def test_a_directory_with_the_mode_and_the_inode_number_of_a_former_annex_stays(s):
    (s.there / "sub").chmod(0o1700)
    s.b.scan()
    s.b.store.index.set_meta("annexes", str((s.there / "sub").stat().st_ino))
    restart(s.b)
    assert s.b.scan() == [] and notices(s.b) == []
    (s.there / "sub/new").touch()
    assert b"d/sub/new" in {entry.path for entry in s.b.scan()}


def test_what_a_person_puts_into_an_annex_goes_aside(s):
    with open(s.there / "sub/file"):
        change(s, "rm sub/file")
        (annexes(s)[0] / "notes").write_text("a person's")
    assert notices(s.b) == [] and s.b.scan() == [] and not annexes(s)
    assert [one.read_text() for one in s.b.root.glob(".l2sync/aside/*/notes")] == ["a person's"]


@pytest.mark.parametrize("flags", [(), ("-r",)], ids=["writable", "read-only"])
def test_a_snapshot_of_an_annex_is_neither_synced_nor_reported(s, flags):
    with open(s.there / "sub/file"):
        change(s, "rm sub/file")
        assert notices(s.b) == []
        run("btrfs", "subvolume", "snapshot", *flags, s.there, s.b.root / "snapshot")
        assert not [entry for entry in s.b.scan() if b".l2sync" in entry.path]
    assert notices(s.b) == notices(s.b) == [] and not s.b.store.warnings and len(annexes(s)) == len(flags)


def test_no_descriptor_of_an_annex_outlasts_an_operation(s):
    with open(s.there / "sub/file"):
        change(s, "rm sub/file")
        for operation in (s.b.scan, s.b.store.health):
            operation()
            assert len([one for one in open_paths() if ".annex" in one]) == 1  # the reader's


def test_a_project_needs_no_annex(site):  # noqa: F811
    s = filled(site("xfs"))
    in_new_projects(s)
    run("xfs_io", "-c", "chproj 1000001", "-c", "chattr +P", s.b.root / ".l2sync")
    with open(s.there / "sub/file"):
        change(s, "rm sub/file")
        assert not annexes(s)
