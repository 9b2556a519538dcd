"""The calls for many small files: what each implementation does, and that both do the same."""

import os
import stat
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest
from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st

from l2sync.modtree import Kind, Observation
from l2sync.modtree.codec import pack_scanned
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
        lambda: native.add_watches(-1, directory, [name]),
        lambda: native.are_missing(directory, [name]),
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


def test_only_a_name_that_does_not_exist_is_missing(native, directory, tmp_path):
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("nowhere")
    assert native.are_missing(directory, [b"file", b"link", b"none", b"n" * 256]) == [False, False, True, False]
    assert native.are_missing(-1, [b"none"]) == [False]


def test_a_closed_directory_fails_each_file(native):
    assert native.write_files(-1, [new_file(b"f")]) == [None]
    assert native.rename_files(-1, -1, [(b"a", b"b")]) == [False]
    assert native.read_signatures(-1, [b"f"]) == [b""]
    assert native.read_signatures(-1, []) == []


NEVER = (1 << 63) - 1


def scan(native, directory, *names, prefix=b"", young=NEVER, recent=NEVER, leases=True, label=b""):
    return native.scan_files(directory, names, prefix, young, recent, leases, label)


def chunk(data):
    return blake3(data).digest() + len(data).to_bytes(4)


def test_a_directory_is_read_to_its_end(native, tmp_path, directory):
    expected = {(b"%0200d" % number, number % 3 == 0) for number in range(400)}
    for name, is_directory in expected:
        (Path.mkdir if is_directory else Path.touch)(tmp_path / name.decode())
    (tmp_path / "link").symlink_to(".")
    found = [one for some in iter(lambda: native.read_directory(directory), []) for one in some]
    assert sorted(found) == sorted({*expected, (b"link", False)})
    with pytest.raises(OSError, match="descriptor"):
        native.read_directory(-1)


@pytest.mark.parametrize("size", [0, 1, 5000, 128 << 10])
def test_a_small_file_is_scanned(native, tmp_path, directory, size):
    (path := tmp_path / "f").write_bytes(data := os.urandom(size))
    path.chmod(0o2640)
    now, chunks = path.lstat(), chunk(data) if size else b""
    packed = pack_scanned(Observation(b"d/f", Kind.FILE, 0o2640, *OWNER, now.st_mtime_ns, size, chunks=chunks))
    assert scan(native, directory, b"f", prefix=b"d/") == [(signature(now), packed, chunks, data)]


@pytest.mark.parametrize("length", [4094, 4095, 5000])
def test_a_path_that_is_too_long_is_handed_back(native, tmp_path, directory, length):
    (tmp_path / "f").write_text("x")
    [found] = scan(native, directory, b"f", prefix=((b"d" * 200 + b"/") * 25)[-length:])
    assert (found is None) == (length > 4094)


def test_anything_else_is_handed_back(native, tmp_path, directory):
    for name in ("linked", "old", "labelled", "target"):
        (tmp_path / name).write_text("x")
    (tmp_path / "large").write_bytes(bytes((128 << 10) + 1))
    (tmp_path / "second").hardlink_to(tmp_path / "linked")
    (tmp_path / "link").symlink_to("target")
    (tmp_path / "directory").mkdir()
    os.mkfifo(tmp_path / "fifo")
    os.utime(tmp_path / "old", ns=(0, -1))
    os.setxattr(tmp_path / "labelled", b"user.label", b"")
    names = b"linked old labelled large link directory fifo missing".split()
    assert scan(native, directory, *names) == [None] * len(names)
    assert scan(native, directory, b"labelled", label=b"user.label") != [None]
    os.setxattr(tmp_path / "labelled", b"user.other", b"")
    assert scan(native, directory, b"labelled", label=b"user.label") == [None]


def test_a_recent_file_is_read_only_without_a_writer(native, tmp_path, directory):
    with open(tmp_path / "f", "wb"):
        mtime = (tmp_path / "f").stat().st_mtime_ns
        assert scan(native, directory, b"f", recent=mtime) == [None]
        assert scan(native, directory, b"f", recent=mtime + 1) != [None]
    assert scan(native, directory, b"f", recent=mtime) != [None]
    assert scan(native, directory, b"f", recent=mtime, leases=False) == [None]


def test_a_young_file_is_handed_back(native, tmp_path, directory):
    (tmp_path / "f").touch()
    ctime = (tmp_path / "f").stat().st_ctime_ns
    assert scan(native, directory, b"f", young=ctime) == [None] != scan(native, directory, b"f", young=ctime + 1)


def test_content_is_returned_only_with_the_right_hash(native, tmp_path, directory):
    (tmp_path / "f").write_text("text")
    (tmp_path / "link").symlink_to("f")
    os.mkfifo(tmp_path / "fifo")
    wanted = [(b"f", chunk(data)) for data in (b"text", b"te", b"next", b"texts")]
    wanted += [(name, chunk(b"text")) for name in (b"link", b"fifo", b"missing")]
    assert native.read_files(directory, wanted) == [b"text", b"te", None, None, None, None, None]


@pytest.mark.parametrize("name", BAD_NAMES)
def test_nothing_is_read_outside_of_the_directory(native, directory, name):
    with pytest.raises(ValueError, match=r"child|null"):
        scan(native, directory, name)
    with pytest.raises(ValueError, match=r"child|null"):
        native.read_files(directory, [(name, chunk(b"x"))])


@pytest.mark.parametrize("record", [b"", bytes(35), bytes(32) + ((128 << 10) + 1).to_bytes(4)])
def test_only_small_chunks_are_read(native, directory, record):
    with pytest.raises(ValueError, match="small chunk"):
        native.read_files(directory, [(b"f", record)])
