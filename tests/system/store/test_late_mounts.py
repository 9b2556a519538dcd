"""Bind mounts of which a commit knows nothing when it begins."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from l2sync.base.time_units import DAY, SECOND
from l2sync.store.commit.applier import Applier
from l2sync.store.fs.descriptor import opened
from l2sync.store.history import mounted_files
from l2sync.store.staging import swap
from l2sync.store.staging.aside import carry
from l2sync.store.staging.deferred_free import LARGE
from l2sync.store.staging.retired_files import Mounted
from tests.system.store.test_mounted_files import container, notices, write_keeping_size_and_time
from tests.system.store.test_rename_domains import disks, site  # noqa: F401

pytestmark = pytest.mark.root
NAMES = ("a", "file", "z")
MANY_MOUNTS = """
import ctypes, os, sys
other, source, point = map(os.fsencode, sys.argv[1:])
for one in [other] * 1100 + [source]:
    assert ctypes.CDLL(None).mount(one, point, None, 4096, None) == 0
print(flush=True)
sys.stdin.read()
"""


@pytest.fixture(params=[0, DAY], ids=["no versions", "versions"])
def pair(replica, request):
    a, b = replica("a"), replica("b", keep_versions_ns=request.param)
    for name in NAMES:
        (a.root / name).write_text(f"first {name}")
    b.mirror(a)
    return a, b


@contextlib.contextmanager
def mounted_during_commit(a, b, point):
    real, inside = Applier.run, []
    with contextlib.ExitStack() as stack:

        def run(*arguments):
            inside.append(stack.enter_context(container(b.root / "file", point)))
            return real(*arguments)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Applier, "run", run)
            assert not b.mirror(a).failed
        yield inside[0]


def left_over(b):
    return [*b.root.glob(".l2sync/retired/*"), *b.root.glob(".l2sync/aside/*")]


def assert_rescued(b):
    ((fault, _),) = notices(b)
    assert (b.root / fault.rpartition("merge and remove ")[2]).read_text() == "of the container"
    assert "of the container" not in [(b.root / one.place.decode()).read_text() for one in b.store.history.versions()]


@pytest.mark.parametrize("then", ["ends at once", "is checked", "restart"])
@pytest.mark.parametrize("change", ["echo 2 >file", "rm file", "for f in *; do echo $f >$f; done", "rm *"])
def test_a_write_through_a_mount_made_during_the_commit_is_kept(pair, tmp_path, change, then):
    a, b = pair
    subprocess.run(["sh", "-c", change], cwd=a.root, check=True)
    with mounted_during_commit(a, b, tmp_path / "point") as inside:
        if then == "is checked":
            assert notices(b)[0][0].startswith("file is replaced here")
        elif then == "restart":
            b.reopen()
        inside.write_text("of the container")
    assert_rescued(b)


@pytest.mark.parametrize("kind", ["large", "linked", "renamed"])
def test_other_kinds_of_files(pair, tmp_path, kind):
    a, b = pair
    if kind == "large":
        os.truncate(a.root / "file", LARGE)
    elif kind == "linked":
        (a.root / "link").hardlink_to(a.root / "file")
    b.mirror(a)
    (a.root / "file").rename(a.root / "link") if kind == "renamed" else (a.root / "file").unlink()
    with mounted_during_commit(a, b, tmp_path / "point") as inside:
        (a.root / "link").unlink(missing_ok=True)
        assert not b.mirror(a).failed
        notices(b)
        inside.write_text("of the container")
    assert_rescued(b)


def test_a_mount_after_very_many_others(pair, tmp_path):
    a, b = pair
    for name in ("other", "point"):
        (tmp_path / name).touch()
    paths = tmp_path / "other", b.root / "file", tmp_path / "point"
    command = ["unshare", "--mount", sys.executable, "-c", MANY_MOUNTS, *paths]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"\n"
        (a.root / "file").write_text("second")
        assert not b.mirror(a).failed
        assert notices(b) == notices(b)
        Path(f"/proc/{process.pid}/root{tmp_path}/point").write_text("of the container")
    assert_rescued(b)


def test_files_without_a_mount_go_at_the_next_check(pair):
    a, b = pair
    for name in NAMES:
        (a.root / name).write_text(name)
    b.mirror(a)
    assert notices(b) == [] and not [*b.root.glob(".l2sync/retired/*"), *b.root.glob(".l2sync/aside/*")]


@pytest.mark.slow
@pytest.mark.parametrize("change", ["echo second >file", "rm file"])
@pytest.mark.parametrize("keep_ns", [0, DAY])
def test_a_mounted_file_of_another_subvolume_stays(site, tmp_path, keep_ns, change):  # noqa: F811
    s = site("btrfs", keep_versions_ns=keep_ns)
    (s.here / "file").write_text("first")
    s.sync()
    with container(s.there / "file", tmp_path / "point") as inside:
        subprocess.run(["sh", "-c", change], cwd=s.here, check=True)
        assert "mount its directory" in s.b.mirror(s.a).failed[b"d/file"]
        inside.write_text("of the container")
    assert [file.read_text() for file in s.there.iterdir()] == ["of the container"]
    assert not s.b.store.history.versions()


@pytest.mark.slow
def test_a_directory_with_a_mounted_file_is_not_copied_out_of_its_subvolume(site, tmp_path):  # noqa: F811
    s = site("btrfs")
    (s.there / "top/sub").mkdir(parents=True)
    (s.there / "top/sub/file").write_text("first")
    with opened(os.open(s.there, os.O_RDONLY)) as source, opened(os.open(s.b.root, os.O_RDONLY)) as target:
        with container(s.there / "top/sub/file", tmp_path / "point") as inside:
            with pytest.raises(Mounted):
                carry(b"top", source, b"carried", target)
            inside.write_text("of the container")
        carry(b"top", source, b"carried", target)
    assert (s.b.root / "carried/sub/file").read_text() == "of the container"


def test_retired_files_go_when_they_take_much_space_and_at_a_pause(pair):
    a, b = pair
    for _ in range(5):
        (a.root / "file").write_bytes(os.urandom(LARGE // 3))
        b.mirror(a)
        assert sum(one.stat().st_size for one in b.root.glob(".l2sync/retired/*")) <= LARGE + 100
    (a.root / "a").write_text("second")
    b.mirror(a)
    b.store.pause(0)
    assert not list(b.root.glob(".l2sync/retired/*"))


@pytest.mark.parametrize("pair", [DAY], indirect=True)
def test_a_version_that_was_touched_after_its_check_stays_one(pair):
    a, b = pair
    (a.root / "file").unlink()
    b.mirror(a)
    assert notices(b) == []
    (kept,) = b.store.history.versions()
    time.sleep(0.02)  # file times have a coarse clock
    os.utime(b.root / kept.place.decode())
    b.reopen()
    assert notices(b) == [] and len(b.store.history.versions()) == 1


@pytest.mark.parametrize("command", ["find . -exec touch -d @5 {} +", "tar cf ../tar . && tar xf ../tar"])
def test_a_command_over_the_whole_root_is_no_write_through_a_mount(pair, command):
    a, b = pair
    (a.root / "file").unlink()
    b.mirror(a)
    count = len(b.store.history.versions())
    for one in command, "find . -exec touch {} +":
        subprocess.run(one, shell=True, cwd=b.root, check=True)
        assert notices(b) == [] and len(b.store.history.versions()) == count
    assert not [*b.root.glob(".l2sync/retired/*"), *b.root.glob(".l2sync/aside/*")]


@pytest.mark.parametrize("then", ["nothing", "commit and restart"])
def test_kept_files_are_searched_for_if_the_index_knows_of_no_check(pair, tmp_path, then):
    a, b = pair
    (a.root / "file").unlink()
    with mounted_during_commit(a, b, tmp_path / "point") as inside:
        for key in "versions_settled", "versions_tracked":
            b.store.index.set_meta(key, "")
        b.reopen()
        notices(b)
        if then != "nothing":
            (a.root / "a").write_text("second")
            b.mirror(a)
            b.reopen()
            notices(b)
        inside.write_text("of the container")
    assert_rescued(b)


def test_a_write_of_an_earlier_versions_content_is_no_touch(pair, tmp_path):
    a, b = pair
    (a.root / "file").write_text("other file")
    b.mirror(a)
    (a.root / "file").write_text("third")
    with mounted_during_commit(a, b, tmp_path / "point") as inside:
        notices(b)
        inside.write_text("first file")
    ((fault, _),) = notices(b)
    assert (b.root / fault.rpartition("merge and remove ")[2]).read_text() == "first file"


def test_one_check_settles_a_touched_version(pair):
    a, b = pair
    (a.root / "file").unlink()
    b.mirror(a)
    count = len(b.store.history.versions())
    time.sleep(0.03)  # the kernel stamps files with a coarse clock
    subprocess.run("find . -exec touch {} +", shell=True, cwd=b.root, check=True)
    notices(b)
    b.reopen()
    assert notices(b) == [] and len(b.store.history.versions()) == count


@pytest.mark.parametrize("then", ["touch", "write"])
def test_a_touch_that_gives_two_versions_one_stamp_does_not_confuse_them(pair, tmp_path, then):
    a, b = pair
    (a.root / "file").write_text("other file")
    with mounted_during_commit(a, b, tmp_path / "point") as inside:
        subprocess.run("find . -exec touch -d @5 {} +", shell=True, cwd=b.root, check=True)
        a.mirror(b)
        notices(b)
        (a.root / "file").write_text("third file")
        assert not b.mirror(a).failed
        count = len(b.store.history.versions())
        os.utime(inside) if then == "touch" else inside.write_text("other file")
    if then == "touch":
        notices(b)
        assert len(b.store.history.versions()) == count
    else:
        ((fault, _),) = notices(b)
        assert (b.root / fault.rpartition("merge and remove ")[2]).read_text() == "other file"


@pytest.mark.parametrize("checks", [0, 1], ids=["before the first check", "after it"])
def test_a_write_that_keeps_size_and_time_is_kept(pair, tmp_path, checks):
    a, b = pair
    (a.root / "file").write_text("second")
    with mounted_during_commit(a, b, tmp_path / "point") as inside:
        for _ in range(checks):
            notices(b)
        write_keeping_size_and_time(inside, "other file")
        notices(b)
    ((fault, _),) = notices(b)
    assert (b.root / fault.rpartition("merge and remove ")[2]).read_text() == "other file"


def test_a_write_is_kept_if_its_time_is_restored_after_a_check(pair, tmp_path):
    a, b = pair
    (a.root / "file").write_text("second")
    with mounted_during_commit(a, b, tmp_path / "point") as inside:
        before = inside.stat()
        time.sleep(0.02)  # file times have a coarse clock
        inside.write_text("other file")
        notices(b)
        os.utime(inside, ns=(before.st_atime_ns, before.st_mtime_ns))
    ((fault, _),) = notices(b)
    assert (b.root / fault.rpartition("merge and remove ")[2]).read_text() == "other file"


@pytest.mark.parametrize("pair", [DAY], indirect=True)
def test_a_written_version_is_named_although_a_backup_has_linked_it(pair, tmp_path):
    a, b = pair
    (a.root / "file").write_text("second")
    with mounted_during_commit(a, b, tmp_path / "point") as inside:
        subprocess.run(["cp", "-al", b.root / ".l2sync/versions", tmp_path / "backup"], check=True)
        inside.write_text("of the container")
    assert_rescued(b)


def test_a_write_is_kept_after_the_clock_was_set_back(pair, tmp_path, monkeypatch):
    (a, b), now = pair, time.time_ns
    (a.root / "file").write_text("second")
    b.mirror(a)
    assert notices(b) == []
    monkeypatch.setattr(time, "time_ns", lambda: now() - 60 * SECOND)
    (a.root / "file").write_text("third")
    with mounted_during_commit(a, b, tmp_path / "point") as inside:
        b.reopen()
        inside.write_text("of the container")
    assert_rescued(b)


@pytest.mark.parametrize("pair", [DAY], indirect=True)
def test_a_chmod_while_a_version_is_compared_is_no_write(pair, tmp_path):
    a, b = pair
    (a.root / "file").write_text("second")
    with mounted_during_commit(a, b, tmp_path / "point"):
        notices(b)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(mounted_files, "read_again", lambda *_, **__: None)
        assert notices(b) == []
    assert notices(b) == [] and len(b.store.history.versions()) == 1


def test_a_new_file_that_is_mounted_just_before_its_exchange_is_undone(pair, tmp_path):
    a, b = pair
    (a.root / "file").write_text("second")
    with contextlib.ExitStack() as stack:
        inside = []

        def check_moved_unused(*_):
            inside.append(stack.enter_context(container(b.root / "file", tmp_path / "point")))
            raise swap.Raced

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(swap, "check_moved_unused", check_moved_unused)
            assert b.mirror(a).changed == [b"file"]
        inside[0].write_text("of the container")
    assert (b.root / "file").read_text() == "first file"
    assert [copy.read_text() for copy in b.root.glob("file?*")] == ["of the container"]
