"""A joining host's own entries lose the access that its closed directories withheld (decision 157). Real stores."""

from __future__ import annotations

import os
from dataclasses import replace

import pytest

from l2sync.node import api
from tests.rig.world import SECOND

from .opened import USER, can_read, mode, world, write

__all__ = ["world"]

pytestmark = pytest.mark.slow
OWN = b"own"
WEB = 33


def joining_host(world, disk_s=0):
    """The cluster opens all its directories. Returns an invited host that is not started, and its root."""
    world.hidden.clear()
    world.closed[0].chmod(0o755)
    world.scan(0)
    world.converge()
    host = world.add()
    disk, setup = host.disk, host.disk.setup
    disk.setup = lambda: replace(setup(), join=api.JoinMark.EXPECTED)
    host.slow = disk_s * SECOND
    (disk.root / "closed/sub").mkdir(parents=True)
    for path in (".", "closed", "closed/sub"):
        (disk.root / path).chmod(0o755)
    return host, disk.root


def join(world, host):
    """After no commit may a stranger be able to read the host's own content, anywhere."""

    def check(committer, event):
        root = committer.disk.root
        for file in (*root.glob("[!.]*"), *root.glob("[!.]*/**/*")) if isinstance(event, api.Committed) else ():
            is_own = file.is_file() and file.read_bytes() == OWN
            assert not (is_own and can_read(root, file, USER)), f"{committer.name} shows {file.relative_to(root)}"

    world.observer = check
    world.start(host)
    world.converge(120)


def modes(world, *paths):
    (found,) = {tuple(mode(disk.root / path) for path in paths) for disk in world.disks}
    return found


@pytest.mark.sampled
@pytest.mark.parametrize("closed", [".", "closed", "closed/sub"])
@pytest.mark.parametrize(("bits", "file_bits"), [(0o750, 0o640), (0o700, 0o600)], ids=["750", "700"])
@pytest.mark.parametrize("disk_s", [0, 2])
def test_only_the_topmost_own_entries_are_confined(world, closed, bits, file_bits, disk_s):
    host, root = joining_host(world, disk_s)
    (root / "closed/sub/uploads").mkdir()
    (root / "closed/sub/uploads").chmod(0o755)
    for path in ("own", "uploads/own"):
        write(root / "closed/sub" / path, OWN)
    (root / closed).chmod(bits)
    join(world, host)
    assert modes(world, closed, "closed/page", "closed/sub/key") == (0o755, 0o644, 0o644)
    assert modes(world, "closed/sub/own", "closed/sub/uploads", "closed/sub/uploads/own") == (file_bits, bits, 0o644)
    assert any(note.event == "files_restricted" for note in host.notes)


@pytest.mark.sampled
@pytest.mark.parametrize(("outer", "inner"), [(0o750, 0o700), (0o700, 0o750), (0o750, 0o750)], ids=oct)
@pytest.mark.parametrize("disk_s", [0, 2])
def test_each_of_two_closed_directories_confines_what_is_below_it(world, outer, inner, disk_s):
    host, root = joining_host(world, disk_s)
    for path, bits in (("closed", outer), ("closed/sub", inner)):
        write(root / path / "own", OWN)
        (root / path).chmod(bits)
    join(world, host)
    assert modes(world, "closed", "closed/sub") == (0o755, 0o755)
    assert modes(world, "closed/own", "closed/sub/own") == (0o644 & outer, 0o644 & outer & inner)


@pytest.mark.sampled
@pytest.mark.parametrize("closed", [".", "closed"])
@pytest.mark.parametrize("mtime_s", [1000, 4_000_000_000], ids=["older", "newer"])
@pytest.mark.parametrize("disk_s", [0, 2])
def test_a_conflict_copy_is_confined_and_the_file_beside_it_is_not(world, closed, mtime_s, disk_s):
    host, root = joining_host(world, disk_s)
    for path in ("closed/page", "closed/sub/key"):
        write(root / path, OWN, mtime_s)
    (root / closed).chmod(0o750)
    join(world, host)
    copies = [path.relative_to(root) for path in root.glob("closed/**/*.conflict-*")]
    assert modes(world, "closed/page", "closed/sub/key", *copies) == (0o644, 0o644, 0o640, 0o640)


@pytest.mark.root
def test_the_directory_s_group_still_reads_a_confined_file_whose_owner_stays(world):
    host, root = joining_host(world)
    write(root / "closed/own", OWN)
    os.chown(root / "closed/own", USER + 5, USER + 5)
    os.chown(root / "closed", 0, WEB)
    (root / "closed").chmod(0o750)
    join(world, host)
    files = [disk.root / "closed/own" for disk in world.disks]
    assert {(mode(file), file.stat().st_uid, file.stat().st_gid) for file in files} == {(0o640, USER + 5, WEB)}


def test_a_chmod_ends_a_confinement(world):
    host, root = joining_host(world)
    write(root / "closed/own", OWN)
    (root / "closed").chmod(0o700)
    join(world, host)
    world.observer = lambda *_: None
    (world.closed[1] / "own").chmod(0o644)
    world.scan(1)
    world.converge()
    assert modes(world, "closed/own") == (0o644,)
