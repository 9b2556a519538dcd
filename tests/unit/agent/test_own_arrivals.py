"""The arrivals of a commit's new files are dropped, and whatever a user does at the same time is still found."""

from __future__ import annotations

import os
import select
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path

import pytest

from l2sync.modtree import Entry, Kind, Target
from l2sync.node import api
from l2sync.store import Naming, TreeOptions, Watcher, open_watcher
from l2sync.store.commit.new_files import MIN_ENTRIES, NewFiles
from l2sync.store.commit.open_files import OpenFiles
from l2sync.store.commit.touched_directories import TouchedDirectories
from l2sync.store.tree_store import own_arrivals
from tests.rig.replica import Replica, chunk_table

from .fakes import until
from .watched_tree import WAYS, WatchedTree, watched

NAMES = [f"{number:02}" for number in range(MIN_ENTRIES)]
LAST = f"d/{NAMES[-1]}"
"""The file that arrives last. The kernel would merge an equal event into its own."""
Act = Callable[[Path], object]


def moved_in(root: Path) -> None:
    (root.parent / "outside").write_text("the user's")
    os.rename(root.parent / "outside", root / LAST)


def renamed_over(root: Path) -> None:
    os.rename(root / "old", root / LAST)


def moved_into_another_directory(root: Path) -> None:
    os.rename(root / "d", root / "e")
    (root / "d").mkdir()
    moved_in(root)


CREATIONS: dict[str, Act] = {
    "write": lambda root: (root / LAST).write_text("the user's"),
    "move in": moved_in,
    "rename over": renamed_over,
}
ACTS: dict[str, Act] = {
    **CREATIONS,
    "chmod": lambda root: (root / LAST).chmod(0o400),
    "rename away": lambda root: (root / LAST).rename(root / "away"),
    "delete": lambda root: (root / LAST).unlink(),
    "another directory": moved_into_another_directory,
}
MOMENTS = {
    "before the renames": (NewFiles, "place"),
    "between the renames": (TouchedDirectories, "enter"),
    "before the signatures": (NewFiles, "records"),
    "after the signatures": (OpenFiles, "forget"),
}


def at(monkeypatch: pytest.MonkeyPatch, moment: str, act: Callable[[], object]) -> None:
    """Act once in the next commit."""
    owner, name = MOMENTS[moment]
    real = getattr(owner, name)

    def interrupted(*arguments: object, **options: object) -> object:
        # Files arrive a directory at a time, and those in z follow those in d.
        if moment != "between the renames" or arguments[1] == b"z":
            monkeypatch.setattr(owner, name, real)
            act()
        return real(*arguments, **options)

    monkeypatch.setattr(owner, name, interrupted)


def new_files(source: Replica, *more: str) -> list[Entry]:
    """The entries of the directories d and z, and then those of new files."""
    for name in "dz":
        (source.root / name).mkdir(exist_ok=True)
    for name in (*(f"d/{name}" for name in NAMES), *more):
        (source.root / name).write_text(name)
    return sorted(
        (entry for entry in source.scan() if entry.path), key=lambda one: (one.kind is not Kind.DIR, one.path)
    )


@asynccontextmanager
async def receiver(place: Path, way: str, *directories: str) -> AsyncIterator[WatchedTree]:
    (place / "root").mkdir()
    (place / "root" / "old").write_text("the user's")
    for name in directories:
        (place / "root" / name).mkdir()
    async with watched(place, way) as tree:
        yield tree


async def commit(tree: WatchedTree, source: Replica, entries: list[Entry]) -> api.Committed:
    table, places = chunk_table(entries)
    chunks = [(number, (source.root / os.fsdecode(path)).read_bytes()) for number, (path, _) in enumerate(places)]
    await tree.worker.run(lambda: (tree.store.prepare((1, 1), entries, table), tree.store.store((1, 1), chunks)))
    tree.executor.carry_out(api.Commit("t", (1, 1), tuple(Target(entry, None) for entry in entries)))
    await until(lambda: tree.of(api.Committed))
    return tree.of(api.Committed)[0]


async def assert_all_is_found(tree: WatchedTree) -> None:
    """The scans that events cause leave nothing to a scan of the whole tree."""
    await tree.watch.see_all()
    assert await tree.worker.run(lambda: tree.store.scan(None)) == []


@pytest.fixture
def source(tmp_path: Path) -> Iterator[Replica]:
    made = Replica(tmp_path, "source", TreeOptions())
    with closing(made.store):
        yield made


CASES = [(moment, act) for moment in MOMENTS for act in (CREATIONS if moment == "before the renames" else ACTS)]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(("moment", "act"), CASES)
@pytest.mark.sampled
async def test_a_users_change_during_a_commit_is_found(
    tmp_path: Path, source: Replica, monkeypatch: pytest.MonkeyPatch, way: str, moment: str, act: str
):
    entries = new_files(source, *["z/f"] * (moment == "between the renames"))[2:]
    async with receiver(tmp_path, way, "d", "z") as tree:
        at(monkeypatch, moment, lambda: ACTS[act](tree.root))
        await commit(tree, source, entries)
        await assert_all_is_found(tree)
        assert LAST.encode() in {one.path for one in tree.observed()}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("act", ["write", "move in", "chmod", "delete"])
@pytest.mark.parametrize("moment", ["before the renames", "before the signatures", "after the signatures"])
async def test_a_users_change_in_a_directory_that_the_commit_has_made_is_found(
    tmp_path: Path, source: Replica, monkeypatch: pytest.MonkeyPatch, way: str, moment: str, act: str
):
    async with receiver(tmp_path, way) as tree:
        at(monkeypatch, moment, lambda: ACTS[act](tree.root))
        await commit(tree, source, new_files(source))
        await assert_all_is_found(tree)
        assert LAST.encode() in {one.path for one in tree.observed()}


@pytest.mark.parametrize("way", WAYS)
async def test_what_a_failed_commit_has_placed_is_scanned(
    tmp_path: Path, source: Replica, monkeypatch: pytest.MonkeyPatch, way: str
):
    def fail() -> None:
        raise RuntimeError("half way")

    entries = new_files(source, "z/f")[2:]
    async with receiver(tmp_path, way, "d", "z") as tree:
        at(monkeypatch, "between the renames", lambda: moved_in(tree.root))
        at(monkeypatch, "before the signatures", fail)
        assert (await commit(tree, source, entries)).failed
        await assert_all_is_found(tree)
        assert tree.sizes(LAST) == [len("the user's")]


@pytest.fixture(params=WAYS)
def heard(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[tuple[Replica, Watcher]]:
    """A tree with the directory d, and its watcher, which nobody reads but the test."""
    one = Replica(tmp_path, "root", TreeOptions())
    (one.root / "d").mkdir()
    (one.root / "old").touch()
    one.scan()
    with closing(one.store), closing(open_watcher(one.root, one.store.ignored, request.param, pytest.skip)) as watcher:
        own_arrivals(one.store).watcher = watcher
        yield one, watcher


def test_only_the_directory_of_new_files_is_reported(source: Replica, heard: tuple[Replica, Watcher]):
    one, watcher = heard
    one.receive(source, new_files(source)[2:])
    touched = watcher.read()
    assert touched.paths == touched.attributes_only == {b"d"}
    assert not own_arrivals(one.store).unconfirmed


def test_an_ignore_file_among_them_takes_effect(source: Replica, heard: tuple[Replica, Watcher]):
    one, watcher = heard
    (source.root / "d").mkdir()
    (source.root / "d/.l2syncignore").write_text("secret\n")
    one.receive(source, new_files(source)[2:])
    (one.root / "d/secret").touch()
    touched = watcher.read()
    found, _ = one.store.look_at(touched.paths, attributes_only=touched.attributes_only)
    assert b"d/secret" not in [seen.path for seen in found]


def receive_a_directory(one: Replica, source: Replica, watcher: Watcher) -> None:
    (one.root / "d").rmdir()
    one.scan()
    one.store.forget({b"d": one.store.index.row(b"d").digest})
    del one.entries[b"d"]
    watcher.read()
    assert not one.receive(source, new_files(source)).changed


def test_inotify_has_no_new_directory_listed(source: Replica, heard: tuple[Replica, Watcher]):
    one, watcher = heard
    receive_a_directory(one, source, watcher)
    (one.root / "d/mine").touch()
    touched = watcher.read()
    listed = touched.paths - touched.attributes_only
    assert listed == {b"d/mine"} if watcher.way == "inotify" else listed >= {b"d/mine", b"d", b"z"}


@pytest.mark.parametrize("back", [True, False])
def test_a_new_directory_is_listed_if_a_user_has_moved_it(source: Replica, heard: tuple[Replica, Watcher], back: bool):
    one, watcher = heard
    receive_a_directory(one, source, watcher)
    outside = (one.root / "d").rename(one.root.parent / "outside")
    (outside / "mine").touch()
    watcher.read()
    outside.rename(one.root / ("d" if back else "z"))
    touched = watcher.read()
    assert (b"d" if back else b"z") in touched.paths - touched.attributes_only


def test_a_users_directory_in_place_of_a_new_one_is_listed(source: Replica, heard: tuple[Replica, Watcher]):
    one, watcher = heard
    receive_a_directory(one, source, watcher)
    (one.root.parent / "outside/deep").mkdir(parents=True)
    (one.root.parent / "outside").rename(one.root / "z")
    touched = watcher.read()
    assert {b"z", b"z/deep"} <= touched.paths - touched.attributes_only


def test_an_equal_event_right_after_the_last_arrival_is_reported(
    source: Replica, heard: tuple[Replica, Watcher], monkeypatch: pytest.MonkeyPatch
):
    one, watcher = heard
    monkeypatch.setattr(TouchedDirectories, "restore", lambda self, finished: None)  # so no event comes between
    one.receive(source, new_files(source)[2:])
    moved_in(one.root)
    assert watcher.read().named == {LAST.encode(): Naming.CREATED}


def test_a_rename_over_an_arriving_file_keeps_its_order(
    source: Replica, heard: tuple[Replica, Watcher], monkeypatch: pytest.MonkeyPatch
):
    one, watcher = heard
    (one.root / "z").mkdir()
    one.scan()
    watcher.read()
    entries = new_files(source, "z/f")[2:]
    at(monkeypatch, "between the renames", lambda: renamed_over(one.root))
    one.receive(source, entries)
    assert list(watcher.read().named.items()) == [(LAST.encode(), Naming.RENAMED), (b"old", Naming.REMOVED)]


def test_events_that_a_commit_has_read_wake_the_agent(
    source: Replica, heard: tuple[Replica, Watcher], monkeypatch: pytest.MonkeyPatch
):
    one, watcher = heard
    monkeypatch.setattr(TouchedDirectories, "restore", lambda self, finished: None)
    (one.root / "old").unlink()
    one.receive(source, new_files(source)[2:])
    assert select.select([watcher], [], [], 0)[0]
    assert b"old" in watcher.read().paths


@pytest.mark.slow
def test_an_overflow_that_a_commit_has_read_is_reported(source: Replica, heard: tuple[Replica, Watcher]):
    one, watcher = heard
    limit = int(Path("/proc/sys", *watcher.queue_limit.split(".")).read_text())
    if limit > 100_000:
        pytest.skip("the kernel's queue is too long to be filled")
    for number in range(limit):
        os.rename(one.root / (f"old{number}" if number else "old"), one.root / f"old{number + 1}")
    one.receive(source, new_files(source)[2:])
    assert watcher.read_some() is None
    assert watcher.read().overflow
