"""The work of a store grows with what has changed, not with the directory. It is counted in function calls."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from pathlib import Path

import pytest

from l2sync.modtree import Entry, TreePath
from l2sync.store.scan import incremental_scan, scanner
from l2sync.store.watch.inotify import InotifyWatcher
from tests.call_count import count_calls
from tests.rig.replica import Replica

Make = Callable[..., Replica]


def fill(directory: Path, count: int) -> None:
    directory.mkdir(mode=0o755)
    for number in range(count):
        (directory / f"{number:06}").write_bytes(b"the same content")


def scan_reported(one: Replica, watcher: InotifyWatcher) -> list[Entry]:
    touched = watcher.read()
    seen, more = one.store.look_at(touched.paths, True, touched.attributes_only)
    assert not more
    return one.take(seen)


OPERATIONS: dict[str, Callable[[Path], object]] = {
    "create": lambda big: (big / "new").write_bytes(b"the same content"),
    "edit": lambda big: (big / "new").write_bytes(b"other content"),
    "chmod": lambda big: (big / "new").chmod(0o600),
    "rename": lambda big: (big / "new").rename(big / "renamed"),
    "link": lambda big: os.link(big / "renamed", big / "linked"),
    "delete": lambda big: (big / "renamed").unlink(),
    "mkdir": lambda big: (big / "sub").mkdir(),
    "rmdir": lambda big: (big / "sub").rmdir(),
    "touch the directory": lambda big: os.utime(big, (1, 1)),
    "let the group write to it": lambda big: big.chmod(0o775),
    "close it": lambda big: big.chmod(0o700),
}


def calls_beside(replica: Make, count: int) -> dict[tuple[str, str], int]:
    """The calls of each operation on the sender and on the receiver, with its scan of the commit's own events."""
    a, b = replica(f"a{count}", privileged=True), replica(f"b{count}", privileged=True)
    a.root.chmod(0o755)
    fill(a.root / "big", count)
    (a.root / "big").chmod(0o755)
    b.scan()
    b.mirror(a)
    watchers = InotifyWatcher(a.root, lambda path: False), InotifyWatcher(b.root, lambda path: False)
    calls, entries = {}, list[Entry]()

    def send() -> None:
        entries[:] = scan_reported(a, watchers[0])
        assert entries

    def receive() -> None:
        assert len(b.receive(a, entries).applied) == len(entries)
        assert not scan_reported(b, watchers[1])

    try:
        for watcher in watchers:
            watcher.watch()
        for name, operation in OPERATIONS.items():
            operation(a.root / "big")
            calls[name, "sender"], calls[name, "receiver"] = count_calls(send), count_calls(receive)
    finally:
        for watcher in watchers:
            watcher.close()
    assert a.scan() == [] == b.scan()
    return calls


@pytest.mark.slow
@pytest.mark.parametrize("count", [800, pytest.param(100_000, marks=pytest.mark.deep)])
def test_an_operation_costs_the_same_beside_many_files(replica: Make, count: int) -> None:
    few, many = calls_beside(replica, 1), calls_beside(replica, count)
    assert {key: (few[key], many[key]) for key in few if many[key] > 1.3 * few[key]} == {}


def pairs(directory: Path, count: int) -> Iterable[tuple[Path, Path]]:
    return ((directory / f"{number:06}", directory / f"{number:06}.link") for number in range(count))


def names_of_one(directory: Path, count: int) -> Iterable[tuple[Path, Path]]:
    return ((directory / "000000", directory / f"{number:06}.link") for number in range(count))


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize("links", [pairs, names_of_one])
def test_ten_times_the_hard_links_cost_ten_times_as_much(
    replica: Make, links: Callable[[Path, int], Iterable[tuple[Path, Path]]]
) -> None:
    def calls(count: int) -> list[int]:
        a, b = replica(f"a{count}", privileged=True), replica(f"b{count}", privileged=True)
        b.scan()
        fill(a.root / "big", count)
        for source, name in links(a.root / "big", count):
            os.link(source, name)
        found = [count_calls(lambda: b.mirror(a))]
        for source, _ in links(a.root / "big", count):
            source.chmod(0o600)
        found.append(count_calls(lambda: b.mirror(a)))
        for _, name in links(a.root / "big", count):
            name.unlink()
        return [*found, count_calls(lambda: b.mirror(a))]

    # A replica's write number 256 passes for a pointer, which would keep only the larger directory from being a unit.
    for few, many in zip(calls(12), calls(120), strict=True):
        assert many <= 12 * few


@pytest.mark.slow
def test_a_chunk_that_many_files_have_hides_no_other(replica: Make) -> None:
    one = replica("a")
    fill(one.root / "big", 520)
    (one.root / "rare").write_text("rare")
    one.scan()
    common, rare = (one.entries[TreePath(path)].chunk_list()[0].hash for path in (b"big/000000", b"rare"))
    found = one.store.index.find_chunks([common, rare, *(bytes([number]) * 32 for number in range(3))])
    assert {digest: len(places) for digest, places in found.items()} == {common: 4, rare: 1}


@pytest.fixture
def begun(replica: Make, monkeypatch: pytest.MonkeyPatch) -> Replica:
    """A tree with a new directory of 100 files, of which the first portion was scanned."""
    monkeypatch.setattr(incremental_scan, "PORTION", 10)
    monkeypatch.setattr(scanner, "AT_ONCE", 10)
    one = replica("a")
    one.scan()
    fill(one.root / "big", 100)
    seen, more = one.store.look_at([TreePath(b"big")])
    assert more and len(one.take(seen)) <= 20
    return one


def rest(one: Replica) -> list[int]:
    sizes, more = [], True
    while more:
        seen, more = one.store.look_on(False)
        sizes.append(len(one.take(seen)))
    return sizes


def test_one_large_directory_is_scanned_in_portions(begun: Replica) -> None:
    assert max(rest(begun)) <= 20
    assert len(begun.entries) == 102 and begun.scan() == []


def test_no_more_is_reported_of_a_directory_that_was_closed_between_two_portions(begun: Replica) -> None:
    (begun.root / "big").chmod(0o700)
    assert rest(begun) == [0] and b"big" in begun.store.unsettled
