"""The calls for many small files: what each implementation does, and that both do the same."""

import os
import stat
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from l2sync.native import twin
from l2sync.store.fs.stat import signature

OWNER = (os.geteuid(), os.getegid())
BAD_NAMES = [b"", b".", b"..", b"../out", b"/out", b"a/b", b"a\0b"]


@contextmanager
def opened(path):
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield fd
    finally:
        os.close(fd)


@pytest.fixture
def directory(tmp_path):
    with opened(tmp_path) as fd:
        yield fd


def new_file(name, data=b"text", mode=0o644, owner=OWNER, mtime_ns=5):
    return name, mode, *owner, mtime_ns, data


def state(path):
    status = path.lstat()
    content = path.read_bytes() if status.st_mode & stat.S_IRUSR or not os.geteuid() else None
    return status.st_mode, status.st_uid, status.st_gid, status.st_mtime_ns, status.st_blocks, content


blocks = st.sampled_from([bytes(4096), b"x" * 4096, bytes(4095) + b"x", b"x" + bytes(4095)])
contents = st.builds(
    lambda some, tail: b"".join(some) + tail, st.lists(blocks, max_size=4), st.sampled_from([b"", b"\0", b"x"])
)
owners = st.sampled_from([OWNER, (12345, 23456), (OWNER[0], 23456)])
names = st.sampled_from([b"a", b"b", b"\xff", b"n" * 255, b"n" * 256])
times = st.integers(0, 4_000_000_000 * 10**9)


@settings(max_examples=40, deadline=None)
@given(st.lists(st.builds(new_file, names, contents, st.integers(0, 0o777), owners, times), max_size=5))
def test_both_write_the_files_that_are_asked_for(compiled, files):
    found = []
    for native in (compiled, twin):
        with tempfile.TemporaryDirectory() as place, opened(place) as fd:
            inodes = native.write_files(fd, files)
            written = [file for file, inode in zip(files, inodes, strict=True) if inode is not None]
            assert sorted(os.listdir(os.fsencode(place))) == sorted(name for name, *_ in written)
            assert [os.stat(name, dir_fd=fd).st_ino for name, *_ in written] == [one for one in inodes if one]
            states = [state(Path(place, os.fsdecode(name))) for name, *_ in written]
        for (_, mode, uid, gid, mtime_ns, data), seen in zip(written, states, strict=True):
            assert seen[:4] == (stat.S_IFREG | mode, uid, gid, mtime_ns) and seen[5] in (data, None)
        found.append((written, states))
    assert found[0] == found[1]


def test_blocks_of_zeros_become_holes(native, directory, tmp_path):
    data = bytes(1 << 16) + b"x" + bytes(1 << 16)
    assert all(native.write_files(directory, [new_file(b"f", memoryview(data))]))
    assert (tmp_path / "f").read_bytes() == data
    assert (tmp_path / "f").stat().st_blocks * 512 < 1 << 16


def test_nothing_is_written_over_a_file_or_through_a_link(native, directory, tmp_path):
    (tmp_path / "file").write_text("mine")
    (tmp_path / "link").symlink_to("target")
    inodes = native.write_files(directory, [new_file(b"file"), new_file(b"link"), new_file(b"free")])
    assert inodes == [None, None, (tmp_path / "free").stat().st_ino]
    assert (tmp_path / "file").read_text() == "mine" and not (tmp_path / "target").exists()


@pytest.fixture
def mounted(tmp_path):
    """A file system of 64 KiB."""
    (place := tmp_path / "mounted").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64k", "tmpfs", place], check=True)
    yield place
    subprocess.run(["umount", place], check=True)


@pytest.mark.system
@pytest.mark.root
def test_a_file_that_does_not_fit_is_removed_and_the_next_one_written(native, mounted):
    with opened(mounted) as fd:
        large, small = native.write_files(fd, [new_file(b"large", b"x" * 100_000), new_file(b"small")])
    assert large is None and small and os.listdir(mounted) == ["small"]


@pytest.mark.system
@pytest.mark.root
def test_a_file_system_that_is_mounted_at_a_name_is_not_asked(native, directory, mounted):
    assert native.read_signatures(directory, [b"mounted"]) == [b""]


def test_a_rename_replaces_nothing(native, directory, tmp_path):
    (tmp_path / "d").mkdir()
    for name in ("one", "two", "d/taken"):
        (tmp_path / name).write_text(name)
    with opened(tmp_path / "d") as target:
        moved = native.rename_files(directory, target, [(b"one", b"taken"), (b"none", b"x"), (b"two", b"free")])
    assert moved == [False, False, True]
    assert {path.name: path.read_text() for path in (tmp_path / "d").iterdir()} == {"taken": "d/taken", "free": "two"}


@pytest.mark.parametrize("function", ["read_signatures", "lstat_signatures"])
def test_signatures_are_those_of_the_store(native, directory, tmp_path, function):
    (tmp_path / "file").write_text("text")
    os.utime(tmp_path / "file", ns=(0, -1_500_000_000))
    (tmp_path / "directory").mkdir()
    (tmp_path / "link").symlink_to("file")
    os.mkfifo(tmp_path / "fifo")
    found = os.listdir(os.fsencode(tmp_path))
    wanted = [signature(os.lstat(name, dir_fd=directory)) for name in found]
    assert getattr(native, function)(directory, [*found, b"missing"]) == [*wanted, b""]


@pytest.mark.parametrize("name", BAD_NAMES)
def test_a_name_that_is_no_child_is_refused_before_anything_is_done(native, directory, tmp_path, name):
    (tmp_path / "old").touch()
    for call in (
        lambda: native.write_files(directory, [new_file(b"good"), new_file(name)]),
        lambda: native.rename_files(directory, directory, [(b"old", b"new"), (name, b"x")]),
        lambda: native.rename_files(directory, directory, [(b"old", name)]),
        lambda: native.read_signatures(directory, [name]),
        lambda: native.lstat_signatures(directory, [name]),
    ):
        with pytest.raises(ValueError):
            call()
    assert os.listdir(tmp_path) == ["old"]


@pytest.mark.parametrize(
    "wrong", [{"mode": 0o4755}, {"mode": -1}, {"owner": (2**32 - 1, 0)}, {"owner": (0, -1)}, {"mtime_ns": -1}]
)
def test_attributes_beyond_their_bounds_are_refused(native, directory, tmp_path, wrong):
    content = bytearray(b"text")
    with pytest.raises(ValueError):
        native.write_files(directory, [new_file(b"good", content), new_file(b"bad", content, **wrong)])
    assert not os.listdir(tmp_path)
    content.clear()  # raises BufferError if the buffer is still held


def test_a_closed_directory_fails_each_file(native):
    assert native.write_files(-1, [new_file(b"f")]) == [None]
    assert native.rename_files(-1, -1, [(b"a", b"b")]) == [False]
    assert native.read_signatures(-1, [b"f"]) == [b""]
    assert native.read_signatures(-1, []) == []
