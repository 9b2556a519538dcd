"""A file that its host can't read holds up no opening, and keeps its rights. Real stores."""

from __future__ import annotations

import errno
import os

import pytest

from l2sync.modtree import TreePath
from l2sync.node import api
from l2sync.store.scan import file_hasher, listing
from l2sync.store.scan.file_reader import FileReader
from tests.rig.readers import patch_reader
from tests.rig.world import SECOND

from .opened import SECRET, USER, mode, world, write

__all__ = ["world"]


@pytest.fixture
def broken(monkeypatch):
    """The files whose reads fail with an I/O error."""
    files, hash_file = set(), file_hasher.hash_file

    def failing(child, directory, *args, **more):
        if any(os.path.samestat(os.stat(child, dir_fd=directory), file.stat()) for file in files):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return hash_file(child, directory, *args, **more)

    patch_reader(monkeypatch, file_hasher, "hash_file", failing)
    return files


def modes(world, name):
    return [mode(closed / name) for closed in world.closed]


@pytest.mark.sampled
@pytest.mark.parametrize("how", ["overwrite", "chmod"])
@pytest.mark.parametrize("when", ["one scan", "two scans", "restart"])
def test_an_unreadable_file_is_opened_in_its_last_version(world, broken, how, when):
    world.hidden.clear()
    key = world.closed[0] / "sub/key"
    data, bits = (b"public", 0o644) if how == "overwrite" else (SECRET, 0o600)
    if when == "restart":
        world.away(0)
    broken.add(key)
    key.write_bytes(data)
    key.chmod(bits)
    if when == "two scans":
        world.scan(0)
        world.run(SECOND)
    world.closed[0].chmod(0o755)
    if when == "restart":
        world.start(world.hosts[0])
    else:
        world.scan(0)
    world.run(10 * SECOND)
    assert modes(world, ".") == [0o755] * 3 and modes(world, "sub/key") == [bits, 0o644, 0o644]
    assert world.disks[0].store.unreadable == {TreePath(b"closed/sub/key"): os.strerror(errno.EIO)}
    broken.clear()
    world.converge()
    assert modes(world, "sub/key") == [bits] * 3 and world.contents() == {data, b"page"}


@pytest.mark.system
def test_an_unreadable_file_does_not_undo_a_concurrent_deletion(world, broken):
    world.hidden.clear()
    key = world.closed[0] / "sub/key"
    world.away(0)
    (world.closed[1] / "sub/key").unlink()
    world.scan(1)
    world.converge()
    broken.add(key)
    key.chmod(0o644)
    world.closed[0].chmod(0o755)
    world.start(world.hosts[0])
    world.run(20 * SECOND)
    broken.clear()
    assert not any((closed / "sub/key").exists() for closed in world.closed[1:])
    world.converge()


def test_a_file_that_the_scan_of_the_opening_reads_goes_before_it(world, broken):
    key = world.closed[0] / "sub/key"
    broken.add(key)
    write(key, b"public")
    world.scan(0)
    broken.clear()
    world.closed[0].chmod(0o755)
    world.report(world.hosts[0], world.disks[0].scan((TreePath(b"closed"),)))
    world.run(SECOND)
    assert modes(world, ".") == [0o755] * 3 and modes(world, "sub/key") == [0o644] * 3
    assert not world.disks[0].store.unreadable


@pytest.mark.deep
def test_a_host_that_lacks_the_content_gets_all_else(world, broken):
    world.hidden.clear()
    world.away(2)
    late = world.closed[0] / "late"
    write(late, SECRET + b" 2")
    world.scan(0)
    world.converge()
    world.away(1)
    broken.add(late)
    write(late, b"public")
    (world.closed[0] / "sub/key").unlink()
    write(world.closed[0] / "new", b"new")
    world.closed[0].chmod(0o755)
    world.scan(0)
    requests, handle = [], world.disks[0].handle
    world.disks[0].handle = lambda request: requests.append(request) or handle(request)
    world.start(world.hosts[2])
    world.run(120 * SECOND)
    assert (mode(world.closed[2]), world.contents()) == (0o755, {b"page", b"new"})
    assert sum(isinstance(one, api.ReadChunks) for one in requests) < 20
    world.start(world.hosts[1])
    world.run(60 * SECOND)
    assert modes(world, ".") == [0o755] * 3
    broken.clear()
    world.scan(0)
    world.converge()
    assert modes(world, "late") == [0o644] * 3


@pytest.mark.deep
@pytest.mark.root
def test_a_large_renamed_file_holds_up_no_new_owner(world, broken):
    world.hidden.clear()
    key = world.closed[0] / "sub/key"
    write(key.with_name("saved"), SECRET + world.rng.randbytes(2 << 20))
    world.scan(0)
    world.converge()
    key.with_name("saved").rename(key)
    world.scan(0)
    world.converge()
    broken.add(key)
    write(key, b"public")
    write(world.closed[0] / "new", b"new")
    os.chown(world.closed[0], USER, 0)
    world.scan(0)
    world.run(10 * SECOND)
    assert [closed.stat().st_uid for closed in world.closed] == [USER] * 3
    assert modes(world, "sub/key") == modes(world, "new") == [0o644] * 3


@pytest.fixture
def unlistable(monkeypatch):
    """The directories whose listings fail with an I/O error."""
    directories, names_in = set(), listing.names_in

    def failing(fd):
        if any(os.path.samestat(os.fstat(fd), directory.stat()) for directory in directories):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return names_in(fd)

    monkeypatch.setattr(listing, "names_in", failing)
    return directories


@pytest.fixture
def without_attributes(monkeypatch):
    """The directories whose extended attributes can't be read."""
    directories, examine = set(), FileReader.examine

    def failing(self, path, kind, status, *args):
        if any(os.path.samestat(status, directory.stat()) for directory in directories):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return examine(self, path, kind, status, *args)

    patch_reader(monkeypatch, FileReader, "examine", failing)
    return directories


@pytest.mark.system
@pytest.mark.parametrize("directory", [".", "sub"])
def test_a_directory_that_cannot_be_listed_holds_up_no_opening(world, unlistable, directory):
    world.hidden.clear()
    unlistable.add(world.closed[0] / directory)
    world.closed[0].chmod(0o755)
    world.scan(0)
    world.run(10 * SECOND)
    assert modes(world, ".") == [0o755] * 3
    unlistable.clear()
    world.converge()
    assert modes(world, "page") == modes(world, "sub/key") == [0o644] * 3


@pytest.mark.sampled
@pytest.mark.parametrize("named", [False, True], ids=["whole tree", "named path"])
@pytest.mark.parametrize("bits", [0o700, 0o755], ids=["closed", "still public"])
def test_a_new_file_waits_for_the_closing_of_its_directory(world, without_attributes, named, bits):
    sub = world.closed[0] / "sub"
    (sub / "key").unlink()
    world.closed[0].chmod(0o755)
    world.scan(0)
    world.converge()
    without_attributes.add(sub)
    sub.chmod(bits)
    data = SECRET if bits == 0o700 else b"public"
    write(sub / "new", data)
    world.report(world.hosts[0], world.disks[0].scan((TreePath(b"closed/sub/new"),) if named else None))
    world.run(10 * SECOND)
    assert (data in world.contents()) == (bits == 0o755)
    assert TreePath(b"closed/sub") in world.disks[0].store.unreadable
    without_attributes.clear()
    world.converge()
    assert modes(world, "sub") == [bits] * 3 and data in world.contents()
