"""The node gets a link or a rename only after the changes that were made before it, and before later deletions."""

from __future__ import annotations

import ctypes
import os
import shutil
from collections.abc import Callable
from dataclasses import replace
from io import FileIO
from pathlib import Path

import pytest
import trio

from l2sync.modtree import Kind, Observation, TreePath, to_entry
from l2sync.modtree.moves import with_moves_split
from l2sync.node import api
from l2sync.store import Touched
from l2sync.store.scan import incremental_scan
from l2sync.store.scan.file_reader import FileReader
from tests.rig.readers import patch_reader

from .fakes import until
from .watched_tree import HOUR, WAYS, WatchedTree, watched


def release(directory: Path) -> list[str]:
    """Write a release, and return the paths of its files in the tree."""
    paths = [directory / part / name for part in "abc" for name in "xyz"]
    for path in paths:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(str(path))
    return [str(path).partition("/root/")[2] for path in paths]


def swap(link: Path, target: str) -> None:
    os.symlink(target, link.with_name("next"))
    link.with_name("next").rename(link)


def positions(t: WatchedTree) -> dict[str, int]:
    """For each path, when the node got its last state."""
    return {one.path.decode(): at for at, one in enumerate(with_moves_split(t.observed())[0])}


def renamed(t: WatchedTree) -> set[str]:
    marked = (event.renamed | with_moves_split(event.observations)[1] for event in t.of(api.Observed))
    return {path.decode() for paths in marked for path in paths}


def at_next_scan(t: WatchedTree, monkeypatch: pytest.MonkeyPatch, before: Callable[[], object]) -> None:
    """Change the disk when the next scan of some paths begins, so that its events are unread when it ends."""
    run = t.executor.scans.run_scan

    def once(request):
        if not request.continues:
            monkeypatch.setattr(t.executor.scans, "run_scan", run)
            before()
        return run(request)

    monkeypatch.setattr(t.executor.scans, "run_scan", once)


def at_next_part(t: WatchedTree, before: Callable[[], object]) -> None:
    """Change the disk when the second part of a scan begins."""
    run, calls = t.executor.scans.run_scan, [before]

    def scan(request):
        if request.continues and calls:
            calls.pop()()
        return run(request)

    t.executor.scans.run_scan = scan


def never_settle(t: WatchedTree) -> None:
    t.watch.scheduler.pending.timers.change(HOUR, HOUR)


def settle_after_first_part(t: WatchedTree, monkeypatch: pytest.MonkeyPatch) -> None:
    """A scan in parts leaves a link unsettled, and a later scan takes it."""
    never_settle(t)
    at_next_part(t, lambda: t.watch.scheduler.pending.timers.change(1, 1))


@pytest.fixture(autouse=True)
def small_portions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(incremental_scan, "PORTION", 2)


@pytest.mark.parametrize("way", WAYS)
async def test_a_link_follows_files_that_have_not_settled_and_are_scanned_in_parts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, way: str
):
    async with watched(tmp_path, way) as t:
        settle_after_first_part(t, monkeypatch)
        files = release(t.root / "releases/2")
        swap(t.root / "current", "releases/2")
        await t.watch.scan([TreePath(b"current")])
        at = positions(t)
        assert max(at[path] for path in files) < at["current"]
        assert any(event.more for event in t.of(api.Observed))


@pytest.mark.parametrize("way", WAYS)
async def test_a_link_follows_files_whose_events_are_unread(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, way: str):
    async with watched(tmp_path, way) as t:
        settle_after_first_part(t, monkeypatch)
        files = list[str]()

        def deploy() -> None:
            files.extend(release(t.root / "releases/2"))
            swap(t.root / "current", "releases/2")

        at_next_scan(t, monkeypatch, deploy)
        await t.watch.scan([TreePath(b"current")])
        at = positions(t)
        assert max(at[path] for path in files) < at["current"]


async def test_the_first_scan_reports_links_last_and_by_ctime(tmp_path: Path):
    files = release(tmp_path / "root/releases/2")
    inner, current = tmp_path / "root/releases/2/a/link", tmp_path / "root/current"
    inner.symlink_to("x")
    while not current.is_symlink() or current.lstat().st_ctime_ns == inner.lstat().st_ctime_ns:
        swap(current, "releases/2")
    async with watched(tmp_path) as t:
        at = positions(t)
        assert max(at[path] for path in files) < at["releases/2/a/link"] < at["current"]
        assert [event.whole for event in t.of(api.Observed)][-2:] == [False, True]


@pytest.mark.parametrize("way", WAYS)
async def test_pointers_and_deletions_come_in_the_order_of_their_events(tmp_path: Path, way: str):
    (tmp_path / "root").mkdir()
    for name in ("a-old", "z-old", "source"):
        (tmp_path / "root" / name).write_text(name)
    async with watched(tmp_path, way) as t:
        never_settle(t)
        (t.root / "z-old").unlink()
        (t.root / "y").symlink_to("1")
        (t.root / "source").rename(t.root / "x")
        (t.root / "b").symlink_to("2")
        (t.root / "a-old").unlink()
        await t.watch.scan([TreePath(b"a-old")])
        last = [one.path for one in t.of(api.Observed)[-1].observations if one.path]
        assert last == [b"z-old", b"y", b"x", b"source", b"b", b"a-old"]


@pytest.mark.parametrize("way", WAYS)
async def test_only_moves_within_the_tree_are_renames(tmp_path: Path, way: str):
    release(tmp_path / "root/known")
    async with watched(tmp_path, way) as t:
        never_settle(t)
        (t.root / "x.tmp").write_text("x")
        (t.root / "x.tmp").rename(t.root / "x")
        (tmp_path / "outside").write_text("y")
        (tmp_path / "outside").rename(t.root / "moved in")
        (t.root / "written").write_text("z")
        (t.root / "known/a").rename(t.root / "d")
        await t.watch.catch_up()
        assert renamed(t) == {"x", "d", "d/x", "d/y", "d/z"}
        at = positions(t)
        assert at["written"] < at["x"] < at["d"] < at["d/x"] < at["known/a/x"]
        (t.root / "x").write_text("edited")
        await t.watch.catch_up()
        assert not t.of(api.Observed)[-1].renamed


@pytest.mark.parametrize("way", WAYS)
async def test_both_sides_of_an_exchange_are_renamed(tmp_path: Path, way: str):
    release(tmp_path / "root/site")
    async with watched(tmp_path, way) as t:
        never_settle(t)
        assert ctypes.CDLL(None).renameat2(-100, bytes(t.root / "site/a"), -100, bytes(t.root / "site/b"), 2) == 0
        await t.watch.catch_up()
        assert renamed(t) >= {"site/a/x", "site/b/x"}


async def test_renames_while_no_agent_ran_are_recognised_by_inode(tmp_path: Path):
    release(tmp_path / "root/old")
    root = tmp_path / "root"
    async with watched(tmp_path):
        pass
    (root / "written").write_text("new")
    (root / "old/a").rename(root / "a-dir")
    (root / "old/b/x").rename(root / "a-file")
    (root / "old/c/x").unlink()
    (root / "reuses the inode").write_text("another")
    async with watched(tmp_path) as t:
        assert renamed(t) == {"a-dir", "a-dir/x", "a-dir/y", "a-dir/z", "a-file"}
        at = positions(t)
        assert at["written"] < min(at["a-dir"], at["a-file"]) and at["a-dir/z"] < at["old/a/x"]


async def test_a_directory_is_renamed_while_it_is_scanned_in_parts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    async with watched(tmp_path) as t:
        never_settle(t)
        files = [path.replace("staging", "final") for path in release(t.root / "staging")]
        (t.root / "staging/link").symlink_to("a")

        def deploy() -> None:
            (t.root / "staging").rename(t.root / "final")
            swap(t.root / "current", "final")
            t.watch.scheduler.pending.timers.change(1, 1)

        at_next_part(t, deploy)
        await t.watch.catch_up()
        await t.watch.see_all()
        at, last = positions(t), {one.path.decode(): one for one in t.observed()}
        assert max(at[path] for path in files) < at["final/link"] < at["current"]
        assert all(one.deleted for path, one in last.items() if path.startswith("staging"))


async def test_open_files_hold_up_no_pointer(tmp_path: Path):
    (tmp_path / "root").mkdir()
    (tmp_path / "root/log").write_text("old")
    async with watched(tmp_path) as t:
        never_settle(t)
        with FileIO(t.root / "upload", "wb") as upload, FileIO(t.root / "log", "ab") as log:
            for target in "12":
                upload.write(b"part")
                log.write(b"line")
                swap(t.root / "current", target)
                await t.watch.scan([TreePath(b"current")])
                assert t.observed()[-1].target == target.encode() and not t.sizes("upload")


async def test_a_link_follows_an_upload_that_was_closed_before_it(tmp_path: Path):
    async with watched(tmp_path) as t:
        with FileIO(t.root / "upload", "wb") as upload:
            upload.write(b"part")
            await t.watch.catch_up()
            never_settle(t)
        swap(t.root / "current", "upload")
        t.watch.hear()
        (t.root / "upload").chmod(0o600)
        await t.watch.scan([TreePath(b"current")])
        assert positions(t)["upload"] < positions(t)["current"]


async def test_a_later_pointer_waits_for_its_own_predecessors(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    async with watched(tmp_path) as t:
        never_settle(t)
        (t.root / "one").write_text("1")
        swap(t.root / "current", "one")
        t.watch.hear()

        def again() -> None:
            (t.root / "two").write_text("2")
            swap(t.root / "current", "two")

        at_next_scan(t, monkeypatch, lambda: at_next_scan(t, monkeypatch, again))
        await t.watch.scan([TreePath(b"current")])
        await t.watch.catch_up()
        told = [one.target or one.path for one in t.observed() if one.kind is not Kind.DIR]
        assert told == [b"one", b"one", b"two", b"two"]


async def test_a_pointer_with_nothing_pending_takes_one_scan(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    async with watched(tmp_path) as t:
        never_settle(t)
        swap(t.root / "current", "elsewhere")
        at_next_scan(t, monkeypatch, lambda: at_next_scan(t, monkeypatch, pytest.fail))
        assert await t.watch.catch_up() and t.observed()[-1].path == b"current"


async def test_a_held_observation_does_not_undo_a_commit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    async with watched(tmp_path) as t:
        never_settle(t)
        (t.root / "file").write_text("1")
        (t.root / "link").symlink_to("ours")
        theirs = to_entry(Observation(path=TreePath(b"link"), kind=Kind.LINK, target=b"theirs"), None, 2, 1, "peer")
        run = t.executor.scans.run_scan

        def commit_first(request):
            if b"file" in request.paths:
                (t.root / "link").unlink()
                (t.root / "link").symlink_to("theirs")
                trio.from_thread.run_sync(t.watch.scheduler.committed, {theirs.path}, trio_token=token)
                request = replace(request, paths=request.paths - {b"link"})
            return run(request)

        token, t.executor.scans.run_scan = trio.lowlevel.current_trio_token(), commit_first
        t.watch.hear()
        t.executor.scans.begin([TreePath(b"link")])
        await until(lambda: t.sizes("file"))
        assert b"ours" not in [one.target for one in t.observed()]


async def test_without_events_a_link_made_during_a_scan_waits_for_another(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    (tmp_path / "root").mkdir()
    (tmp_path / "root/known").write_text("1")
    async with watched(tmp_path) as t:
        assert t.watch.watcher is not None
        t.watch.watcher.exhausted = True
        t.watch.watcher.mute(True)
        monkeypatch.setattr(t.watch.watcher, "read_some", lambda: Touched(frozenset()))
        run = t.executor.scans.run_scan

        def miss_the_file(request):
            t.executor.scans.run_scan = run
            swap(t.root / "current", "missed")
            report = run(request)
            shutil.copy(t.root / "known", t.root / "missed")
            return report

        t.executor.scans.run_scan = miss_the_file
        await t.watch.scan(None)
        assert positions(t)["missed"] < positions(t)["current"]


async def test_many_links_come_last_in_portions(tmp_path: Path):
    files = release(tmp_path / "root/releases/2")
    links = [f"{path}.link" for path in files]
    for path in links:
        (tmp_path / "root" / path).symlink_to("x")
    async with watched(tmp_path) as t:
        at = positions(t)
        assert max(at[path] for path in files) < min(at[path] for path in links)
        counts = [sum(one.kind is Kind.LINK for one in event.observations) for event in t.of(api.Observed)]
        assert sum(counts) == len(links) and max(counts) <= 2 * incremental_scan.PORTION
        assert await t.watch.scan(None) == 0


async def test_a_link_that_changes_before_its_portion_is_reported_as_it_is(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    async with watched(tmp_path) as t:
        never_settle(t)
        release(t.root / "new")
        (t.root / "new/link").symlink_to("before")
        at_next_part(t, lambda: swap(t.root / "new/link", "after"))
        await t.watch.see_all()
        assert [one.target for one in t.observed() if one.kind is Kind.LINK] == [b"after"]


async def test_a_held_file_is_not_read_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    async with watched(tmp_path) as t:
        never_settle(t)
        read, examine = list[bytes](), FileReader.examine
        patch_reader(monkeypatch, FileReader, "examine", lambda *given: read.append(given[1]) or examine(*given))
        (t.root / "x.tmp").write_bytes(bytes(200_000))
        (t.root / "x.tmp").rename(t.root / "x")
        await t.watch.scan([TreePath(b"")])
        assert renamed(t) == {"x"} and read.count(b"x") == 1


async def test_a_link_follows_files_whose_events_were_lost(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    async with watched(tmp_path) as t:
        never_settle(t)
        swap(t.root / "current", "first")
        t.watch.hear()
        (t.root / "second").write_text("2")
        swap(t.root / "current", "second")
        watcher = t.watch.watcher
        assert watcher is not None
        watcher.read()
        with monkeypatch.context() as patch:
            patch.setattr(watcher, "read_some", lambda: Touched(frozenset(), overflow=True))
            t.watch.hear()
        await t.watch.scan([TreePath(b"current")])
        assert positions(t)["second"] < positions(t)["current"]


async def test_a_link_follows_files_that_were_written_while_the_tree_was_not_watched(tmp_path: Path):
    async with watched(tmp_path) as t:
        never_settle(t)
        (t.root / "current").symlink_to("first")
        t.watch.hear()
        await t.worker.run(lambda: t.store.pause(0))
        await t.watch.check_health()
        (t.root / "second").write_text("2")
        swap(t.root / "current", "second")
        await t.worker.run(lambda: t.store.pause(None))
        report = t.executor.jobs.report

        def rescan_at_once(event):
            report(event)
            if isinstance(event, api.TreeResumed):
                t.executor.carry_out(api.Rescan("t", (b"current",)))

        t.executor.jobs.report = rescan_at_once
        await t.watch.check_health()
        await until(lambda: t.sizes("second"))
        assert positions(t)["second"] < positions(t)["current"]
