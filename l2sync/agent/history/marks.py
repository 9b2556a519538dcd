"""Records where this host's deployments begin and end, and tells the peers (decision 148)."""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Literal

import msgspec
import trio
from msgspec.structs import replace

from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import CallFailed
from l2sync.modtree import ROOT, TreePath, ancestors
from l2sync.modtree.replicas import lineage
from l2sync.schema.history import MAX_LABEL
from l2sync.schema.status import ProblemInfo
from l2sync.store.index.deployment_marks import MAX_MARK_SIZE, Mark, read_marks
from l2sync.store.index.index import Index

from .calls import MarkCall
from .work import short_id

_TELLING_S = 1.0
"""How long a command waits for the peers to store its mark."""
_MAX_UNTOLD = 64


class Marks:
    """The marks of all trees. A mark that can't be stored or sent is dropped: pauses then tell the deployments."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._flushed = dict[str, int]()
        self._untold, self._to_tell = trio.open_memory_channel[tuple[str, Mark]](_MAX_UNTOLD)
        self.interrupted: dict[str, list[Mark]] = {tree: [] for tree in driver.tree_executors}
        """By tree: the restores that an earlier run of the agent has left half done."""
        driver.peer_calls.serve(MarkCall, self._receive)

    async def load(self) -> None:
        """Find what an earlier run has left open. Its locks have ended with it."""
        for tree, executor in self._driver.tree_executors.items():
            with suppress(sqlite3.Error):
                marks, counter = await executor.worker.run(partial(_read, executor.store.index))
                for mark in marks:
                    if mark.host != self._driver.node.ctx.name or mark.last is not None:
                        continue
                    if mark.kind == "lock":
                        self._record(tree, replace(mark, last=max(counter, mark.first)))
                    else:
                        self.interrupted[tree].append(mark)

    async def run(self) -> None:
        """Send the marks for which no command waits, until cancelled."""
        async for tree, mark in self._to_tell:
            await self._tell(tree, mark)

    def problems(self) -> Iterator[ProblemInfo]:
        """The interrupted restores, for the status."""
        for tree, marks in self.interrupted.items():
            for mark in marks:
                remedy = f"finish it with `{mark.command}`, or take it back with `l2sync undo {mark.id}`"
                text = f"{tree}: {'an' if mark.kind == 'undo' else 'a'} {mark.kind} was interrupted and is half done"
                yield ProblemInfo("restore", f"{text}: {remedy}", tree)

    def new(self, tree: str, kind: Literal["flush", "lock", "undo", "restore"], **facts: Any) -> Mark:
        """The mark of a span that begins now. It is not recorded yet."""
        host, counter, now = self._driver.node.ctx.name, self._driver.node.trees[tree].write_counter, time.time_ns()
        name = facts.pop("id", None) or short_id(host, tree, counter.counter, now)
        return Mark(name, host, kind, now // 1_000_000, lineage(counter.replica), counter.counter, **facts)

    def flushed(self, tree: str) -> None:
        """Later writes belong to other deployments."""
        mark = self.new(tree, "flush")
        if mark.first != self._flushed.get(tree, 0):
            self._flushed[tree] = mark.first
            self._record(tree, replace(mark, last=mark.first))

    def begin_lock(self, tree: str, paths: Sequence[TreePath], label: str, name: str | None) -> Mark:
        """Later writes are a lock's. ``name``: its id in another tree."""
        entries = self._driver.node.trees[tree].tree
        nearest = (filter(None, map(entries.get, (path, *ancestors(path)))) for path in paths)
        owners = {next((entry.uid for entry in above if not entry.deleted), 0) for above in nearest}
        mark = self.new(
            tree, "lock", id=name, label=label[:MAX_LABEL], paths=tuple(paths), owners=tuple(sorted(owners))
        )
        if len(msgspec.msgpack.encode(mark)) > MAX_MARK_SIZE - 16:
            mark = replace(mark, paths=(ROOT,), owners=mark.owners[:16])
        self._store(tree, mark)
        return mark

    def begin_restore(self, tree: str, mark: Mark, replicas: Sequence[int]) -> Mark:
        """A restore is about to commit these replicas' writes. If it repeats an interrupted one, it continues that."""
        mark = replace(mark, replicas=tuple(replicas))
        for earlier in self.interrupted[tree]:
            if earlier.command == mark.command:
                mark = replace(mark, id=earlier.id, at_ms=earlier.at_ms, replicas=(*earlier.replicas, *replicas))
        self._record(tree, mark)
        return mark

    async def end(self, tree: str, mark: Mark) -> None:
        """End a span, and wait a moment for the peers to know."""
        self._store(tree, mark := self._ended(tree, mark))
        if mark.last != mark.first:
            await self._tell(tree, mark)

    def abandon(self, tree: str, mark: Mark) -> None:
        """End a lock's span without waiting."""
        self._record(tree, self._ended(tree, mark))

    def settle(self, tree: str, done: Mark) -> None:
        """A restore has ended, which may have finished an interrupted one, or taken it back."""
        for mark in [mark for mark in self.interrupted[tree] if mark.command == done.command or mark.id == done.undoes]:
            self.interrupted[tree].remove(mark)
            if mark.id != done.id:
                self._record(tree, replace(mark, last=mark.first))

    def _ended(self, tree: str, mark: Mark) -> Mark:
        return replace(mark, last=self._driver.node.trees[tree].write_counter.counter)

    def _record(self, tree: str, mark: Mark) -> None:
        self._store(tree, mark)
        if mark.kind != "lock" or mark.last != mark.first:
            with suppress(trio.WouldBlock):
                self._untold.send_nowait((tree, mark))

    def _store(self, tree: str, mark: Mark) -> None:
        executor = self._driver.tree_executors.get(tree)
        if executor is not None and not executor.worker.closed:
            executor.worker.post(partial(executor.store.index.undo_log.put_mark, mark), lambda _: None)

    async def _tell(self, tree: str, mark: Mark) -> None:
        shared = self._driver.node.trees[tree]
        peers = [peer.name for peer, _ in self._driver.node.ctx.sharing(shared)]
        await self._driver.peer_calls.call_all(MarkCall(tree, shared.tag, mark), type(None), peers, _TELLING_S)

    async def _receive(self, call: MarkCall) -> None:
        mark, shared = call.mark, self._driver.node.trees.get(call.tree)
        if shared is None or shared.tag != call.tag:
            raise CallFailed("it lacks this tree, or has other options for it")
        if mark.host == self._driver.node.ctx.name or len(msgspec.msgpack.encode(mark)) > MAX_MARK_SIZE:
            raise CallFailed("the mark is malformed")
        if mark.last is None and mark.kind == "lock":
            return
        self._store(call.tree, mark)
        if mark.last is not None and mark.command:
            self.settle(call.tree, mark)


def _read(index: Index) -> tuple[list[Mark], int]:
    has_table = index.execute("SELECT 1 FROM sqlite_master WHERE name='deployment_mark'").fetchone()
    return read_marks(index.execute) if has_table else [], index.counter
