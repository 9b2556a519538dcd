"""A hostile tree: what is beyond the bounds of an entry is left out and named, and all else goes on."""

from __future__ import annotations

import errno
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from l2sync.modtree import MAX_DEPTH, MAX_NAME, MOST_SIZE, TOO_LONG, TreePath, excess, pack_entry, unpack_entry
from l2sync.store import TreeStore
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.scan import changed_paths
from tests.rig.replica import Replica, differences

pytestmark = pytest.mark.root
KIB, MIB, GIB, TIB = 1 << 10, 1 << 20, 1 << 30, 1 << 40
NOT = "it is larger than 16 TiB"


@pytest.fixture
def roomy(tmp_path: Path, replica: Callable[..., Replica]) -> Iterator[tuple[Replica, Replica]]:
    """Two trees in a file system that takes files and attributes of any size."""
    place = tmp_path / "roomy"
    place.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1g,nr_inodes=0", "none", place], check=True)
    try:
        a, b = replica("roomy/a"), replica("roomy/b")
        b.scan()
        yield a, b
        for one in (a, b):
            one.store.close()
    finally:
        subprocess.run(["umount", "-l", place], check=True)


def sparse(path: Path, size: int) -> None:
    with open(path, "wb") as file:
        file.truncate(size)


def arrives(a: Replica, b: Replica) -> None:
    """All that was found can be told, and stands in the other tree as in this one, but for what was left out."""
    made = a.scan()
    for entry in made:
        assert excess(entry) is None and unpack_entry(pack_entry(entry))[0] == entry
    result = b.receive(a, made)
    assert not result.failed and not result.changed


@pytest.mark.parametrize("size", [9 * TIB, MOST_SIZE - 1, MOST_SIZE])
def test_a_hole_of_terabytes_arrives_without_being_read(roomy: tuple[Replica, Replica], size: int) -> None:
    """Given a file that is as long as may be, when it is looked at, then neither side reads or sends it."""
    a, b = roomy
    sparse(a.root / "huge", size)
    (a.root / "other").write_text("other")
    began = time.thread_time()
    arrives(a, b)
    assert time.thread_time() - began < 20, "to read it would take hours"
    assert len(b.missing) == 1 and not a.store.unreadable
    assert os.stat(b.root / "huge").st_size == size and os.stat(b.root / "huge").st_blocks == 0


def test_what_lies_scattered_in_holes_is_read_and_not_the_holes(
    roomy: tuple[Replica, Replica], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Given a few bytes here and there in two tebibytes, then no more is read than the mebibyte around each."""
    a, _ = roomy
    places, real, read = range(5 * MIB, 2 * TIB, 64 * GIB), os.pread, list[int]()
    sparse(a.root / "huge", 2 * TIB)
    with open(a.root / "huge", "r+b") as file:
        for place in places:
            file.seek(place)
            file.write(b"x")

    def counted(fd: int, size: int, offset: int) -> bytes:
        data = real(fd, size, offset)
        read.append(len(data))
        return data

    monkeypatch.setattr(os, "pread", counted)
    a.scan()
    assert len(places) == 32 and sum(read) <= 32 * MIB
    read.clear()
    with open(a.root / "huge", "ab") as file:
        file.write(b"more")
    a.scan(b"huge")
    assert sum(read) <= 2 * 32 * MIB, "from its beginning and from its end"


@pytest.mark.parametrize("size", [MOST_SIZE + 1, 40 * TIB, (1 << 63) - 4096])
def test_a_larger_file_is_left_out_and_named(roomy: tuple[Replica, Replica], size: int) -> None:
    a, b = roomy
    (a.root / "huge").write_text("once small")
    arrives(a, b)
    sparse(a.root / "huge", size)
    (a.root / "other").write_text("other")
    arrives(a, b)
    assert a.store.unreadable == {b"huge": NOT}
    assert (b.root / "other").read_text() == "other" and (b.root / "huge").read_text() == "once small"
    a.reopen()
    arrives(a, b)
    assert a.store.unreadable == {b"huge": NOT}, "again at each start"
    os.truncate(a.root / "huge", 5)
    arrives(a, b)
    assert not a.store.unreadable and differences(a, b) == []


def attributes(path: Path, sizes: list[int], name: str = "user.{:04d}") -> None:
    for number, size in enumerate(sizes):
        os.setxattr(path, name.format(number), bytes(size))


_NAME = len("user.0000")
_FITS = [64 * KIB] * 15 + [64 * KIB - 16 * _NAME]


@pytest.mark.parametrize(
    ("sizes", "reason"),
    [
        (_FITS, None),
        ([*_FITS[:-1], _FITS[-1] + 1], "its extended attributes are larger than 1 MiB"),
        ([64 * KIB] * 2000, "its extended attributes are larger than 1 MiB"),
        ([0] * 6553, None),
        ([0] * 6554, "it has too many extended attributes to be listed"),
    ],
    ids=["largest", "a byte more", "thousands", "most names", "a name more"],
)
@pytest.mark.parametrize("kind", ["file", "directory"])
def test_extended_attributes_beyond_a_mebibyte_are_named(
    roomy: tuple[Replica, Replica], sizes: list[int], reason: str | None, kind: str
) -> None:
    a, b = roomy
    (a.root / "dir").mkdir()
    (a.root / "dir/file").write_text("file")
    (a.root / "other").write_text("other")
    try:
        attributes(a.root / ("dir" if kind == "directory" else "dir/file"), sizes)
    except OSError as error:
        assert error.errno in (errno.ENOSPC, errno.ENOTSUP)
        pytest.skip("this kernel's tmpfs does not take them")
    arrives(a, b)
    place = TreePath(b"dir" if kind == "directory" else b"dir/file")
    assert a.store.unreadable == ({} if reason is None else {place: reason})
    assert (b.root / "other").read_text() == "other"
    assert (b.root / "dir/file").exists() == (reason is None)


@pytest.mark.parametrize("more", [0, 1])
def test_the_longest_path_arrives_and_a_longer_one_is_named(roomy: tuple[Replica, Replica], more: int) -> None:
    a, b = roomy
    names, fd = [b"d" * MAX_NAME] * (MAX_DEPTH - 1 + more), os.open(a.root, DIRECTORY)
    for name in names:
        os.mkdir(name, dir_fd=fd)
        below = os.open(name, DIRECTORY, dir_fd=fd)
        os.close(fd)
        fd = below
    os.close(os.open(b"f" * MAX_NAME, os.O_CREAT | os.O_WRONLY, dir_fd=fd))
    os.close(fd)
    (a.root / "other").write_text("other")
    arrives(a, b)
    file = TreePath(b"/".join([*names, b"f" * MAX_NAME]))
    assert a.store.unreadable == ({file: TOO_LONG} if more else {})
    assert (b.root / "other").read_text() == "other" and (file in b.entries) == (not more)
    subprocess.run(["rm", "-rf", a.root / ("d" * MAX_NAME), b.root / ("d" * MAX_NAME)], check=True)


def test_thousands_of_names_of_one_file_and_extreme_times_are_kept(roomy: tuple[Replica, Replica]) -> None:
    a, b = roomy
    (a.root / "0").write_text("linked")
    for number in range(1, 3000):
        os.link(a.root / "0", a.root / str(number))
    for number, second in enumerate([-(1 << 63), (1 << 63) - 1, -(1 << 31) - 1, 1 << 32]):
        (a.root / f"time{number}").write_text("x")
        subprocess.run(["touch", "-d", f"@{second}", a.root / f"time{number}"], check=True)
    arrives(a, b)
    assert not a.store.unreadable and os.stat(b.root / "0").st_nlink == 3000
    times = [[os.stat(one.root / f"time{number}").st_mtime_ns for number in range(4)] for one in (a, b)]
    assert times[0] == times[1]


def test_the_store_lives_where_all_of_it_is_at_once(roomy: tuple[Replica, Replica]) -> None:
    """Given a user who does all of that, when the agent starts again, then what others have written arrives."""
    a, b = roomy
    for number in range(20):
        sparse(a.root / f"huge{number}", MOST_SIZE + number)
        (a.root / f"other{number}").write_text("other")
    attributes(a.root / "other7", [64 * KIB] * 17)
    for _ in range(2):
        arrives(a, b)
        assert len(a.store.unreadable) == 20
        assert sum((b.root / f"other{number}").exists() for number in range(20)) == 19
        a.reopen()
    assert isinstance(a.store, TreeStore)


def test_a_look_finds_no_more_than_it_can_hold(roomy: tuple[Replica, Replica], monkeypatch: pytest.MonkeyPatch) -> None:
    """Given many files whose entries are as large as they get, when they are looked at, then some at a time."""
    monkeypatch.setattr(changed_paths, "MOST_LISTS", 5 << 20)
    a, _ = roomy
    for number in range(6):
        sparse(a.root / f"huge{number}", MOST_SIZE)
        (a.root / f"other{number}").write_text("other")
    found = [len(a.scan())]
    while a.store.unsettled:
        found.append(len(a.scan(*a.store.unsettled)))
    assert found == [1 + 6 + 2, 2, 2] and sum(path.startswith(b"huge") for path in a.entries) == 6


def test_small_files_count_toward_the_chunk_lists_of_a_scan(roomy, monkeypatch):
    monkeypatch.setattr(changed_paths, "MOST_LISTS", 100)
    a, _ = roomy
    for number in range(6):
        (a.root / f"small{number}").write_text("small")
    (a.root / "z").mkdir()
    sparse(a.root / "z" / "huge", 32 << 20)
    a.scan()
    assert a.store.unsettled == {b"z/huge"}
