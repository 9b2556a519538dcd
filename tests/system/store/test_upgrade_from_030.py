"""The old files that release 0.3.0 leaves behind. Its own code makes them."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from l2sync.base.time_units import DAY
from l2sync.store import TreeOptions
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.libc import checked, libc
from tests.integration.test_earlier_version import unpack
from tests.rig.file_systems import tmpfs_over
from tests.rig.replica import Replica, differences
from tests.system.store.test_late_mounts import left_over
from tests.system.store.test_mounted_files import container, notices, write_keeping_size_and_time
from tests.system.store.test_rename_domains import disks, run  # noqa: F401

pytestmark = [pytest.mark.root, pytest.mark.slow]
OPEN_TREE, OPEN_TREE_CLONE = 428, 1
HERE = Path(__file__).parent


@contextlib.contextmanager
def detached(source):
    """Yields the path of a mount that is in no namespace."""
    with opened(checked(libc.syscall(OPEN_TREE, -1, os.fsencode(source), OPEN_TREE_CLONE | os.O_CLOEXEC))) as fd:
        yield Path(f"/proc/self/fd/{fd}")


class Hosts:
    """Two trees with the directory `d`. 0.3.0 syncs them until `upgrade`."""

    def __init__(self, base, code, keep_ns, stack):
        self.base, self.code, self.keep_ns, self.stack = base, code, keep_ns, stack
        self.here, self.there = base / "a/d", base / "b/d"

    def fill(self):
        self.as_030("back")
        for name in ("file", "other"):
            (self.here / name).write_text(f"first {name}")
        self.as_030("mirror", "check")
        return self

    def as_030(self, *steps):
        environment = {**os.environ, "PYTHONPATH": f"{self.code}:{HERE.parents[2]}"}
        command = [sys.executable, "-P", HERE / "as_030.py", self.base, str(self.keep_ns), *steps]
        subprocess.run(command, env=environment, check=True)

    def replace(self, *steps):
        for name in ("file", "other"):
            (self.here / name).write_text("second")
        self.as_030("mirror", *steps)

    def upgrade(self):
        options = TreeOptions(privileged=True, keep_versions_ns=self.keep_ns, keep_deleted_ns=0, cross_mounts=True)
        a, b = Replica(self.base, "a", options), Replica(self.base, "b", options)
        self.stack.callback(lambda: (a.store.close(), b.store.close()))
        return a, b


@pytest.fixture(scope="module")
def code(tmp_path_factory):
    return unpack("d030b3c9", tmp_path_factory.mktemp("030"))


@pytest.fixture(params=[0, DAY], ids=["no versions", "versions"])
def hosts(request, tmp_path, code):
    (tmp_path / "b/d").mkdir(parents=True)
    with contextlib.ExitStack() as stack:
        yield Hosts(tmp_path, code, request.param, stack).fill()


@pytest.fixture
def subvolume(tmp_path, code, disks):  # noqa: F811
    (tree := disks("btrfs") / tmp_path.name).mkdir()
    (tmp_path / "b").symlink_to(tree)
    run("btrfs", "subvolume", "create", tree / "d")
    with contextlib.ExitStack() as stack:
        yield Hosts(tmp_path, code, 0, stack).fill()


def unverified(b):
    """The contents of the files that the warning names."""
    (warning,) = b.store.warnings
    pattern = warning.removeprefix("old files from 0.3.0 are kept in ").partition(";")[0]
    return sorted(file.read_text() for file in b.root.glob(f"{pattern}/**/*") if file.is_file())


def test_unwritten_files_go_without_a_warning(hosts):
    hosts.replace()
    _, b = hosts.upgrade()
    assert (notices(b), left_over(b), b.store.warnings, b.scan()) == ([], [], (), [])
    assert len(b.store.history.versions()) == (2 if hosts.keep_ns else 0)
    assert b.entries.keys() == {b"", b"d", b"d/file", b"d/other"}


@pytest.mark.parametrize("index", ["intact", "lost"])
def test_a_write_that_keeps_size_and_time_is_kept(hosts, monkeypatch, index):
    with detached(hosts.there / "file") as inside:
        hosts.replace()
        write_keeping_size_and_time(inside, "other text")
    if index == "lost":
        run("rm", "-r", hosts.base / "b-state")
    _, b = hosts.upgrade()
    now = time.time_ns
    monkeypatch.setattr(time, "time_ns", lambda: now() + 2 * DAY)
    assert notices(b) == notices(b) == [] and not b.store.history.versions()
    assert unverified(b) == (["other text"] if index == "intact" else ["first other", "other text"])


def test_a_mount_that_outlasts_the_upgrade_writes_to_a_kept_file(hosts):
    with detached(hosts.there / "file") as inside:
        hosts.replace("check", "check")
        assert list(hosts.base.glob("b/.l2sync/retired/probe-*"))
        _, b = hosts.upgrade()
        assert notices(b) == [] and not list(b.root.glob(".l2sync/retired/*"))
        inside.write_text("of the container")
    assert "of the container" in unverified(b)
    assert [file.read_text() for file in b.root.glob(".l2sync/aside/unverified-*/d/file/*")] == ["of the container"]


def test_a_file_that_a_crash_has_left_in_a_probe_is_kept(hosts):
    with detached(hosts.there / "file") as inside:
        hosts.replace("die in a probe", "check")
        assert list(hosts.base.glob("b/.l2sync/retired/probe-*/inner/*"))
        inside.write_text("of the container")
    _, b = hosts.upgrade()
    assert unverified(b) == ["first other", "of the container"] and not list(b.root.glob(".l2sync/retired/*"))


def test_the_warning_lasts_until_the_files_are_removed_and_nothing_is_migrated_twice(hosts):
    with open(hosts.there / "file"):
        hosts.replace("check")
    a, b = hosts.upgrade()
    (hosts.here / "file").write_text("third")
    assert not b.mirror(a).failed
    b.reopen()
    assert notices(b) == [] and unverified(b) == ["first file", "first other"]
    run("rm", "-r", *b.root.glob(".l2sync/aside/unverified-*"))
    assert (notices(b), left_over(b), b.store.warnings) == ([], [], ())


def test_its_own_unverified_files_stay_named(hosts):
    hosts.replace()
    run("rm", "-r", hosts.base / "b-state")
    hosts.as_030("check")
    _, b = hosts.upgrade()
    assert notices(b) == [] and unverified(b) == ["first file", "first other"]


def test_a_visible_mount_stays_named(hosts, tmp_path):
    with container(hosts.there / "file", tmp_path / "point") as inside:
        hosts.replace("check")
        _, b = hosts.upgrade()
        assert notices(b)[0][0].startswith("d/file is replaced here, but process") and not b.store.warnings
        inside.write_text("of the container")
    ((fault, _),) = notices(b)
    assert (b.root / fault.rpartition("merge and remove ")[2]).read_text() == "of the container"


def test_a_downgrade_and_another_upgrade(hosts):
    with contextlib.ExitStack() as hosts.stack:
        assert notices(hosts.upgrade()[1]) == []
    with detached(hosts.there / "file") as inside:
        hosts.replace()
        write_keeping_size_and_time(inside, "other text")
    with contextlib.ExitStack() as hosts.stack:
        assert unverified(hosts.upgrade()[1]) == ["other text"]


def test_on_a_crossed_mount(tmp_path, code):
    (tmp_path / "b/d").mkdir(parents=True)
    with tmpfs_over(tmp_path / "b/d"), contextlib.ExitStack() as stack:
        hosts = Hosts(tmp_path, code, 0, stack).fill()
        with detached(hosts.there / "file") as inside:
            hosts.replace()
            write_keeping_size_and_time(inside, "other text")
        _, b = hosts.upgrade()
        assert notices(b) == [] and unverified(b) == ["other text"]


@pytest.mark.parametrize("command", ["true", "chown -R 1000 .l2*; chmod -R a+rX .l2*", "mv .l2* renamed"])
def test_an_annex_is_not_synced_and_its_files_are_kept(subvolume, command):
    with detached(subvolume.there / "file") as inside:
        subvolume.replace()
        inside.write_text("of the container")
    assert list(subvolume.there.glob("*.annex"))
    subprocess.run(command, shell=True, cwd=subvolume.there, check=True)
    a, b = subvolume.upgrade()
    assert {entry.path for entry in b.scan()} <= {b"d"}
    assert sorted(os.listdir(subvolume.there)) == ["file", "other"] and "of the container" in unverified(b)
    run("rm", "-r", subvolume.here)
    assert not b.mirror(a).failed and differences(a, b) == []


@pytest.mark.parametrize("restarts", [False, True])
def test_an_annex_stays_only_while_a_visible_mount_uses_it(subvolume, tmp_path, restarts):
    with container(subvolume.there / "file", tmp_path / "point") as inside:
        subvolume.replace("check")
        _, b = subvolume.upgrade()
        if restarts:
            b.reopen()
        assert b.scan() == [] == notices(b) and "restart that" in b.store.warnings[0]
        assert not list(b.root.glob(".l2sync/aside/2*"))
        inside.write_text("of the container")
    assert notices(b) == [] and unverified(b) == ["of the container"]
    assert sorted(os.listdir(subvolume.there)) == ["file", "other"] and b.scan() == []
