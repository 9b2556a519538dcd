"""A rename onto an identical file changes no state at its target. It is a write all the same, with the real store."""

from __future__ import annotations

import errno
import os
import shutil
from contextlib import closing, contextmanager

import pytest

from l2sync.modtree import ROOT
from tests.rig.world import SECOND

from .real_world import RealDiskWorld

pytestmark = pytest.mark.slow
TEXT = b"the only content"


@pytest.fixture
def world(tmp_path):
    """Two hosts with the identical files `a/one` and `b/two`. Their agents are stopped."""
    with closing(RealDiskWorld(tmp_path, 2)) as world:
        root = world.disks[0].root
        (root / "a").mkdir()
        (root / "b").mkdir()
        (root / "a/one").write_bytes(TEXT)
        shutil.copy2(root / "a/one", root / "b/two")
        for host in world.hosts:
            world.start(host)
        world.converge()
        for host in world.hosts:
            world.kill(host)
        yield world


def contents(world):
    for host in world.hosts:
        if host.node is None:
            world.start(host)
    world.converge()
    return {path: found[1] for path, found in world.disks[0].tree().items() if found[1]}


@contextmanager
def failing_lookup(path):
    """stat(2) of one path fails, as on a damaged disk."""
    real, directory = os.stat, path.parent.stat()

    def stat(name, *, dir_fd=None, follow_symlinks=True):
        if dir_fd is not None and name == os.fsencode(path.name) and os.path.samestat(os.fstat(dir_fd), directory):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return real(name, dir_fd=dir_fd, follow_symlinks=follow_symlinks)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "stat", stat)
        yield


def test_opposite_renames_keep_the_file(world):
    first, second = (disk.root for disk in world.disks)
    (first / "a/one").rename(first / "b/two")
    (second / "b/two").rename(second / "a/one")
    assert contents(world) == {b"a/one": TEXT, b"b/two": TEXT}


def test_opposite_renames_keep_the_file_when_their_sources_are_written_anew(world):
    for disk, source, target in zip(world.disks, ("a/one", "b/two"), ("b/two", "a/one"), strict=True):
        (disk.root / source).rename(disk.root / target)
        (disk.root / source).write_text(source)
    assert set(contents(world).values()) == {TEXT, b"a/one", b"b/two"}


@pytest.mark.parametrize("hidden", ["a", "b"])
def test_a_rename_beats_a_deletion_of_its_target_when_its_names_are_scanned_apart(world, hidden):
    first, second = (disk.root for disk in world.disks)
    (first / "a/one").rename(first / "b/two")
    (second / "b/two").unlink()
    with failing_lookup(first / hidden):
        world.start(world.hosts[0])
        world.run(SECOND)
        assert list(world.disks[0].store.unreadable) == [hidden.encode()]
    world.touch(world.hosts[0], ROOT)
    world.run(SECOND)
    assert contents(world)[b"b/two"] == TEXT


def test_a_file_that_returns_from_a_reported_name_to_its_own_is_written(world):
    (host, _), (first, second) = world.hosts, (disk.root for disk in world.disks)
    (first / "a/one").rename(first / "b/three")
    with failing_lookup(first / "a"):
        world.start(host)
        world.run(SECOND)
    (first / "b/three").rename(first / "a/one")
    world.touch(host, ROOT)
    world.run(SECOND)
    (second / "a/one").unlink()
    assert contents(world) == {b"a/one": TEXT, b"b/two": TEXT}


def test_the_removal_of_a_hard_link_writes_no_other_name(world):
    first, second = (disk.root for disk in world.disks)
    for name in ("a/second", "a/third"):
        (first / name).hardlink_to(first / "a/one")
    assert len(contents(world)) == 4
    for host in world.hosts:
        world.kill(host)
    (first / "a/third").unlink()
    (second / "a/second").unlink()
    assert contents(world).keys() == {b"a/one", b"b/two"}


def test_a_rename_is_written_once(world):
    root, host = world.disks[0].root, world.hosts[0]
    (root / "a/one").rename(root / "b/two")
    assert contents(world) == {b"b/two": TEXT}
    counter = world.disks[0].store.counter
    world.touch(host, ROOT)
    world.run(SECOND)
    assert world.disks[0].store.counter == counter


def test_files_that_come_back_with_each_other_s_inodes_are_no_writes(world):
    first, second = (disk.root for disk in world.disks)
    for source, target in (("a/one", "spare"), ("b/two", "a/one"), ("spare", "b/two")):  # as a restore may reuse inodes
        (first / source).rename(first / target)
    (second / "b/two").unlink()
    assert contents(world) == {b"a/one": TEXT}


@pytest.mark.system
@pytest.mark.parametrize("anew", [False, True])
def test_a_rename_that_is_not_yet_scanned_survives_a_change_of_its_target(world, anew):
    contents(world)
    for disk, source, target in zip(world.disks, ("a/one", "b/two"), ("b/two", "a/one"), strict=True):
        (disk.root / source).rename(disk.root / target)
        if anew:
            (disk.root / source).write_text(source)
    world.touch(world.hosts[0], ROOT)
    world.run(SECOND)
    world.touch(world.hosts[1], ROOT)
    assert TEXT in contents(world).values()


@pytest.mark.parametrize("change", ["deletion", "edit"])
def test_a_rename_survives_a_change_of_its_target_that_is_not_yet_scanned(world, change):
    (host, other), (first, second) = world.hosts, (disk.root for disk in world.disks)
    (first / "a/one").rename(first / "b/two")
    world.start(other)
    world.run(5 * SECOND)
    (second / "b/two").unlink()
    if change == "edit":
        (second / "b/two").write_bytes(b"edited")
    world.start(host)
    world.run(5 * SECOND)
    world.touch(other, ROOT)
    assert TEXT in [text for path, text in contents(world).items() if path.startswith(b"b/two")]


@pytest.mark.sampled
@pytest.mark.parametrize("renamer", [0, 1])
@pytest.mark.parametrize("change", ["chmod", "edit"])
def test_a_rename_onto_an_identical_file_yields_to_a_concurrent_change(world, renamer, change):
    root, changed = world.disks[renamer].root, world.disks[1 - renamer].root / "b/two"
    (root / "a/one").rename(root / "b/two")
    if change == "chmod":
        changed.chmod(0o600)
    else:
        changed.write_bytes(b"edited")
    expected = world.disks[1 - renamer].tree()[b"b/two"]
    contents(world)
    assert world.disks[renamer].tree()[b"b/two"] == expected


@pytest.mark.sampled
@pytest.mark.parametrize("swapper", [0, 1])
@pytest.mark.parametrize("older", ["chmod", "edit"])
def test_an_edit_keeps_its_rank_through_a_directory_swap(world, swapper, older):
    edited, changed = (world.disks[number].root / "b/two" for number in (swapper, 1 - swapper))
    if older == "chmod":
        changed.chmod(0o664)
    else:
        changed.write_bytes(b"older")
    edited.write_bytes(b"newer")
    os.utime(edited, ns=(0, changed.stat().st_mtime_ns + SECOND))
    swap(world, swapper, "b")
    assert contents(world)[b"b/two"] == b"newer"


@pytest.mark.parametrize("closer", [0, 1])
def test_of_two_directory_swaps_the_more_private_file_wins(world, closer):
    (world.disks[closer].root / "b/two").chmod(0o600)
    swap(world, 0, "b")
    swap(world, 1, "b")
    contents(world)
    assert (world.disks[0].root / "b/two").stat().st_mode & 0o777 == 0o600


def swap(world, number, name):
    """A host that is alone replaces a directory by a copy that it has scanned."""
    host, root = world.hosts[number], world.disks[number].root
    shutil.copytree(root / name, root / "new")
    world.start(host)
    world.run(5 * SECOND)
    (root / name).rename(root / f"old{number}")
    (root / "new").rename(root / name)
    world.touch(host, ROOT)
    world.run(SECOND)
    world.kill(host)


def test_a_file_from_an_ignored_directory_is_no_rename_target(world):
    host, (first, second) = world.hosts[0], (disk.root for disk in world.disks)
    (first / ".l2syncignore").write_text("/a\n")
    contents(world)
    (first / "a/one").rename(first / "b/three")
    world.touch(host, ROOT)
    world.run(SECOND)
    touch_ctime_and_delete(world, first / "b/three", second / "b/three")
    assert not (first / "b/three").exists()


def test_a_renamed_file_is_not_written_again_while_another_path_is_unreadable(world):
    host, (first, second) = world.hosts[0], (disk.root for disk in world.disks)
    contents(world)
    with failing_lookup(first / "a"):
        (first / "b/two").rename(first / "b/three")
        world.touch(host, ROOT)
        world.run(SECOND)
        touch_ctime_and_delete(world, first / "b/three", second / "b/three")
        assert not (first / "b/three").exists()


def touch_ctime_and_delete(world, touched, deleted):
    """The first host sets a file's mode to what it is, while the second deletes the file."""
    touched.chmod(touched.stat().st_mode)
    deleted.unlink()
    for host in world.hosts:
        world.touch(host, ROOT)
    world.run(5 * SECOND)
