"""A path of more names than any may have is that path's trouble alone, and costs no more than others do."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from l2sync.modtree import MAX_DEPTH, MAX_NAME, TOO_LONG, TreePath
from l2sync.store.commit import applier
from l2sync.store.scan import listing
from l2sync.store.watch.inotify import InotifyWatcher
from tests.rig.replica import Replica

DAY = 24 * 3600 * 10**9


def descend(root: Path, levels: int, name: str = "d") -> int:
    """Make directories in each other; the innermost, open."""
    fd = os.open(root, os.O_RDONLY)
    for _ in range(levels):
        if name not in os.listdir(fd):
            os.mkdir(name, dir_fd=fd)
        above, fd = fd, os.open(name, os.O_RDONLY, dir_fd=fd)
        os.close(above)
    return fd


def write(directory: int, name: str, text: str) -> None:
    fd = os.open(name, os.O_CREAT | os.O_TRUNC | os.O_WRONLY, dir_fd=directory)
    os.write(fd, text.encode())
    os.close(fd)


@pytest.fixture
def two(replica: Callable[..., Replica]) -> Iterator[tuple[Replica, Replica]]:
    a, b = (replica(name, keep_versions_ns=DAY, keep_versions_bytes=1 << 30) for name in "ab")
    b.scan()
    yield a, b
    for one in (a, b):
        subprocess.run(["rm", "-rf", one.root / "d"], check=True)  # shutil.rmtree calls itself for each directory


def test_what_is_as_deep_as_may_be_is_made_changed_and_kept(two: tuple[Replica, Replica]) -> None:
    a, b = two
    fd = descend(a.root, MAX_DEPTH - 1)
    path = TreePath(b"d/" * (MAX_DEPTH - 1) + b"f")
    for text in ("first", "second"):
        write(fd, "f", text)
        result = b.mirror(a)
        assert (result.failed, result.changed) == ({}, [])
    os.chmod("f", 0o640, dir_fd=fd)
    assert [entry.path for entry in b.mirror(a).applied] == [path]
    os.unlink("f", dir_fd=fd)
    os.close(fd)
    assert not b.mirror(a).failed

    assert b.store.history.restore(path, None) == ([path], {})
    there = descend(b.root, MAX_DEPTH - 1)
    assert os.stat("f", dir_fd=there).st_size == len("second")
    os.close(there)


@pytest.mark.system
def test_what_is_deeper_is_named_and_the_others_go_on(two: tuple[Replica, Replica]) -> None:
    a, b = two
    fd = descend(a.root, 3000)
    write(fd, "f", "deep")
    os.close(fd)
    (a.root / "other").write_text("other")

    result = b.mirror(a)

    assert (result.failed, result.changed) == ({}, [])
    assert a.store.unreadable == {b"/".join([b"d"] * (MAX_DEPTH + 1)): TOO_LONG}
    assert (b.root / "other").read_text() == "other"
    assert len(b.entries) == MAX_DEPTH + 2
    assert not a.scan()


def test_what_comes_to_be_too_deep_is_heard_of(two: tuple[Replica, Replica]) -> None:
    a, _ = two
    fd = descend(a.root, MAX_DEPTH)
    a.scan()
    watcher = InotifyWatcher(a.root, a.store.ignored)
    try:
        watcher.watch()
        write(fd, "f", "too deep")
        touched = watcher.read().paths
        a.scan(*touched)
    finally:
        watcher.close()
        os.close(fd)
    assert a.store.unreadable == {b"d/" * MAX_DEPTH + b"f": TOO_LONG}


def test_a_longer_name_than_others_have_is_named(two: tuple[Replica, Replica], monkeypatch: pytest.MonkeyPatch) -> None:
    """File systems that count UTF-16 units have such names."""
    a, b = two
    (a.root / "long").write_text("long")
    (a.root / "short").write_text("short")
    long = "ä" * 200
    real = listing.read_directory
    renamed = {(b"long", False): (long.encode(), False)}
    monkeypatch.setattr(listing, "read_directory", lambda fd: [renamed.get(one, one) for one in real(fd)])
    made = a.scan()
    monkeypatch.undo()
    assert len(long.encode()) > MAX_NAME
    assert a.store.unreadable == {long.encode(): TOO_LONG}
    assert not b.receive(a, made).failed and (b.root / "short").exists()


@pytest.mark.sampled
@pytest.mark.parametrize("fault", [RecursionError("too deep"), KeyError("x"), AssertionError(), MemoryError()])
def test_whatever_one_path_brings_about_the_others_go_on(
    pair: tuple[Replica, Replica], monkeypatch: pytest.MonkeyPatch, fault: Exception
) -> None:
    a, b = pair
    for text in ("first", ""):
        b.mirror(a)
        for name in ("alice", "bob"):
            (a.root / name).write_text(text or name)
    (a.root / "alice").chmod(0o640)  # with other rights, it gets a job
    place = applier.Applier.supply

    def supply(self: applier.Applier, job: applier.Job) -> None:
        if job.path == b"alice":
            raise fault
        place(self, job)

    monkeypatch.setattr(applier.Applier, "supply", supply)
    result = b.mirror(a)
    assert result.failed.keys() == {b"alice"}
    assert type(fault).__name__ in result.failed[TreePath(b"alice")]
    assert (b.root / "bob").read_text() == "bob"
