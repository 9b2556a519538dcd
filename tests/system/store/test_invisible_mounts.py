"""Mounts that no process's table shows, and other references to a replaced file."""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path

import pytest

from l2sync.base.time_units import DAY
from l2sync.store import TreeOptions
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.in_use import InUse
from l2sync.store.fs.libc import checked, libc
from l2sync.store.fs.write_watch import FILES, Watch
from l2sync.store.staging import probe, references, swap
from l2sync.store.staging.deferred_free import LARGE
from tests.rig.file_systems import tmpfs_over
from tests.system.store.test_late_mounts import NAMES, assert_rescued, pair  # noqa: F401
from tests.system.store.test_mounted_files import container, notices, write_keeping_size_and_time
from tests.system.store.test_rename_domains import disks, site  # noqa: F401

pytestmark = pytest.mark.root
OPEN_TREE, OPEN_TREE_CLONE = 428, 1


@contextlib.contextmanager
def detached(source):
    """Yields the path of a mount that is in no namespace."""
    with opened(checked(libc.syscall(OPEN_TREE, -1, os.fsencode(source), OPEN_TREE_CLONE | os.O_CLOEXEC))) as fd:
        yield Path(f"/proc/self/fd/{fd}")


def left_over(b):
    return [*b.root.glob(".l2sync/retired/*"), *b.root.glob(".l2sync/aside/*")]


def restart(b):
    b.reopen()
    watches = probe._watches  # noqa: SLF001
    FILES.remove(*watches.values())
    watches.clear()


def rescued_text(b):
    ((fault, _),) = notices(b)
    return (b.root / fault.rpartition("merge and remove ")[2]).read_text()


@pytest.mark.parametrize("then", ["ends at once", "is checked", "restart"])
@pytest.mark.parametrize("change", ["echo 2 >file", "rm file", "for f in *; do echo $f >$f; done", "rm *"])
def test_a_write_through_a_detached_mount_is_kept(pair, change, then):  # noqa: F811
    a, b = pair
    subprocess.run(["sh", "-c", change], cwd=a.root, check=True)
    with detached(b.root / "file") as inside:
        assert not b.mirror(a).failed
        assert notices(b) == notices(b) == []
        for _ in range(2 * (then == "restart")):
            restart(b)
            assert notices(b) == []
        inside.write_text("of the container")
        if then == "is checked":
            assert notices(b)[0][0].startswith("file is replaced here, but the old file was written to")
    assert_rescued(b)
    assert not list(b.root.glob(".l2sync/retired/*"))


@pytest.mark.slow
@pytest.mark.parametrize("keep_ns", [0, DAY])
@pytest.mark.parametrize("kind", ["ext4", "xfs", "btrfs"])
def test_on_each_file_system(site, kind, keep_ns):  # noqa: F811
    s = site(kind, keep_versions_ns=keep_ns)
    for name in NAMES:
        (s.a.root / name).write_text("first")
    s.sync()
    with detached(s.b.root / "file") as inside:
        for name in NAMES:
            (s.a.root / name).write_text("second")
        s.sync()
        assert notices(s.b) == []
        inside.write_text("of the container")
    assert_rescued(s.b)
    assert not list(s.b.root.glob(".l2sync/retired/*"))


def test_a_namespace_that_has_lost_its_processes(pair, tmp_path):  # noqa: F811
    a, b = pair
    with container(b.root / "file", tmp_path / "point") as inside:
        (a.root / "file").write_text("second")
        b.mirror(a)
        assert notices(b)[0][0].startswith("file is replaced here, but process")
        namespace = os.open(Path(*inside.parts[:3], "ns/mnt"), os.O_RDONLY)
    with opened(namespace):
        assert notices(b) == notices(b) == []
        enter = ["nsenter", f"--mount=/proc/{os.getpid()}/fd/{namespace}"]
        subprocess.run([*enter, "sh", "-c", f"printf 'of the container' >{tmp_path}/point"], check=True)
    assert_rescued(b)


@pytest.mark.parametrize("kind", ["large", "linked", "renamed"])
def test_other_kinds_of_files(pair, kind):  # noqa: F811
    a, b = pair
    if kind == "large":
        os.truncate(a.root / "file", LARGE)
    elif kind == "linked":
        (a.root / "link").hardlink_to(a.root / "file")
    b.mirror(a)
    with detached(b.root / "file") as inside:
        (a.root / "file").rename(a.root / "link") if kind == "renamed" else (a.root / "file").unlink()
        assert not b.mirror(a).failed and notices(b) == []
        (a.root / "link").unlink(missing_ok=True)
        assert not b.mirror(a).failed and notices(b) == []
        inside.write_text("of the container")
    assert_rescued(b)


@pytest.mark.parametrize("pair", [DAY], indirect=True)
def test_a_version_that_expires_while_it_is_mounted(pair):  # noqa: F811
    a, b = pair
    with detached(b.root / "file") as inside:
        (a.root / "file").write_text("second")
        b.mirror(a)
        assert notices(b) == []
        restart(b)
        b.store.reconfigure(TreeOptions(keep_versions_ns=1, keep_deleted_ns=1))
        assert notices(b) == notices(b) == notices(b) == [] and not b.store.history.versions()
        inside.write_text("of the container")
    assert_rescued(b)


@pytest.mark.parametrize("meanwhile", ["true", "find . -exec touch {} +", "chmod -R u+w ."])
def test_a_reader_causes_no_notice_and_leaves_nothing_behind(pair, meanwhile):  # noqa: F811
    a, b = pair
    with open(b.root / "file"):
        for name in NAMES:
            (a.root / name).write_text("second")
        b.mirror(a)
        versions = [one.place for one in b.store.history.versions()]
        assert notices(b) == [] and left_over(b)
        time.sleep(0.02)
        subprocess.run(meanwhile, shell=True, cwd=b.root, check=True)
        assert notices(b) == notices(b) == []
    assert notices(b) == [] and not left_over(b)
    assert sorted(one.place for one in b.store.history.versions()) == sorted(versions)


@pytest.mark.parametrize("pair", [0], indirect=True)
def test_a_reader_holds_back_few_other_files(pair):  # noqa: F811
    a, b = pair
    for content in (b"first", b"second"):
        for number in range(200):
            (a.root / str(number)).write_bytes(content * (200_000 if number % 50 == 1 else 1))
        with open(b.root / ("0" if content == b"second" else "a")):
            b.mirror(a)
            assert notices(b) == []
            sizes = [one.stat().st_size for one in b.root.glob(".l2sync/retired/retired-*")]
    assert 0 < len(sizes) <= references.MAX_FILES and sum(sizes) <= references.MAX_BYTES


class Killed(BaseException):
    pass


@pytest.mark.parametrize("error", [Killed(), OSError(errno.EIO, "injected")], ids=["kill", "error"])
@pytest.mark.parametrize("call", ["mkdir", "write", "rename", "link", "unlink", "rmdir", "rename_beneath"])
@pytest.mark.parametrize("number", [1, 2])
@pytest.mark.parametrize("renewal", [False, True], ids=["first", "renewal"])
def test_an_interrupted_probe_loses_nothing(pair, renewal, call, number, error):  # noqa: F811
    a, b = pair
    module = probe if call == "rename_beneath" else os
    real, calls = getattr(module, call), []

    def failing(*arguments, **options):
        calls.append(call)
        if len(calls) == number:
            raise error
        return real(*arguments, **options)

    with detached(b.root / "file") as inside:
        for name in NAMES:
            (a.root / name).write_text("second")
        b.mirror(a)
        versions = sorted(one.place for one in b.store.history.versions())
        if renewal:
            notices(b)
            restart(b)
        with pytest.MonkeyPatch.context() as patch, contextlib.suppress(Killed):
            patch.setattr(module, call, failing)
            b.store.health()
        restart(b)
        assert notices(b) == [] and sorted(one.place for one in b.store.history.versions()) == versions
        inside.write_text("of the container")
    assert_rescued(b)
    assert not list(b.root.glob(".l2sync/retired/*"))


@pytest.mark.parametrize("pair", [DAY], indirect=True)
def test_a_version_survives_a_power_failure_during_its_probe(pair):  # noqa: F811
    a, b = pair
    (a.root / "file").write_text("second")
    b.mirror(a)

    def fail(*_, **__):
        raise Killed

    with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):
        patch.setattr(os, "link", fail)
        b.store.health()
    (manifest,) = b.root.glob(".l2sync/retired/*/manifest")
    manifest.write_bytes(b"")
    restart(b)
    assert rescued_text(b) == "first file"


REMEDIES = {
    "hard links": "empty that directory",
    "space": "free some space",
    "watches": "max_user_watches",
    "events": "empty that directory",
    "reading": "check the file system",
}


@contextlib.contextmanager
def without(lacking):
    def fail(*_, **__):
        code = {"space": errno.ENOSPC, "hard links": errno.EPERM}.get(lacking, errno.EIO)
        raise OSError(code, os.strerror(code))

    with pytest.MonkeyPatch.context() as patch:
        if lacking in ("watches", "events"):
            patch.setattr(FILES, "add", lambda _: Watch(-1 if lacking == "watches" else 1 << 30))
        elif lacking == "reading":
            patch.setattr("l2sync.store.staging.sweep.all_sources", fail)
        else:
            patch.setattr(os, "mkdir" if lacking == "space" else "link", fail)
        yield


@pytest.mark.parametrize("lacking", REMEDIES)
def test_an_old_file_stays_while_no_probe_is_possible(pair, lacking):  # noqa: F811
    a, b = pair
    with detached(b.root / "file") as inside:
        (a.root / "file").write_text("second")
        b.mirror(a)
        b.store.reconfigure(TreeOptions(keep_versions_ns=1, keep_deleted_ns=1))
        (b.root / ".l2sync/retired").mkdir(0o700, exist_ok=True)
        with without(lacking):
            assert notices(b) == notices(b) == notices(b) == []
            (warning,) = b.store.warnings
            assert warning.startswith("1 old file stays in .l2sync/retired, ") and REMEDIES[lacking] in warning
            assert len(left_over(b)) == 1
            inside.write_text("of the container")
    assert_rescued(b)
    assert not b.store.warnings


@pytest.mark.parametrize("pair", [0], indirect=True)
@pytest.mark.parametrize("end", ["the cause ends", "they are removed"])
@pytest.mark.parametrize("lacking", ["hard links", "watches"])
def test_many_stuck_files_are_tried_a_few_at_a_time_and_go_together(pair, monkeypatch, lacking, end):  # noqa: F811
    a, b = pair
    for content in ("first", "second"):
        for number in range(600):
            (a.root / str(number)).write_text(content)
        b.mirror(a)
    with without(lacking):
        notices(b)
        tried, real = [], references.References.is_pinned
        monkeypatch.setattr(references.References, "is_pinned", lambda *args: tried.append(args) or real(*args))
        notices(b)
        assert 0 < len(tried) < 300 and b.store.warnings[0].startswith("600 old files stay")
        if end == "they are removed":
            shutil.rmtree(b.root / ".l2sync/retired")
            assert notices(b) == [] and not b.store.warnings
    assert notices(b) == [] and bool(b.store.warnings) == bool(left_over(b))
    if (lacking, end) == ("hard links", "the cause ends"):  # no rows are kept where no probe works
        assert notices(b) == [] and len(list(b.root.glob(".l2sync/aside/unverified-*/*"))) == 600
        shutil.rmtree(b.root / ".l2sync/aside")
    assert notices(b) == [] and not b.store.warnings and not left_over(b)


@pytest.mark.parametrize("place", ["planted", ".l2sync/planted", ".l2sync/retired/../planted"])
def test_a_planted_manifest_puts_nothing_elsewhere(pair, place):  # noqa: F811
    a, b = pair
    (b.root / ".l2sync/retired").mkdir(0o700, exist_ok=True)
    (planted := b.root / f".l2sync/retired/probe-{0:016}").joinpath("inner").mkdir(parents=True)
    (planted / "inner/file").touch()
    (planted / "manifest").write_text(f"1 file {place}\0")
    (b.root / f".l2sync/retired/probe-{1:016}").touch()
    (b.root / f".l2sync/retired/probe-{2:016}/manifest").mkdir(parents=True)
    (a.root / "file").write_text("second")
    b.mirror(a)
    assert notices(b) == [] and not [*b.root.rglob("planted"), *b.root.glob(".l2sync/retired/retired-*")]


def over_the_root(b, command):
    time.sleep(0.02)  # file times have a coarse clock
    subprocess.run(command, shell=True, cwd=b.root, check=True)


@pytest.mark.parametrize(
    "command",
    [
        "find . -empty -delete",
        r"find .l2sync/retired -type d -exec touch {}/index.html {}/.keep \;",
        "tar cf ../tar .l2sync/retired/probe-* && tar xf ../tar",
    ],
)
def test_a_command_over_the_root_neither_ends_a_probe_nor_keeps_it(pair, command):  # noqa: F811
    a, b = pair
    with detached(b.root / "file") as inside:
        (a.root / "file").write_text("second")
        b.mirror(a)
        for _ in range(2):
            assert notices(b) == []
            over_the_root(b, command)
            restart(b)
        assert notices(b) == []
        inside.write_text("of the container")
    assert notices(b)[0][0].startswith("file is replaced here")
    assert_rescued(b)
    assert not list(b.root.glob(".l2sync/retired/probe-*"))


@pytest.mark.parametrize("linked", [False, True], ids=["one name", "hard link"])
def test_restarts_and_touches_beside_a_reader_are_no_writes(pair, linked):  # noqa: F811
    a, b = pair
    os.utime(a.root / "a", (time.time() + 0.3,) * 2)
    if linked:
        (a.root / "link").hardlink_to(a.root / "file")
    b.mirror(a)
    with open(b.root / "file"):
        for command in ("rm file; echo 2 >a", "rm -f link", "echo 2 >z"):
            subprocess.run(command, shell=True, cwd=a.root, check=True)
            b.mirror(a)
            time.sleep(0.3 * command.endswith(">a"))
            assert notices(b) == []
        count = len(b.store.history.versions())
        for _ in range(2):
            restart(b)
            assert notices(b) == []
            for _ in range(2):
                over_the_root(b, "find . -exec touch {} +")
                assert notices(b) == []
    assert notices(b) == [] and not left_over(b) and len(b.store.history.versions()) == count


@pytest.mark.parametrize("restarts", [False, True], ids=["", "restart"])
@pytest.mark.parametrize("linked", [False, True], ids=["one name", "hard link"])
def test_a_write_that_keeps_size_and_time_is_kept(pair, linked, restarts):  # noqa: F811
    a, b = pair
    if linked:
        (a.root / "link").hardlink_to(a.root / "file")
        b.mirror(a)
    with detached(b.root / "file") as inside:
        for name in ("file", "link"):
            (a.root / name).unlink(missing_ok=True)
            b.mirror(a)
            assert notices(b) == notices(b) == []
        time.sleep(0.02)
        write_keeping_size_and_time(inside, "other file")
        if restarts:
            restart(b)
            notices(b)
    assert rescued_text(b) == "other file"


@pytest.mark.parametrize("code", [errno.EPERM, errno.EACCES])
def test_a_file_that_cannot_be_linked_spoils_no_probe(pair, monkeypatch, code):  # noqa: F811
    a, b = pair
    real, mounted = os.link, (b.root / "file").stat().st_ino

    def link(old, new, **options):
        if os.lstat(old, dir_fd=options["src_dir_fd"]).st_ino != mounted:
            raise OSError(code, "injected")
        real(old, new, **options)

    with detached(b.root / "file") as inside:
        for name in NAMES:
            (a.root / name).write_text("second")
        b.mirror(a)
        monkeypatch.setattr(os, "link", link)
        assert notices(b) == []
        monkeypatch.undo()
        inside.write_text("of the container")
    assert_rescued(b)
    assert not list(b.root.glob(".l2sync/retired/*"))


@pytest.mark.parametrize("pair", [DAY], indirect=True)
def test_another_thread_lists_a_version_during_its_probe(pair, monkeypatch):  # noqa: F811
    a, b = pair
    (a.root / "file").write_text("second")
    b.mirror(a)
    real, listings = os.link, []
    with ThreadPoolExecutor() as threads:

        def link(*arguments, **options):
            listings.append(threads.submit(b.store.history.versions))
            wait(listings, 0.2)
            real(*arguments, **options)

        monkeypatch.setattr(os, "link", link)
        assert notices(b) == []
    assert [len(one.result()) for one in listings] == [1]


def test_a_program_that_walks_the_probe_does_not_end_it(pair, monkeypatch):  # noqa: F811
    a, b = pair
    real, walker = os.rmdir, contextlib.ExitStack()

    def rmdir(child, dir_fd):
        if child == b"control":
            monkeypatch.undo()
            walker.enter_context(opened(os.open(child, os.O_RDONLY, dir_fd=dir_fd)))
        real(child, dir_fd=dir_fd)

    with detached(b.root / "file") as inside:
        (a.root / "file").write_text("second")
        b.mirror(a)
        monkeypatch.setattr(os, "rmdir", rmdir)
        with walker:
            assert notices(b) == []
        inside.write_text("of the container")
    assert_rescued(b)


def no_space(*_, **__):
    raise OSError(errno.ENOSPC, "injected")


@pytest.mark.parametrize("lacking", ["space", "watches"])
def test_a_shortage_after_a_restart_ends_no_probe(pair, lacking):  # noqa: F811
    a, b = pair
    with detached(b.root / "file") as inside:
        (a.root / "file").write_text("second")
        b.mirror(a)
        assert notices(b) == []
        restart(b)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(*((os, "mkdir", no_space) if lacking == "space" else (FILES, "add", lambda _: Watch())))
            assert notices(b) == notices(b) == []
        inside.write_text("of the container")
    assert_rescued(b)


@pytest.mark.parametrize("when", ["before the probe", "before a failed rescue"])
def test_a_write_that_keeps_size_and_time_is_found_at_the_release(pair, when):  # noqa: F811
    a, b = pair
    with detached(b.root / "file") as inside:
        (a.root / "file").write_text("second")
        b.mirror(a)
        if when != "before the probe":
            notices(b)
        write_keeping_size_and_time(inside, "other file")
        notices(b)
    if when != "before the probe":
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("l2sync.store.history.mounted_files.make_directories", no_space)
            notices(b)
    assert rescued_text(b) == "other file"


def test_equal_inode_numbers_of_two_file_systems_are_not_confused(replica):
    a, b = replica("a"), replica("b", cross_mounts=True)
    with contextlib.ExitStack() as stack:
        for top in "xy":
            (a.root / top).mkdir()
            (a.root / top / "file").write_text(f"first {top}")
            (b.root / top).mkdir()
            stack.enter_context(tmpfs_over(b.root / top))
        b.scan()
        assert not b.mirror(a).failed
        assert (b.root / "x/file").stat().st_ino == (b.root / "y/file").stat().st_ino
        with open(b.root / "x/file"):
            for top in "xy":
                (a.root / top / "file").write_text("second")
            b.mirror(a)
            assert notices(b) == []
            over_the_root(b, "chmod -R u+w .")
        assert notices(b) == []


@contextlib.contextmanager
def mounted_before_the_undo(a, b, mount):
    """Yields a mount of the new file, which was made while that had its path for a moment."""
    (a.root / "file").write_text("second")
    with contextlib.ExitStack() as stack:
        inside = []

        def check_moved_unused(*_):
            inside.append(stack.enter_context(mount(b.root / "file")))
            raise swap.Raced

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(swap, "check_moved_unused", check_moved_unused)
            assert b.mirror(a).changed == [b"file"]
        assert (b.root / "file").read_text() == "first file"
        yield inside[0]


@pytest.mark.parametrize("is_visible", [False, True])
def test_a_new_file_that_is_mounted_just_before_its_exchange_is_undone(pair, tmp_path, is_visible):  # noqa: F811
    a, b = pair
    with mounted_before_the_undo(
        a, b, partial(container, point=tmp_path / "point") if is_visible else detached
    ) as inside:
        notices(b)
        inside.write_text("of the container")
    assert_rescued(b)


def test_a_new_file_without_a_mount_stays_staged_when_its_exchange_is_undone(pair):  # noqa: F811
    def opened_just_now(*_):
        raise InUse

    a, b = pair
    (a.root / "file").write_bytes(os.urandom(1 << 20))
    entries = a.scan()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(swap, "check_moved_unused", opened_just_now)
        assert b.receive(a, entries).failed and not left_over(b)
    b.prepare(entries)
    assert b.missing == []


@pytest.mark.parametrize("pair", [DAY], indirect=True)
def test_a_written_version_is_named_although_a_backup_has_linked_it(pair):  # noqa: F811
    a, b = pair
    with detached(b.root / "file") as inside:
        (a.root / "file").write_text("second")
        b.mirror(a)
        assert notices(b) == []
        over_the_root(b, "cp -al .l2sync/versions ../backup")
        inside.write_text("of the container")
    assert_rescued(b)
