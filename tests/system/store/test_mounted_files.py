"""Files that another mount namespace has bind-mounted, as a container has."""

from __future__ import annotations

import errno
import os
import shutil
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from l2sync.base.time_units import DAY
from l2sync.store.fs.bind_mounts import all_sources
from l2sync.store.scan import scanner
from l2sync.store.tree_store import mount_notices, written_through_mounts
from tests.rig.agents import wait

pytestmark = pytest.mark.root
WITHOUT_FIRST_THREAD = """
import ctypes, os, sys, threading
threading.Thread(target=lambda: (sys.stdin.read(), os._exit(0))).start()
ctypes.CDLL(None).pthread_exit(None)
"""


@contextmanager
def container(source, point):
    """Yields the path by which the mount is reached."""
    point.mkdir() if source.is_dir() else point.touch()
    script = 'mount --bind "$0" "$1" && echo && exec cat'
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(["unshare", "--mount", "sh", "-c", script, source, point], **pipes) as process:
        assert process.stdout.readline() == b"\n"
        yield Path(f"/proc/{process.pid}/root{point}")


def notices(replica):
    assert replica.store.health() is None
    return [(str(one), one.is_fault) for one in mount_notices(replica.store)]


@pytest.fixture(params=[0, DAY], ids=["no versions", "versions"])
def pair(replica, request):
    a, b = replica("a"), replica("b", keep_versions_ns=request.param)
    (a.root / "my conf").mkdir()
    (a.root / "my conf/app.ini").write_text("first")
    b.scan()
    b.mirror(a)
    assert notices(b) == []
    return a, b


def test_a_replaced_file_is_named_until_its_container_ends(pair, tmp_path):
    a, b = pair
    with container(b.root / "my conf/app.ini", tmp_path / "point") as inside:
        ((advice, is_fault),) = notices(b)
        assert advice.startswith("my conf/app.ini is mounted as a single file for process") and not is_fault
        for text in ("second", "third"):
            (a.root / "my conf/app.ini").write_text(text)
            b.mirror(a)
        b.reopen()
        ((fault, is_fault),) = notices(b)
        assert fault.startswith("my conf/app.ini is replaced here") and "restart its container" in fault and is_fault
        assert inside.read_text() == "first"
    assert notices(b) == [] and not any((b.root / ".l2sync/aside").iterdir())


@pytest.mark.parametrize("change", ["edit", "deletion"])
def test_a_write_to_the_replaced_file_is_kept_and_named_and_spoils_no_version(pair, tmp_path, change):
    a, b = pair
    with container(b.root / "my conf/app.ini", tmp_path / "point") as inside:
        (a.root / "my conf/app.ini").write_text("second") if change == "edit" else shutil.rmtree(a.root / "my conf")
        assert not b.mirror(a).failed
        inside.write_text("of the container")
    b.reopen()
    ((fault, is_fault),) = notices(b)
    place = b.root / fault.rpartition("merge and remove ")[2]
    assert is_fault and place.read_text() == "of the container"
    kept = [(b.root / one.place.decode()).read_text() for one in b.store.history.versions()]
    assert kept == ["first"] * bool(b.options.keep_versions_ns)
    place.unlink()
    assert notices(b) == [] and not any((b.root / ".l2sync/aside").iterdir())


def write_keeping_size_and_time(file, text):
    before = file.stat()
    file.write_text(text)
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert file.stat().st_size == before.st_size


@pytest.mark.parametrize("restarts", [False, True])
def test_a_write_that_keeps_size_and_time_is_kept(pair, tmp_path, restarts):
    a, b = pair
    with container(b.root / "my conf/app.ini", tmp_path / "point") as inside:
        (a.root / "my conf/app.ini").write_text("second")
        assert not b.mirror(a).failed
        write_keeping_size_and_time(inside, "other")
    if restarts:
        b.reopen()
    for _ in range(2):
        ((fault, _),) = notices(b)
        assert (b.root / fault.rpartition("merge and remove ")[2]).read_text() == "other"


def test_a_read_error_is_no_write(pair, tmp_path, monkeypatch):
    a, b = pair

    def fail(*_):
        raise OSError(errno.EIO, "injected")

    with container(b.root / "my conf/app.ini", tmp_path / "point"):
        (a.root / "my conf/app.ini").write_text("second")
        b.mirror(a)
    with monkeypatch.context() as patch:
        patch.setattr(os, "pread", fail)
        assert notices(b) == [] and any((b.root / ".l2sync/aside").iterdir())
    assert notices(b) == [] and not any((b.root / ".l2sync/aside").iterdir())


def test_the_mounts_of_a_process_are_read_after_its_first_thread_has_ended(tmp_path):
    (tmp_path / "lone source").touch()
    script = 'mount --bind "$0" "$0" && exec "$1" -c "$2"'
    command = ["unshare", "--mount", "sh", "-c", script, tmp_path / "lone source", sys.executable, WITHOUT_FIRST_THREAD]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
        assert wait(lambda: "zombie" in Path(f"/proc/{process.pid}/status").read_text())
        assert any(source.endswith(b"/lone source") for source in all_sources())


def test_a_container_is_seen_that_has_the_mount_ids_of_an_earlier_one(pair, tmp_path, monkeypatch):
    _, b = pair
    (tmp_path / "other").touch()
    now = time.monotonic_ns
    for turn in range(1, 6):
        with container(tmp_path / "other", tmp_path / "point"):
            assert notices(b) == []
            monkeypatch.setattr(time, "monotonic_ns", lambda turn=turn: now() + turn * 3 * 10**9)
            assert notices(b) == []
        time.sleep(0.1)  # the kernel frees the ids later
        with container(b.root / "my conf/app.ini", tmp_path / "point"):
            assert len(notices(b)) == 1


def test_a_file_that_a_local_editor_replaces_is_named(pair, tmp_path):
    _, b = pair
    with container(b.root / "my conf/app.ini", tmp_path / "point"):
        notices(b)
        subprocess.run(["sed", "-i", "s/first/local/", b.root / "my conf/app.ini"], check=True)
        assert [is_fault for _, is_fault in notices(b)] == [True]


def test_a_mounted_directory_is_named_only_when_it_was_removed(pair, tmp_path):
    a, b = pair
    with container(b.root / "my conf", tmp_path / "point") as inside:
        (a.root / "my conf/app.ini").write_text("second")
        b.mirror(a)
        assert notices(b) == [] and (inside / "app.ini").read_text() == "second"
        (a.root / "my conf").rename(a.root / "old")
        b.mirror(a)
        ((fault, _),) = notices(b)
        assert fault.startswith("my conf is replaced here")


@pytest.fixture(params=["a link", "z link"])
def linked(pair, request):
    """The path of a second name of the file, which a commit meets before or after the mounted one."""
    a, b = pair
    (a.root / "my conf" / request.param).hardlink_to(a.root / "my conf/app.ini")
    b.mirror(a)
    return f"my conf/{request.param}"


@pytest.mark.parametrize("change", ["edit", "rename"])
def test_a_write_to_a_replaced_file_with_two_names_is_kept_and_named(pair, linked, tmp_path, change):
    a, b = pair
    with container(b.root / "my conf/app.ini", tmp_path / "point") as inside:
        (a.root / linked).write_text("second") if change == "edit" else (a.root / "my conf").rename(a.root / "old")
        assert not b.mirror(a).failed
        b.reopen()
        notices(b)
        inside.write_text("of the container")
    ((fault, _),) = notices(b)
    assert (b.root / fault.rpartition("merge and remove ")[2]).read_text() == "of the container"


@pytest.mark.parametrize("ends", [False, True], ids=["running", "ended"])
def test_a_write_that_reaches_the_remaining_name_is_scanned(pair, linked, tmp_path, ends):
    a, b = pair
    with container(b.root / "my conf/app.ini", tmp_path / "point") as inside:
        (a.root / "my conf/app.ini").unlink()
        b.mirror(a)
        b.reopen()
        notices(b)
        b.scan()
        notices(b)
        assert written_through_mounts(b.store) == set()
        inside.write_text("of the container")
        if not ends:
            notices(b)
            assert written_through_mounts(b.store) == {linked.encode()}
    for _ in range(4):
        assert notices(b) == [] and not any((b.root / ".l2sync/aside").iterdir())
        assert written_through_mounts(b.store) == {linked.encode()}
    b.scan()
    assert notices(b) == [] and written_through_mounts(b.store) == set()


def test_the_remaining_name_is_replaced_later(pair, linked, tmp_path):
    a, b = pair
    with container(b.root / "my conf/app.ini", tmp_path / "point") as inside:
        (a.root / "my conf/app.ini").unlink()
        b.mirror(a)
        b.reopen()
        notices(b)
        (a.root / linked).write_text("second")
        assert not b.mirror(a).failed and (b.root / linked).read_text() == "second"
        inside.write_text("of the container")
    ((fault, _),) = notices(b)
    assert (b.root / fault.rpartition("merge and remove ")[2]).read_text() == "of the container"
    assert {(b.root / one.place.decode()).read_text() for one in b.store.history.versions()} <= {"first"}


def test_a_file_that_is_mounted_during_a_scan_is_not_read(replica, tmp_path, monkeypatch):
    a, real = replica("a"), scanner.Scanner.compare
    a.scan()
    for path in (a.root / "x", a.root / "y", tmp_path / "outside"):
        path.write_text(path.name)

    def compare(self, path, *more):
        if path == b"x":
            subprocess.run(["mount", "--bind", tmp_path / "outside", a.root / "y"], check=True)
        real(self, path, *more)

    monkeypatch.setattr(scanner.Scanner, "compare", compare)
    try:
        assert [entry.path for entry in a.scan(b"x", b"y")] == [b"", b"x"]
    finally:
        subprocess.run(["umount", a.root / "y"], check=True)
