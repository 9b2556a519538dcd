"""A tree under watch: what happens on a real disk reaches the node, and a tree that cannot be trusted is paused."""

from __future__ import annotations

import mmap
import os
import select
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from l2sync.agent.runtime import tree_watch
from l2sync.agent.runtime.crash_marker import CrashMarker
from l2sync.agent.runtime.disk_jobs import DiskJobs
from l2sync.agent.runtime.tree_watch import TreeWatch
from l2sync.agent.runtime.worker import Worker
from l2sync.agent.scheduler import own_writes, records, scheduler
from l2sync.modtree import Kind, Observation, Target, TreePath, to_entry
from l2sync.node import api
from l2sync.store import Touched, TreeOptions, TreeStore, Watcher, open_watcher
from l2sync.store.scan.scan_result import Deferral, Delay
from l2sync.store.watch.inotify import InotifyWatcher
from tests.rig.agent_parts import watch_of

from .fakes import until

MS = 1_000_000


class Tree:
    """Persists whatever is observed, as a node does."""

    def __init__(self, tmp_path: Path) -> None:
        self.root, self.state = tmp_path / "root", tmp_path / "state"
        self.root.mkdir()
        self.events: list[api.DiskEvent] = []
        self.seen: dict[bytes, Observation] = {}
        self.backlog = False

    async def open(self, watcher: Callable[[], Watcher] | None = None, rescan_s: float = 3600) -> TreeWatch:
        self.worker = Worker("t")
        options = TreeOptions(settle_ns=5 * MS)
        self.store = await self.worker.run(lambda: TreeStore.open("t", self.root, self.state, options, "me"))
        jobs = DiskJobs("t", self.store, self.worker, self.report, CrashMarker(self.state / "t.atwork"))
        self.watch = watch_of(jobs, watcher or self.watcher, rescan_s, lambda: self.backlog)
        self.tree_executor = self.watch.tree_executor
        return self.watch

    def watcher(self) -> Watcher:
        return open_watcher(self.root, self.store.ignored)

    def report(self, event: api.DiskEvent) -> None:
        self.events.append(event)
        if isinstance(event, api.Observed):
            self.seen.update({one.path: one for one in event.observations})
            entries = [to_entry(one, None, 1, n + 1, "me") for n, one in enumerate(event.observations)]
            self.worker.post(lambda: self.store.persist(entries, len(entries)), lambda result: None)

    def of(self, kind: type) -> list[api.DiskEvent]:
        return [event for event in self.events if isinstance(event, kind)]

    def whole(self) -> int:
        return sum(isinstance(event, api.Observed) and event.whole for event in self.events)


@asynccontextmanager
async def tree(tmp_path: Path, watcher: Callable[[Tree], Watcher] | None = None) -> AsyncIterator[Tree]:
    made = Tree(tmp_path)
    (made.root / "there").write_text("before")
    watch = await made.open(None if watcher is None else partial(watcher, made))
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch.run)
            await until(made.whole)
            with trio.fail_after(60):
                yield made
            nursery.cancel_scope.cancel()
    finally:
        with trio.CancelScope(shield=True):
            await made.worker.run(made.store.close)
            await made.worker.close()


@pytest.fixture(autouse=True)
def hasty(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("HEALTH_S", "PAUSED_S"):
        monkeypatch.setattr(tree_watch, name, 0.01)
    monkeypatch.setattr(scheduler, "BLIND_INTERVAL", 10 * MS)


async def test_the_whole_tree_is_looked_at_first(tmp_path: Path):
    async with tree(tmp_path) as t:
        assert t.seen[b"there"].kind is Kind.FILE


async def test_a_new_file_a_new_directory_and_a_deletion_are_seen(tmp_path: Path):
    async with tree(tmp_path) as t:
        (t.root / "new").write_text("x")
        os.makedirs(t.root / "a/b/c")
        (t.root / "a/b/c/deep").write_text("y")
        (t.root / "there").unlink()
        await until(lambda: {b"new", b"a/b/c/deep"} <= set(t.seen) and t.seen[b"there"].kind is Kind.TOMBSTONE)
        assert {path: t.seen[path].size for path in (b"new", b"a/b/c/deep")} == {b"new": 1, b"a/b/c/deep": 1}
        assert {path for path, one in t.seen.items() if one.kind is Kind.DIR} >= {b"a", b"a/b", b"a/b/c"}


async def test_catching_up_needs_no_settling(tmp_path: Path):
    async with tree(tmp_path) as t:
        t.watch.scheduler.pending.timers.change(3600_000 * MS, 3600_000 * MS)
        (t.root / "now").write_text("x")
        await t.watch.catch_up()  # a look that was under way may have found it already
        assert b"now" in t.seen
        assert await t.watch.catch_up() == 0


@pytest.mark.system
@pytest.mark.slow
async def test_a_root_that_vanishes_pauses_the_tree_and_deletes_nothing(tmp_path: Path):
    async with tree(tmp_path) as t:
        t.root.rename(tmp_path / "away")
        await until(lambda: t.of(api.TreePaused))
        t.root.mkdir()
        await trio.sleep(0.05)
        assert t.tree_executor.jobs.paused_reason is not None and t.seen[b"there"].kind is Kind.FILE
        t.root.rmdir()
        (tmp_path / "away").rename(t.root)
        (t.root / "meanwhile").write_text("x")
        await until(lambda: t.of(api.TreeResumed) and b"meanwhile" in t.seen)
        (t.root / "watched again").write_text("x")
        await until(lambda: b"watched again" in t.seen)
        assert t.seen[b"there"].kind is Kind.FILE


class Deaf(InotifyWatcher):
    """Hears nothing: what is found is found by looking."""

    def read_some(self) -> None:
        return None

    def read(self) -> Touched:
        super().read()
        return Touched(frozenset())


@pytest.mark.slow
async def test_beyond_the_kernels_limit_the_tree_is_looked_at_time_and_again(tmp_path: Path):
    def exhausted(t: Tree) -> Watcher:
        watcher = Deaf(t.root, t.store.ignored)
        watcher.exhausted = True
        return watcher

    async with tree(tmp_path, exhausted) as t:
        (t.root / "unheard").write_text("x")
        await until(lambda: b"unheard" in t.seen)
        (t.root / "caught up").write_text("x")
        await t.watch.catch_up()
        assert b"caught up" in t.seen


@pytest.mark.slow
async def test_without_any_watcher_the_tree_is_looked_at_time_and_again(tmp_path: Path):
    def none(t: Tree) -> Watcher:
        raise OSError(24, "no more inotify instances")

    async with tree(tmp_path, none) as t:
        (t.root / "unheard").write_text("x")
        await until(lambda: b"unheard" in t.seen)
        assert t.watch.blind, "the status says so"


async def test_a_tree_that_outgrows_its_way_of_watching_is_watched_in_another(tmp_path: Path):
    opened: list[Watcher] = []

    def growing(t: Tree) -> Watcher:
        watcher = InotifyWatcher(t.root, t.store.ignored, None if opened else 1)
        watcher.watch()
        opened.append(watcher)
        return watcher

    async with tree(tmp_path, growing) as t:
        assert len(opened) == 1 and t.watch.way == "inotify"
        os.makedirs(t.root / "a/b")
        await until(lambda: len(opened) == 2 and not t.watch.blind)
        (t.root / "a/b/f").write_text("x")
        await until(lambda: b"a/b/f" in t.seen)


class Overflowing(InotifyWatcher):
    overflows = 0

    def read_some(self) -> None:
        return None

    def read(self) -> Touched:
        lost = bool(super().read().paths)
        self.overflows += lost
        return Touched(frozenset(), overflow=lost)


async def test_overflows_share_one_scan_which_waits_until_the_index_has_the_last_results(tmp_path: Path):
    async with tree(tmp_path, lambda t: _watching(Overflowing(t.root, t.store.ignored))) as t:
        watcher, before = t.watch.watcher, t.whole()
        assert isinstance(watcher, Overflowing)
        t.backlog = True
        for number in range(5):
            os.symlink("target", t.root / str(number))
            await until(lambda number=number: watcher.overflows > number)
        await t.worker.run(lambda: None)
        assert t.whole() == before and t.watch.owed() is not None
        t.backlog = False
        await until(lambda: b"4" in t.seen)
        assert t.whole() <= before + 2  # the last overflow may be handled after the first scan has begun


async def test_after_an_overflow_the_whole_tree_is_looked_at(tmp_path: Path):
    async with tree(tmp_path, lambda t: _watching(Overflowing(t.root, t.store.ignored))) as t:
        before = t.whole()
        (t.root / "lost event").write_text("x")
        await until(lambda: t.whole() > before and b"lost event" in t.seen)
        assert not t.of(api.TreePaused)


async def test_disk_work_that_fails_is_answered(tmp_path: Path):
    async with tree(tmp_path) as t:
        t.root.rename(tmp_path / "away")
        entry = to_entry(t.seen[b"there"], None, 1, 9, "me")
        t.tree_executor.carry_out(api.Prepare("t", (1, 1), (entry,), tuple(entry.chunk_list())))
        t.tree_executor.carry_out(api.Store("t", (1, 1), ((0, b"abc"),)))
        t.tree_executor.carry_out(api.ReadChunks("t", (1, 1), (api.ChunkRead(0, entry.path, 0, 6, b""),)))
        await until(lambda: t.of(api.ChunksRead))
        (prepared,) = t.of(api.Prepared)
        (stored,) = t.of(api.Stored)
        (read,) = t.of(api.ChunksRead)
        assert isinstance(prepared, api.Prepared) and entry.path in prepared.failed
        assert isinstance(stored, api.Stored) and stored.size == 3
        assert isinstance(read, api.ChunksRead) and read.chunks == ((0, None),)


async def test_no_report_wakes_the_agent_during_a_small_commit_and_none_is_lost(tmp_path: Path):
    async with tree(tmp_path) as t:
        assert t.watch.watcher is not None
        await wait_all_tasks_blocked()
        t.tree_executor.on_placing(True)
        (t.root / "user's").write_text("x")
        assert select.select([t.watch.watcher], [], [], 0)[0] == []
        t.tree_executor.on_placing(False)
        t.tree_executor.on_placing(True)  # the next commit follows at once
        await until(lambda: b"user's" in t.seen)
        t.tree_executor.on_placing(False)
        (t.root / "later").write_text("x")
        await until(lambda: b"later" in t.seen)


async def test_what_is_reported_while_a_large_batch_is_put_in_place_is_taken_together(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(tree_watch, "GATHER_S", 0.3)
    monkeypatch.setattr(own_writes, "ECHO_OF_MANY", 60_000 * MS)
    drained = list[float]()
    async with tree(tmp_path) as t:
        assert t.watch.watcher is not None
        read = t.watch.watcher.read_some
        monkeypatch.setattr(t.watch.watcher, "read_some", lambda: drained.append(trio.current_time()) or read())
        entries = [Observation(path=TreePath(b"d/%d" % n), kind=Kind.FILE) for n in range(100)]
        targets = tuple(Target(to_entry(one, None, 1, n, "me"), None) for n, one in enumerate(entries, 1))
        start = trio.current_time()
        t.tree_executor.carry_out(api.Commit("t", (1, 1), targets))
        assert t.watch.scheduler.own_writes.many(time.monotonic_ns())
        for name in ("one", "two", "three"):
            (t.root / name).write_text("x")
        await until(lambda: b"three" in t.seen)
        first, *after_the_scan = drained
        assert first - start >= 0.3 and len(after_the_scan) <= 1


def _watching(watcher: Watcher) -> Watcher:
    watcher.watch()
    return watcher


async def test_what_a_commit_of_ours_touched_is_looked_at_later(tmp_path: Path):
    """Given a commit, when the kernel tells of it, then the look at it is put off; another file's is not."""
    one = Tree(tmp_path)
    (one.root / "d").mkdir()
    watch = await one.open()
    watch.watcher = one.watcher()
    seen: dict[bytes, int] = {}
    touched = lambda paths, now, rest=0: seen.update(dict.fromkeys(paths, rest))  # noqa: E731
    watch.scheduler.pending.timers.touched = touched
    entry = to_entry(Observation(path=TreePath(b"d/f"), kind=Kind.FILE), None, 1, 1, "me")
    one.tree_executor.carry_out(api.Commit("t", (1, 1), (Target(entry, None),)))
    (one.root / "d" / "f").write_text("")
    (one.root / "g").symlink_to("f")
    assert watch.hear()
    assert seen[b"d/f"] >= 100 * MS > 10 * MS >= seen[b"g"]
    watch.watcher.close()
    await one.worker.close()


def failing(t: Tree, monkeypatch: pytest.MonkeyPatch) -> set[bytes]:
    """Scans of the paths that are returned fail, as by a bug; at first there are none."""
    monkeypatch.setattr(records.RETRY, "first", 10 * MS)
    bad, run = set[bytes](), t.tree_executor.scans.run_scan

    def scan(request):
        if bad.intersection(request.paths or ()):
            raise OverflowError("int too big to convert")
        return run(request)

    t.tree_executor.scans.run_scan = scan
    return bad


@pytest.mark.usefixtures("silent")
async def test_a_scan_that_fails_for_one_path_loses_no_other_and_is_made_up_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    async with tree(tmp_path) as t:
        bad = failing(t, monkeypatch)
        bad.add(b"bad")
        for name in ("bad", "good", "well"):
            (t.root / name).write_text("x")
        await until(lambda: {b"good", b"well"} <= set(t.seen))
        owed = t.watch.owed()
        assert b"bad" not in t.seen and owed is not None and "bad: int too big to convert" in owed
        with trio.move_on_after(0.1):
            await t.watch.see_all()
            pytest.fail("it has not been looked at")
        bad.clear()
        await until(lambda: b"bad" in t.seen)
        await until(lambda: t.watch.owed() is None)


@pytest.mark.usefixtures("silent")
async def test_a_tree_that_could_not_be_scanned_is_not_taken_for_scanned(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    async with tree(tmp_path) as t:
        failing(t, monkeypatch)
        scan = t.tree_executor.scans.run_scan
        errors = [ValueError("a bug")] * 2

        def look(request):
            if errors:
                raise errors.pop()
            return scan(request)

        t.tree_executor.scans.run_scan = look
        before = t.whole()
        t.tree_executor.scans.begin(None)
        await until(lambda: "a bug" in (t.watch.owed() or ""))
        await until(lambda: t.whole() > before)
        assert not errors
        await until(lambda: t.watch.owed() is None)


async def test_what_changes_all_the_time_is_still_to_be_looked_at(tmp_path: Path):
    async with tree(tmp_path) as t:
        run, growing = t.tree_executor.scans.run_scan, [True]

        def scan(request):
            report = run(request)
            return report._replace(deferred={b"log": Deferral(Delay.CHANGING)}) if growing else report

        t.tree_executor.scans.run_scan = scan
        (t.root / "log").write_text("line")
        await until(lambda: "log: it is changing" in (t.watch.owed() or ""))
        with trio.move_on_after(0.1):
            await t.watch.see_all()
            pytest.fail("it has changed since")
        growing.clear()
        await t.watch.see_all()
        assert t.watch.owed() is None


async def test_who_asks_while_a_file_grows_waits_for_what_was_there(tmp_path: Path):
    """Given a log that is written all the time, when all is to be looked at, then that ends, and has what was there."""
    async with tree(tmp_path) as t:
        log = t.root / "log"
        log.write_bytes(bytes(1 << 20))

        async def write() -> None:
            with log.open("ab", buffering=0) as file:
                while True:
                    file.write(b"a line\n" * 100)
                    await trio.sleep(0.001)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)
            for _ in range(5):
                there = log.stat().st_size
                await t.watch.see_all()
                assert t.seen[b"log"].size >= there
            nursery.cancel_scope.cancel()


async def test_a_flush_that_is_given_up_takes_no_report_with_it(tmp_path: Path):
    """Given reports that are worked in by a thread, when the one who asked goes, then they are still taken."""
    asking, calm = trio.CancelScope(), [True]

    class Interrupted(InotifyWatcher):
        def read(self) -> Touched:
            """New directories are read in a thread, where this is called."""
            if (tmp_path / "root/new").exists() and calm:
                calm.clear()
                trio.from_thread.run_sync(asking.cancel)
            return super().read()

    async with tree(tmp_path, lambda t: _watching(Interrupted(t.root, t.store.ignored))) as t:
        await t.watch.see_all()
        with asking:
            os.makedirs(t.root / "new/inner")
            (t.root / "new/inner/f").write_text("x")
            await t.watch.catch_up()
        assert asking.cancelled_caught
        await until(lambda: b"new/inner/f" in t.seen)


async def test_status_hears_what_the_kernel_has_reported_a_moment_ago(tmp_path: Path):
    async with tree(tmp_path) as t:
        await t.watch.see_all()
        for _ in range(20):
            (t.root / "f").write_text("x")
            assert t.watch.owed() is not None
            await t.watch.see_all()
            assert b"f" in t.seen and t.watch.owed() is None


@pytest.mark.usefixtures("silent")
async def test_a_fault_in_watching_a_tree_ends_neither_the_agent_nor_the_watching(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(tree_watch, "AGAIN_S", 0.01)
    async with tree(tmp_path) as t:
        assert t.watch.watcher is not None

        def read_some() -> Touched:
            raise KeyError("a bug")

        t.watch.watcher.read_some = read_some
        (t.root / "meanwhile").write_text("x")
        await until(lambda: b"meanwhile" in t.seen)
        (t.root / "afterwards").write_text("x")
        await until(lambda: b"afterwards" in t.seen)


def through_a_mapping(file: Path, elsewhere: Path) -> Callable[[], None]:
    descriptor = os.open(file, os.O_RDWR)
    mapped = mmap.mmap(descriptor, 0)
    os.close(descriptor)

    def write() -> None:
        mapped[:6] = b"mapped"

    return write


def by_another_name(file: Path, elsewhere: Path) -> Callable[[], None]:
    os.link(file, elsewhere / "name")

    def write() -> None:
        (elsewhere / "name").write_text("mapped")

    return write


@pytest.mark.parametrize("writer", [through_a_mapping, by_another_name])
async def test_who_asks_has_also_what_the_kernel_reports_to_nobody(
    tmp_path: Path, writer: Callable[[Path, Path], Callable[[], None]]
):
    """Given a file that is mapped, or has a name outside of the tree, when it is written that way, then it is seen."""
    async with tree(tmp_path) as t:
        write = writer(t.root / "there", tmp_path)
        await t.watch.see_all()
        before = t.seen[b"there"]
        write()
        await t.watch.see_all(unreported=True)
        assert t.seen[b"there"].chunks != before.chunks
        assert t.whole() == 1


async def test_catching_up_after_an_overflow_scans_the_whole_tree(tmp_path: Path):
    async with tree(tmp_path, lambda t: _watching(Overflowing(t.root, t.store.ignored))) as t:
        (t.root / "lost event").write_text("x")
        await t.watch.catch_up()
        assert b"lost event" in t.seen
