"""A scan reads small files a directory at a time, and finds what it finds of each alone."""

from __future__ import annotations

import os
from collections.abc import Callable

import pytest

from l2sync.modtree import SHORTEST_CHUNK, Entry, Kind, chunk_hash
from l2sync.native import files_twin
from l2sync.store.scan import scanned_content, small_file_reader
from tests.rig.replica import Replica


@pytest.fixture
def a(replica: Callable[..., Replica]) -> Replica:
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
    monkeypatch.setattr(small_file_reader.SmallFileReader, "read", lambda *_: [])
    assert short == {path: entry.look() for path, entry in files(b.scan()).items()}
    assert len(short) == 6
    assert not files(a.scan())


CHANGES = {
    "edited": lambda file: file.write_bytes(b"other"),
    "emptied": lambda file: file.write_bytes(b""),
    "grown": lambda file: file.write_bytes(b"x" * (SHORTEST_CHUNK + 1)),
    "rewritten": lambda file: file.write_bytes(b"text"),
    "closed": lambda file: file.chmod(0o600),
    "linked": lambda file: os.link(file, file.with_name("other name")),
    "untouched": lambda file: None,
}


@pytest.mark.parametrize("named", [True, False], ids=["by name", "whole tree"])
def test_both_ways_find_the_same_changes(a, replica, monkeypatch, named):
    def changes(one):
        for name in CHANGES:
            (one.root / name).write_bytes(b"text")
            os.utime(one.root / name, ns=(0, 5))
        one.scan()
        for name, change in CHANGES.items():
            change(one.root / name)
            os.utime(one.root / name, ns=(0, 5))
        paths = [os.fsencode(name) for name in os.listdir(one.root) if name != ".l2sync"] if named else ()
        found = {
            path: (entry.mode, entry.chunks, bool(entry.link_group)) for path, entry in files(one.scan(*paths)).items()
        }
        assert not files(one.scan())
        return found

    short = changes(a)
    monkeypatch.setattr(small_file_reader.SmallFileReader, "read", lambda *_: [])
    assert short == changes(replica("b"))
    assert short.keys() == {b"edited", b"emptied", b"grown", b"closed", b"linked", b"other name"}


def test_a_changed_file_is_sent_without_another_read(a):
    (a.root / "d").mkdir()
    for content in (b"old", b"new content"):
        (a.root / "d/f").write_bytes(content)
        a.scan(b"d")
    (a.root / "d/f").unlink()
    assert a.store.read_chunks([(0, b"d/f", 0, len(content), chunk_hash(content))]) == [(0, content)]


def test_a_file_waits_for_its_close(a: Replica) -> None:
    with open(a.root / "f", "wb", buffering=0) as file:
        file.write(b"half")
        assert not files(a.scan())
    assert list(files(a.scan())) == [b"f"]


def test_a_file_that_changes_meanwhile_is_read_again(a: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    (a.root / "f").write_bytes(b"old")

    def rewrite(file: int | bytes) -> list[str]:
        if os.path.samestat(os.stat(file), (a.root / "f").stat()) and (a.root / "f").read_bytes() == b"old":
            (a.root / "f").write_bytes(b"longer")
        return []

    monkeypatch.setattr(small_file_reader, "scan_files", files_twin.scan_files)
    monkeypatch.setattr(os, "listxattr", rewrite)
    entry = files(a.scan())[b"f"]
    assert (entry.size, entry.only_hash) == (6, chunk_hash(b"longer"))


def scan_and_remove(a: Replica, count: int) -> list[tuple[int, bytes, int, int, bytes]]:
    """Make files of 1,000 bytes, scan and remove them. Returns the request for their content."""
    a.scan()
    for number in range(count):
        (a.root / f"d{number}").mkdir()
        (a.root / f"d{number}/f").write_bytes(b"%1000d" % number)
        a.scan(b"d%d" % number)
        (a.root / f"d{number}/f").unlink()
    return [(number, b"d%d/f" % number, 0, 1000, chunk_hash(b"%1000d" % number)) for number in range(count)]


def test_scanned_content_is_sent_once_without_another_read(a: Replica) -> None:
    wanted = scan_and_remove(a, 1)
    assert a.store.read_chunks(wanted) == [(0, b"%1000d" % 0)]
    assert a.store.read_chunks(wanted) == [(0, None)]


def test_only_the_newest_content_is_kept(a: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scanned_content, "MAX_BYTES", 3000)
    assert [data is not None for _, data in a.store.read_chunks(scan_and_remove(a, 4))] == [False, False, True, True]


def test_content_that_nobody_asks_for_is_freed(a: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    wanted = scan_and_remove(a, 2)
    a.store.health()
    assert a.store.read_chunks(wanted[:1]) == [(0, b"%1000d" % 0)]
    monkeypatch.setattr(scanned_content, "LIFETIME", 0)
    a.store.health()
    assert a.store.read_chunks(wanted[1:]) == [(1, None)]
