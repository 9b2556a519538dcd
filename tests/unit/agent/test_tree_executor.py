"""The executor of a tree: scans that run in parts, what a commit of its own touches, and the end."""

from __future__ import annotations

import errno
import os
import threading
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import msgspec
import pytest
import trio
from structlog.testing import capture_logs

from l2sync.agent.runtime import long_preparations
from l2sync.base.wakeups import Wake
from l2sync.modtree import Target, TreePath, to_entry
from l2sync.node import api
from l2sync.node.api.effects import DiskRequest
from l2sync.store.index.index import Index
from l2sync.store.scan import incremental_scan
from l2sync.store.staging import prepare

from .fakes import until
from .test_tree_watch import Tree

MS = 1_000_000


class AskingTree(Tree):
    """Asks for the next portion, as a node does."""

    def report(self, event: api.DiskEvent) -> None:
        super().report(event)
        if isinstance(event, api.Observed) and event.more:
            self.tree_executor.carry_out(api.ContinueScan("t"))


async def looking_around(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ended: list[int | Exception]) -> AskingTree:
    """A tree in which a look at a new directory of twenty entries has begun; ``ended`` will hear of its end."""
    monkeypatch.setattr(incremental_scan, "PORTION", 5)
    tree = AskingTree(tmp_path)
    await tree.open()
    tree.tree_executor.scans.begin(None)
    await until(tree.whole)
    for number in range(10):
        (tree.root / f"new/d{number}").mkdir(parents=True)
        (tree.root / f"new/d{number}/f").write_text("text")
    tree.events.clear()
    tree.tree_executor.scans.begin([TreePath(b"new")], ended.append)
    tree.tree_executor.carry_out(api.Rescan("t", (), 7))
    return tree


async def test_a_look_at_new_directories_ends_once_and_with_all_portions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ended: list[int | Exception] = []
    tree = await looking_around(tmp_path, monkeypatch, ended)
    await until(lambda: any(event.number for event in tree.of(api.Observed)))
    assert len(tree.of(api.Observed)) > 2 and tree.whole() == 0 and len(tree.seen) == 22
    assert len(ended) == 1 and ended[0] in (21, 22)  # with the root, or without
    numbers = [event.number for event in tree.events if isinstance(event, api.Observed)]
    assert numbers == [0] * (len(numbers) - 1) + [7], "it is answered when all is told"
    await tree.worker.run(tree.store.close)
    await tree.worker.close()


async def test_a_scan_of_the_whole_tree_follows_a_scan_in_parts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ended: list[int | Exception] = []
    tree = await looking_around(tmp_path, monkeypatch, ended)
    tree.tree_executor.scans.begin(None, ended.append)
    await until(lambda: len(ended) == 2)
    assert tree.whole() == 1 and len(tree.seen) == 22
    await tree.worker.run(tree.store.close)
    await tree.worker.close()


async def test_a_large_batch_is_staged_in_steps_that_only_other_work_overtakes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(long_preparations, "MIN_SIZE", 1)
    monkeypatch.setattr(prepare, "STEP", 1)
    tree = Tree(tmp_path)
    await tree.open()
    (tree.root / "large").write_bytes(os.urandom(1 << 19))
    seen = await tree.worker.run(lambda: tree.store.scan(None))
    known = [to_entry(one, None, tree.store.replica, number, "here") for number, one in enumerate(seen, 1)]
    await tree.worker.run(lambda: tree.store.persist(known, len(known)))
    copy = to_entry(msgspec.structs.replace(seen[-1], path=TreePath(b"copy")), None, 7, 1, "other")
    tree.events.clear()
    tree.tree_executor.carry_out(api.Prepare("t", (1, 1), (copy,), tuple(copy.chunk_list())))
    tree.tree_executor.carry_out(api.Commit("t", (1, 1), (Target(copy, None),)))
    tree.tree_executor.carry_out(api.ReadChunks("t", (2, 2), ()))
    await until(lambda: bool(tree.of(api.Committed)))
    assert [type(event) for event in tree.events] == [api.ChunksRead, api.Prepared, api.Committed]
    assert (tree.root / "copy").read_bytes() == (tree.root / "large").read_bytes()
    await tree.worker.run(tree.store.close)
    await tree.worker.close()


async def test_what_was_replaced_is_freed_behind_the_next_look(tmp_path: Path) -> None:
    tree, steps = Tree(tmp_path), list[str]()
    await tree.open()

    class Freeing:
        waiting = True

        def finish(self) -> None:
            steps.append("freed")
            self.waiting = False

    tree.tree_executor.scans.begin(None)
    await until(tree.whole)
    tree.store.freeing = Freeing()
    tree.tree_executor.scans.begin([TreePath(b"")], lambda result: steps.append("looked"))
    await until(lambda: len(steps) == 2)
    tree.tree_executor.scans.begin([TreePath(b"")], lambda result: steps.append("looked"))
    await until(lambda: len(steps) == 3)
    assert steps == ["looked", "freed", "looked"]
    await tree.worker.run(tree.store.close)
    await tree.worker.close()


async def test_a_look_that_ends_with_the_worker_frees_nothing(tmp_path: Path) -> None:
    tree, steps = Tree(tmp_path), list[str]()
    await tree.open()
    tree.store.freeing = SimpleNamespace(waiting=True, finish=lambda: steps.append("freed"))
    tree.tree_executor.scans.begin([TreePath(b"")], lambda result: steps.append("looked"))
    tree.tree_executor.jobs.end()
    await tree.worker.close()
    await until(lambda: len(steps) == 1)
    assert steps == ["looked"] and tree.worker.waiting == 0
    tree.store.close()


async def test_what_ends_while_the_agent_does_asks_for_nothing_after_the_stores_end(tmp_path: Path) -> None:
    tree = Tree(tmp_path)
    await tree.open()
    (tree.root / "f").write_text("seen by the last scan")
    tree.tree_executor.scans.begin(None)
    tree.tree_executor.jobs.end()
    await tree.worker.run(tree.store.close)
    await tree.worker.close()
    assert tree.events == []


async def test_what_was_queued_when_the_agent_ended_is_no_fault(tmp_path: Path) -> None:
    with capture_logs() as logs:
        tree = Tree(tmp_path)
        await tree.open()
        held = threading.Event()
        tree.worker.post(lambda: held.wait(10), lambda _: None)
        for number in range(3):
            tree.tree_executor.carry_out(api.Discard("t", (1, number)))
        tree.tree_executor.scans.begin(None)
        tree.tree_executor.jobs.end()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(tree.worker.finish, tree.store.close)
            await trio.sleep(0.02)
            held.set()
        await tree.worker.close()
        await until(lambda: tree.worker.waiting == 0)
    assert [entry for entry in logs if entry["log_level"] not in ("debug", "info")] == []


async def test_what_a_failed_commit_has_put_in_place_is_told_before_what_a_look_finds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tree = Tree(tmp_path)
    await tree.open()
    tree.tree_executor.scans.begin(None)
    await until(tree.whole)
    (tree.root / "d").mkdir()
    seen = await tree.worker.run(lambda: tree.store.scan([TreePath(b"d")]))
    (tree.root / "d").rmdir()
    await tree.worker.run(lambda: tree.store.scan([TreePath(b"d")]))
    target = Target(entry=to_entry(seen[-1], None, 7, 1, "other"), expected=None)
    with monkeypatch.context() as broken:
        broken.setattr(Index, "put", lambda *_, **__: (_ for _ in ()).throw(OSError(errno.EIO, "Input/output error")))
        tree.tree_executor.carry_out(api.Commit("t", (1, 1), (target,)))
        await until(lambda: bool(tree.of(api.Committed)))
    tree.tree_executor.jobs.set_paused(None)
    (tree.root / "d" / "mine").write_text("a user's")
    tree.events.clear()

    tree.tree_executor.scans.begin(None)
    await until(tree.whole)

    _rules, adopted, observed = tree.events
    assert isinstance(adopted, api.Adopted) and [one.author for one in adopted.applied] == ["other"]
    assert isinstance(observed, api.Observed) and b"d/mine" in {one.path for one in observed.observations}
    await tree.worker.run(tree.store.close)
    await tree.worker.close()


async def with_small_batch(tmp_path: Path) -> tuple[Tree, list[DiskRequest]]:
    """A scanned tree, and the requests with which a node has a new file staged and committed in it."""
    tree = Tree(tmp_path)
    await tree.open()
    tree.tree_executor.scans.begin(None)
    await until(tree.whole)
    (tree.root / "f").write_text("text")
    seen = await tree.worker.run(lambda: tree.store.scan([TreePath(b"f")]))
    (tree.root / "f").unlink()
    await tree.worker.run(lambda: tree.store.scan([TreePath(b"f")]))
    tree.events.clear()
    entry = to_entry(seen[-1], None, 7, 1, "other")
    return tree, [
        api.Prepare("t", (1, 1), (entry,), tuple(entry.chunk_list()), Wake.STAGING.urgency),
        api.Store("t", (1, 1), ((0, b"text"),), Wake.STAGING.urgency),
        api.Commit("t", (1, 1), (Target(entry=entry, expected=None),), True, Wake.COMMITTED.urgency),
    ]


async def test_a_small_batch_takes_one_job_and_one_check_of_the_root(tmp_path: Path) -> None:
    tree, requests = await with_small_batch(tmp_path)
    with patch.object(tree.store.guard, "check", wraps=tree.store.guard.check) as check:
        for request in requests:
            tree.tree_executor.carry_out(request)
        assert tree.worker.waiting == 1
        await until(lambda: bool(tree.of(api.Committed)))
    assert check.call_count == 1
    assert [type(event) for event in tree.events] == [api.Prepared, api.Stored, api.Committed]
    assert (tree.root / "f").read_text() == "text"
    await tree.worker.run(tree.store.close)
    await tree.worker.close()


async def test_each_request_of_a_small_batch_gets_its_reply_when_the_root_is_gone(tmp_path: Path) -> None:
    tree, requests = await with_small_batch(tmp_path)
    tree.root.rename(tmp_path / "away")
    for request in requests:
        tree.tree_executor.carry_out(request)
    await until(lambda: bool(tree.of(api.Committed)))
    assert [type(event) for event in tree.events] == [api.TreePaused, api.Prepared, api.Stored, api.Committed]
    assert isinstance(committed := tree.events[-1], api.Committed) and list(committed.failed) == [b"f"]
    await tree.worker.run(tree.store.close)
    await tree.worker.close()
