"""Files that change while they are read or sent: the hashed bytes are kept, and large files are hashed aside."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from queue import SimpleQueue

import pytest

from l2sync.modtree import Entry, TreePath
from l2sync.store.scan import busy_files, file_hasher, rewrite_limit
from l2sync.store.scan.scan_request import ScanRequest
from l2sync.store.tree_store import run_scan
from tests.rig.replica import Replica, chunk_table

from .test_growing import meanwhile

IMAGE = TreePath(b"image")
CHUNK = 128 << 10
SIZE = 6 * CHUNK


@pytest.fixture
def a(replica: Callable[..., Replica]) -> Replica:
    made = replica("a")
    (made.root / "image").write_bytes(os.urandom(SIZE))
    return made


def overwrite(file: Path, *chunks: int) -> None:
    with file.open("r+b") as opened:
        for chunk in chunks:
            os.pwrite(opened.fileno(), os.urandom(16), chunk * CHUNK)


def content(a: Replica, entry: Entry) -> bytes | None:
    """What is sent for an entry; None if a chunk is gone."""
    table, places = chunk_table([entry])
    read = a.store.read_chunks([(n, *places[n], chunk.length, chunk.hash) for n, chunk in enumerate(table)])
    return None if any(data is None for _, data in read) else b"".join(data or b"" for _, data in read)


def miss(a: Replica) -> None:
    """The file changes between its scan and its sending."""
    overwrite(a.root / "image", 0)
    entry = a.scan()[-1]
    overwrite(a.root / "image", 0)
    assert content(a, entry) is None


def scan_while_sending(a: Replica, sent: list[Entry]) -> list[Entry]:
    return a.take(run_scan(a.store, ScanRequest({IMAGE}, in_parts=False, being_sent=[sent])).observations)


def test_nothing_is_kept_of_a_file_that_is_changed_and_sent_in_turn(a: Replica) -> None:
    for _ in range(3):
        overwrite(a.root / "image", 0)
        assert content(a, a.scan()[-1])
    assert a.store.hashing.busy.kept_bytes == 0


def test_after_a_miss_the_hashed_bytes_are_sent_whatever_becomes_of_the_file(a: Replica) -> None:
    miss(a)
    names = set((a.root / ".l2sync").rglob("*"))
    (entry,) = a.scan(IMAGE)
    hashed = (a.root / "image").read_bytes()
    assert set((a.root / ".l2sync").rglob("*")) == names, "no user can open them, and no crash leaves them"
    overwrite(a.root / "image", *range(6))
    assert content(a, entry) == hashed
    (a.root / "image").unlink()
    assert content(a, entry) == hashed


def test_a_version_is_kept_while_it_is_sent_and_the_space_is_bounded(a: Replica) -> None:
    miss(a)
    (sent,) = a.scan(IMAGE)
    hashed = (a.root / "image").read_bytes()
    for _ in range(12):
        overwrite(a.root / "image", 1, 2)
        scan_while_sending(a, [sent])
    assert content(a, sent) == hashed
    assert a.store.hashing.busy.kept_bytes == SIZE + 3 * 2 * CHUNK


def test_an_idle_file_is_no_longer_busy(a: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    miss(a)
    a.scan(IMAGE)
    a.store.health()
    assert a.store.hashing.busy.kept_bytes == SIZE
    monkeypatch.setattr(busy_files, "IDLE_NS", 0)
    a.store.health()
    assert a.store.hashing.busy.kept_bytes == 0


def test_at_most_a_quarter_of_the_free_space_is_taken(a: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    miss(a)
    overwrite(a.root / "image", *range(6))
    real = os.fstatvfs
    monkeypatch.setattr(os, "fstatvfs", lambda fd: os.statvfs_result((CHUNK, CHUNK, *real(fd)[2:4], 8, *real(fd)[5:])))
    a.scan(IMAGE)
    assert a.store.hashing.busy.kept_bytes == 2 * CHUNK


def test_of_a_large_file_only_the_changed_chunks_are_kept_until_a_peer_needs_more(
    a: Replica, replica: Callable[..., Replica], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(busy_files, "SMALL", CHUNK)
    monkeypatch.setattr(rewrite_limit, "PATIENCE", 0)
    image, b = a.root / "image", replica("b")
    b.mirror(a)
    overwrite(image, 0)
    with meanwhile(monkeypatch, lambda: overwrite(image, 0)):
        assert a.scan(IMAGE) == []
        (entry,) = a.scan(IMAGE)
    assert 0 < a.store.hashing.busy.kept_bytes < SIZE
    assert b.receive(a, [entry]).applied
    overwrite(image, 3)
    assert content(a, entry) is None
    (entry,) = a.scan(IMAGE)
    overwrite(image, *range(6))
    assert content(a, entry)


def test_a_small_file_is_read_again_at_once_if_a_write_has_spoilt_the_pass(
    a: Replica, monkeypatch: pytest.MonkeyPatch
) -> None:
    a.scan()
    overwrite(a.root / "image", 0)
    writes = iter([(0,)])
    with meanwhile(monkeypatch, lambda: overwrite(a.root / "image", *next(writes, ()))):
        (entry,) = a.scan(IMAGE)
    assert content(a, entry) == (a.root / "image").read_bytes()


def test_a_large_file_that_was_overwritten_once_is_not_busy(a: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(busy_files, "SMALL", CHUNK)
    miss(a)
    a.scan(IMAGE)
    assert a.store.hashing.busy.kept_bytes == 0


def test_a_large_file_waits_longer_while_a_peer_has_not_committed_it(
    a: Replica, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rewrite_limit, "LARGE", 1)
    monkeypatch.setattr(rewrite_limit, "REST", 3600 * 10**9)
    monkeypatch.setattr(rewrite_limit, "MIN_PAUSE", 0)
    monkeypatch.setattr(rewrite_limit, "HASHED", 1 << 60)
    (a.root / "image").write_bytes(os.urandom(rewrite_limit.BULK))
    sent = a.scan()
    overwrite(a.root / "image", 0)
    assert scan_while_sending(a, sent) == []
    assert len(scan_while_sending(a, [])) == 1


@pytest.fixture
def hashed(a: Replica, monkeypatch: pytest.MonkeyPatch) -> SimpleQueue[TreePath]:
    """The image is large enough for the background. Gets its path when a reading has ended."""
    a.scan()
    a.store.reconfigure(replace(a.store.options, settle_ns=0))
    monkeypatch.setattr(file_hasher, "BACKGROUND", CHUNK)
    done = SimpleQueue[TreePath]()
    a.store.hashing.background.subscribe(done.put)
    return done


def scanned(a: Replica, *paths: bytes, at_once: bool = False) -> set[bytes]:
    return {one.path for one in a.take(a.store.look_at(map(TreePath, paths), at_once)[0])} - {b""}


def test_a_small_change_is_scanned_while_a_large_file_is_hashed(
    a: Replica, hashed: SimpleQueue[TreePath], monkeypatch: pytest.MonkeyPatch
) -> None:
    overwrite(a.root / "image", 0)
    (a.root / "small").write_bytes(b"hello")
    go_on, main = threading.Event(), threading.current_thread()
    with meanwhile(monkeypatch, lambda: threading.current_thread() is main or go_on.wait(60)):
        assert scanned(a, IMAGE, b"small") == {b"small"}
        assert a.store.unsettled == {IMAGE}
        go_on.set()
        assert hashed.get(timeout=60) == IMAGE
    assert scanned(a, IMAGE) == {IMAGE}
    assert content(a, a.entries[IMAGE]) == (a.root / "image").read_bytes()
    assert a.store.unsettled == set()


@pytest.mark.parametrize("grows", [False, True])
def test_a_write_after_the_hash_is_not_missed(
    a: Replica, hashed: SimpleQueue[TreePath], monkeypatch: pytest.MonkeyPatch, grows: bool
) -> None:
    overwrite(a.root / "image", 0)
    go_on = threading.Event()
    with meanwhile(monkeypatch, lambda: go_on.wait(60)):
        scanned(a, IMAGE)
        go_on.set()
        hashed.get(timeout=60)
    overwrite(a.root / "image", 6 if grows else 1)
    scanned(a, IMAGE)
    scanned(a, *a.store.unsettled, at_once=True)
    assert content(a, a.entries[IMAGE]) == (a.root / "image").read_bytes()


@pytest.mark.parametrize("removed", [False, True])
def test_a_hash_is_kept_for_as_long_as_its_path_is_deferred(
    a: Replica, hashed: SimpleQueue[TreePath], removed: bool
) -> None:
    overwrite(a.root / "image", 0)
    scanned(a, IMAGE)
    hashed.get(timeout=60)
    if removed:
        (a.root / "image").unlink()
        scanned(a, IMAGE)
    scanned(a, b"other")
    assert (IMAGE in a.store.hashing.background) != removed


def test_a_renamed_file_is_reported_together_with_its_old_path(a: Replica, hashed: SimpleQueue[TreePath]) -> None:
    (a.root / "image").rename(a.root / "moved")
    assert scanned(a, IMAGE, b"moved") == {IMAGE, b"moved"}
    assert hashed.empty()
