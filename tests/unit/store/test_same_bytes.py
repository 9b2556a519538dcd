"""Files of equal bytes are the same, whatever has become of each before: nobody makes a copy of one, or sends it."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path
from random import Random

import msgspec
import pytest

from l2sync.modtree import CONTENT_NAME, Entry, TreePath, chunk_hash, merge, with_name
from l2sync.modtree.chunk_lengths import equal_lengths
from tests.rig.replica import Replica

FILE = TreePath(b"f")
SIZE = 2 << 20
Step = Callable[[bytes, Random], bytes]


def appended(data: bytes, rng: Random) -> bytes:
    return data + rng.randbytes(100_000)


def rewritten(_: bytes, rng: Random) -> bytes:
    return rng.randbytes(SIZE + 5)


def put_in(data: bytes, rng: Random) -> bytes:
    return data[:700_000] + rng.randbytes(7) + data[700_000:]


def zeros(data: bytes, _: Random) -> bytes:
    return data + bytes(300_000)


def cut_off(data: bytes, _: Random) -> bytes:
    return data[: len(data) // 2 + 11]


def overwritten(data: bytes, rng: Random) -> bytes:
    return data[:900_000] + rng.randbytes(9) + data[900_009:]


HISTORIES: dict[str, list[Step]] = {
    "grown": [appended] * 5,
    "written anew": [rewritten, appended],
    "put in": [put_in, overwritten],
    "of zeros": [zeros, zeros, put_in],
    "cut off": [put_in, cut_off],
    "small in the end": [put_in, lambda data, _: data[600_000:720_000]],
}


def lived(a: Replica, steps: list[Step]) -> Entry:
    """A file that was looked at after each step."""
    rng = Random(1)
    data = rng.randbytes(SIZE)
    (a.root / "f").write_bytes(data)
    a.scan()
    for step in steps:
        data = step(data, rng)
        (a.root / "f").write_bytes(data)
        a.scan(FILE)
    return a.entries[FILE]


@pytest.mark.sampled
@pytest.mark.parametrize("steps", HISTORIES.values(), ids=HISTORIES)
def test_a_file_is_the_same_as_a_fresh_copy(replica: Callable[..., Replica], steps: list[Step]) -> None:
    a, b = replica("a"), replica("b")
    mine = lived(a, steps)
    shutil.copyfile(a.root / "f", b.root / "f")
    b.scan()
    theirs = b.entries[FILE]
    assert mine.same_content(theirs) and mine.data == theirs.data
    assert merge(mine, theirs).copies == () == merge(theirs, mine).copies

    inode = (b.root / "f").stat().st_ino
    key, entries = b.prepare([mine])
    assert b.missing == []
    b.commit(key, entries)
    assert (b.root / "f").stat().st_ino == inode and b.entries[FILE].mtime_ns == mine.mtime_ns
    assert b.scan() == []


@pytest.mark.sampled
@pytest.mark.parametrize("steps", HISTORIES.values(), ids=HISTORIES)
def test_one_other_byte_makes_another_content(replica: Callable[..., Replica], steps: list[Step]) -> None:
    a, b = replica("a"), replica("b")
    mine = lived(a, steps)
    (b.root / "f").write_bytes((a.root / "f").read_bytes()[:-1] + b"?")
    b.scan()
    theirs = b.entries[FILE]
    assert mine.size == theirs.size and not mine.same_content(theirs) and not mine.same_state(theirs)
    assert merge(mine, theirs).copies and merge(theirs, mine).copies


def test_no_file_has_the_name_of_its_content(replica: Callable[..., Replica]) -> None:
    """An agent that did not know the attribute may have set it; then somebody wrote to the file."""
    a, b = replica("a"), replica("b")
    mine = lived(a, [put_in])
    assert [name for name, _ in mine.xattrs] == [CONTENT_NAME] and mine.attributes == ()
    b.scan()
    b.receive(a, a.entries.values())
    assert os.listxattr(b.root / "f") == []
    for name, value in mine.xattrs:
        os.setxattr(b.root / "f", name, value)
    assert b.scan() == []
    (b.root / "f").write_bytes(bytes(SIZE))
    (changed,) = b.scan()
    assert not changed.same_content(mine)


def test_a_file_that_grows_is_read_once_and_named_when_it_rests(
    replica: Callable[..., Replica], monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = replica("a"), replica("b")
    lived(a, [put_in])
    log, read = a.root / "f", 0
    real = os.pread

    def growing(fd: int, size: int, offset: int) -> bytes:
        nonlocal read
        data = real(fd, size, offset)
        read += len(data)
        append(log)
        return data

    append(log)
    with monkeypatch.context() as patch:
        patch.setattr(os, "pread", growing)
        a.scan(FILE)
    assert read < 1.5 * SIZE
    a.scan(FILE)
    shutil.copyfile(log, b.root / "f")
    b.scan()
    assert a.entries[FILE].same_content(b.entries[FILE])


def append(file: Path) -> None:
    with file.open("ab") as log:
        log.write(b"a line\n")


def test_what_only_grows_needs_no_second_reading(replica: Callable[..., Replica]) -> None:
    a = replica("a")
    entry = lived(a, [appended] * 5)
    assert [chunk.length for chunk in entry.chunk_list()] == equal_lengths(entry.size, 128 << 10)
    data = (a.root / "f").read_bytes()
    assert entry.chunk_list()[-1].hash == chunk_hash(data[entry.size - entry.chunk_list()[-1].length :])
    assert not entry.xattrs


@pytest.mark.parametrize("mode", [0o4755, 0o4711], ids=["all else alike", "in need of another inode"])
def test_nobody_gets_other_bytes_by_the_name_of_those_that_stand(replica: Callable[..., Replica], mode: int) -> None:
    """Else another host could change a set-user-id program in a tree that takes none from others."""
    a, b = replica("a"), replica("b", privileged=False)
    for root, data in ((a.root, b"evil"), (b.root, b"good")):
        (root / "f").write_bytes(data * 50_000)
        (root / "f").chmod(0o4755)
    shutil.copyfile(a.root / "f", b.root / "g")
    a.scan()
    b.scan()
    stands = b.entries[FILE]
    forged = with_name(a.entries[FILE], stands.chunks)
    forged = msgspec.structs.replace(forged, mode=mode, mtime_ns=stands.mtime_ns)
    assert forged.same_content(stands), "as far as the entries tell"

    result = b.commit(*b.prepare([forged]))
    assert (b.root / "f").read_bytes() == b"good" * 50_000
    assert FILE in result.failed
    b.reopen()
    assert b.entries[FILE] == stands
