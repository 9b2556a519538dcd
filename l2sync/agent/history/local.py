"""This host's knowledge of the past, for its own users and for peers."""

from __future__ import annotations

import os
import sqlite3
import time
from collections.abc import Callable
from functools import cache, partial
from itertools import accumulate
from typing import TypeVar

import msgspec
import trio
from msgspec.structs import replace

from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import CallFailed
from l2sync.agent.runtime.tree_executor import TreeExecutor
from l2sync.base.error_text import reason_of
from l2sync.modtree import InvalidPath, Kind, TreePath, directories_above, tree_path
from l2sync.modtree.chunk_lengths import MOST_CHUNK
from l2sync.modtree.codec import KIND_AT
from l2sync.schema.history import MAX_DEPLOYMENTS, Deployment
from l2sync.schema.wording import date_time
from l2sync.store import Paused
from l2sync.store.index.undo_log import UndoLog
from l2sync.store.owners.accounts import TIMEOUT, Lookups
from l2sync.store.owners.name_service import AccountId

from .calls import (
    MAX_PAGE_SIZE,
    ChunksCall,
    DeploymentsCall,
    DeploymentsPage,
    PastCall,
    PastPage,
    TreeCall,
    UndoCall,
    UnindexedCall,
    VersionsCall,
    VersionsPage,
)
from .deployments import DeploymentLog
from .past import ALONE, OutOfReach, Past, last_loss, past_of

_T = TypeVar("_T")
_MAX_THREADS = 4
_ERRORS = (Paused, OSError, ValueError, InvalidPath, sqlite3.Error)


class LocalHistory:
    """Reads undo logs and kept versions. Methods raise CallFailed. ``max_rate``: bytes per second for content."""

    def __init__(self, driver: Driver, max_rate: Callable[[], int | None]) -> None:
        self._driver, self._max_rate = driver, max_rate
        self._threads, self._pacing = trio.CapacityLimiter(_MAX_THREADS), trio.Lock()
        self._accounts = Lookups()
        driver.peer_calls.serve(PastCall, self._past_page)
        driver.peer_calls.serve(UndoCall, self._undo_page)
        driver.peer_calls.serve(DeploymentsCall, self._own_deployments)
        driver.peer_calls.serve(VersionsCall, self.versions)
        driver.peer_calls.serve(UnindexedCall, self.unindexed)
        driver.peer_calls.serve(ChunksCall, self._paced_chunks)

    def _executor(self, call: TreeCall) -> TreeExecutor:
        shared = self._driver.node.trees.get(call.tree)
        if shared is None or shared.tag != call.tag:
            raise CallFailed("it lacks this tree, or has other options for it")
        return self._driver.tree_executors[call.tree]

    async def _in_thread(self, work: Callable[[], _T]) -> _T:
        try:
            return await trio.to_thread.run_sync(work, abandon_on_cancel=True, limiter=self._threads)
        except _ERRORS as error:
            raise CallFailed(reason_of(error)) from None
        except OutOfReach as error:
            raise CallFailed(f"its history begins at {date_time((error.first_ms + 1000) * 1_000_000)}") from None

    async def _read_deployments(self, call: TreeCall, read: Callable[[DeploymentLog], _T]) -> _T:
        log = await self._log_of(self._executor(call))

        def in_snapshot() -> _T:
            with log.snapshot() as snapshot:
                return read(DeploymentLog(snapshot, call.tree, cache(self._user_name)))

        return await self._in_thread(in_snapshot)

    def _user_name(self, uid: int) -> str:
        found = self._accounts.ask(AccountId("user", uid), TIMEOUT).found
        return str(uid) if found is None else found[0].decode(errors="replace")

    async def deployments(self, call: DeploymentsCall, author: str | None = None) -> list[Deployment]:
        """The last deployments of a host (None: of all), newest first."""
        limits = min(call.limit, MAX_DEPLOYMENTS), call.each
        return await self._read_deployments(
            call, lambda log: log.latest(author, tree_path(call.path), call.since_ms, *limits)
        )

    async def _own_deployments(self, call: DeploymentsCall) -> DeploymentsPage:
        found = await self.deployments(call, self._driver.node.ctx.name)
        sizes = accumulate(len(msgspec.msgpack.encode(deployment)) for deployment in found)
        return DeploymentsPage(found[: sum(size <= MAX_PAGE_SIZE for size in sizes)], time.time_ns() // 1_000_000)

    async def undo(self, call: UndoCall, author: str | None = None) -> PastPage | None:
        """The whole result of an `UndoCall`, for a deployment of a host (None: of any)."""

        def read(log: DeploymentLog) -> PastPage | None:
            work = log.find(call.id, author, call.is_marked)
            summary = work and log.summary(work)
            return PastPage(log.past(work), None, summary) if work and summary else None

        return await self._read_deployments(call, read)

    async def _undo_page(self, call: UndoCall) -> PastPage | None:
        whole = await self.undo(call, self._driver.node.ctx.name)
        return whole and await self._in_thread(partial(_page, whole, call.start))

    async def _log_of(self, executor: TreeExecutor) -> UndoLog:
        try:
            await executor.worker.run(executor.store.index.undo_log.prepare_reading)
        except _ERRORS as error:
            raise CallFailed(reason_of(error)) from None
        return executor.store.index.undo_log

    async def past(self, call: PastCall) -> Past:
        """The whole result of a `PastCall`."""
        log = await self._log_of(self._executor(call))

        def read() -> Past:
            path = tree_path(call.path)
            with log.snapshot() as snapshot:
                if (at_ms := last_loss(snapshot.rows(), path) if call.at_ms is None else call.at_ms) is None:
                    raise CallFailed("its history has no earlier state of this path")
                past = past_of(snapshot.rows(), path, at_ms)
                # What protected the paths must come from the same moment: a user may open a directory right after it.
                unchanged = directories_above(past.images) - past.images.keys()
                past.images |= {one: snapshot.image(one) for one in sorted(unchanged)}
            return past

        return await self._in_thread(read)

    async def _past_page(self, call: PastCall) -> PastPage:
        past = await self.past(call)
        past.unshared = set()
        if self._driver.node.trees[call.tree].sends_only:  # its log lacks all changes of other hosts
            past.presence = min(past.presence, ALONE)
        image = past.images.get(TreePath(call.path), b"")
        if self._executor(call).store.ignore_rules.exclude and (len(image) <= KIND_AT or image[KIND_AT] != Kind.FILE):
            raise CallFailed("it has only a part of the tree")
        return await self._in_thread(partial(_page, PastPage(past), call.start))

    async def versions(self, call: VersionsCall) -> VersionsPage:
        """The reply to a `VersionsCall`."""
        history = self._executor(call).store.history

        def read() -> VersionsPage:
            page, size = VersionsPage([]), 0
            for kept in history.versions(tree_path(call.path)):
                if size > MAX_PAGE_SIZE and kept.kept_ns > page.versions[-1][-1]:
                    return replace(page, rest=kept.kept_ns)
                if kept.kept_ns >= call.since_ns:
                    numbers = kept.size, clamped(kept.mtime_ns), kept.kept_ns
                    page.versions.append((kept.path, os.fsdecode(kept.id), kept.kind.name.lower(), *numbers))
                    size += len(kept.path) + 128
            return page

        return await self._in_thread(read)

    async def unindexed(self, call: UnindexedCall) -> list[bytes]:
        """The reply to an `UnindexedCall`."""
        executor = self._executor(call)
        try:
            find = partial(executor.store.history.unindexed_file, tree_path(call.path), call.since_ns)
            return [] if (path := await executor.worker.run(find)) is None else [path]
        except _ERRORS as error:
            raise CallFailed(reason_of(error)) from None

    async def chunks(self, call: ChunksCall) -> list[bytes | None]:
        """The reply to a `ChunksCall`."""
        executor = self._executor(call)
        if sum([abs(one.length) for one in call.chunks]) > MOST_CHUNK:
            raise CallFailed("too much content was asked for at once")
        try:
            found = await executor.worker.run(lambda: executor.store.history.read_chunks(call.chunks, call.search))
        except _ERRORS as error:
            raise CallFailed(reason_of(error)) from None
        return [data and data[call.skip : call.skip + call.count] for data in found]

    async def _paced_chunks(self, call: ChunksCall) -> list[bytes | None]:
        found = await self.chunks(call)
        if rate := self._max_rate():
            async with self._pacing:
                await trio.sleep(sum(map(len, filter(None, found))) / rate)
        return found


def _page(whole: PastPage, start: bytes) -> PastPage:
    """The paths from ``start`` on, as far as they fit a reply."""
    past, images, size, rest = whole.past, dict[TreePath, bytes](), 0, None
    for path in sorted(path for path in past.images if path >= start):
        size += 3 * len(path) + len(past.images[path]) + len(past.results.get(path, b""))
        if size > MAX_PAGE_SIZE and images:
            rest = path
            break
        images[path] = past.images[path]
    results = {path: past.results[path] for path in images if path in past.results}
    part = replace(past, images=images, results=results, remade=past.remade & images.keys())
    return replace(whole, past=part, rest=rest)


def clamped(mtime_ns: int) -> int:
    """The nearest time that MessagePack can carry."""
    return max(-(1 << 63), min(mtime_ns, 1 << 63))
