"""A large scan reads new small files the short way, and finds what the general way finds."""

from __future__ import annotations

import os
from collections.abc import Callable

import pytest

from l2sync.modtree import SHORTEST_CHUNK, Entry, Kind, chunk_hash
from l2sync.store.scan import small_files
from tests.rig.replica import Replica


@pytest.fixture
def a(replica: Callable[..., Replica], monkeypatch: pytest.MonkeyPatch) -> Replica:
    monkeypatch.setattr(small_files, "MIN_FILES", 0)
    return replica("a", close_wait_ns=3600 * 10**9)


def files(entries: list[Entry]) -> dict[bytes, Entry]:
    return {entry.path: entry for entry in entries if entry.kind is Kind.FILE}


def test_both_ways_find_the_same(a: Replica, replica: Callable[..., Replica], monkeypatch: pytest.MonkeyPatch) -> None:
    b = replica("b")
    for root in (a.root, b.root):
        for size in (0, 1, 5000, SHORTEST_CHUNK, SHORTEST_CHUNK + 1):
            (file := root / str(size)).write_bytes(b"x" * size)
            file.chmod(0o640)
            os.utime(file, ns=(0, size))
        os.link(root / "1", root / "linked")
    short = {path: entry.look() for path, entry in files(a.scan()).items()}
    monkeypatch.setattr(small_files, "MIN_FILES", 100)
    assert short == {path: entry.look() for path, entry in files(b.scan()).items()}
    assert len(short) == 6
    assert not files(a.scan())


def test_a_file_waits_for_its_close(a: Replica) -> None:
    with open(a.root / "f", "wb", buffering=0) as file:
        file.write(b"half")
        assert not files(a.scan())
    assert list(files(a.scan())) == [b"f"]


def test_a_file_that_changes_meanwhile_is_read_again(a: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    (a.root / "f").write_bytes(b"old")

    def rewrite(fd: int) -> bool:
        (a.root / "f").write_bytes(b"longer")
        return False

    monkeypatch.setattr(small_files, "is_open_for_writing", rewrite)
    entry = files(a.scan())[b"f"]
    assert (entry.size, entry.only_hash) == (6, chunk_hash(b"longer"))
