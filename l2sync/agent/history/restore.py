"""Carries out a point-in-time restore: all content is staged first, and then committed in portions (decision 148)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Container, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from typing import cast

import trio

from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import CallFailed
from l2sync.base.display_path import display_path
from l2sync.modtree import SHORTEST_CHUNK, Chunk, Entry, Kind, TreePath, directories_above, is_zeros
from l2sync.modtree.packed_entries import NO_ENTRIES, PackedEntries
from l2sync.node import api
from l2sync.node.api.requests import CommitRestoreRequest, IssueRestoreRequest, RestoreWrite
from l2sync.store.history.kept_content import WantedChunk

from .cluster import ClusterHistory
from .local import clamped
from .plan import Phase, Plan, Step

_PORTION = 2000
"""Steps in one commit. The node's loop handles them at once, and sends them while the next ones are committed."""
_MAX_PORTIONS = 128
"""Each holds descriptors while it is staged, so a larger restore has larger portions."""
_CONCURRENT_FETCHES = 3
_POLL_S, _IDLE_POLLS = 0.005, 10
NOT_KEPT = "no host that could be asked keeps this version"


class Interrupted(Exception):
    """The node can't go on with a restore. The text says why."""


@dataclass(slots=True)
class _Portion:
    key: api.BatchKey
    steps: list[Step]
    entries: PackedEntries = NO_ENTRIES


class Restore:
    """One restore. ``numbers`` yields unused numbers for its batches. Methods raise Paused, and the index's errors."""

    def __init__(self, driver: Driver, tree: str, cluster: ClusterHistory, plan: Plan, numbers: Iterator[int]) -> None:
        self._driver, self._tree, self._cluster, self._plan, self._numbers = driver, tree, cluster, plan, numbers
        self._executor = driver.tree_executors[tree]
        self._run, self._store = self._executor.worker.run, self._executor.store
        self._follows = driver.node.trees[tree].unsent.pointers.pending
        """Whether the files must not overtake earlier pointers, such as the rename of their directory."""
        switches = (Phase.RENAMED_FILES, Phase.LINKS)
        self._has_pointers = self._follows or any(
            step.phase in switches or (step.phase is Phase.DELETIONS and step.wanted) for step in plan.pending()
        )

    async def locate(self) -> None:
        """Find a host for the content of each step, without fetching it. Steps without one fail."""
        for steps in self._divided():
            files = [(step, list(_chunks(step.content))) for step in steps if step.content is not None]
            hashes = [one.hash for _, chunks in files for one in chunks]
            live = await self._run(partial(self._store.index.find_chunks, hashes))
            probes = [(step, one) for step, chunks in files for one in _samples(chunks, live)]
            hosts = dict[int, str]()

            async def note(host: str, found: list[tuple[int, bytes]], hosts: dict[int, str] = hosts) -> None:
                hosts.update((number, host) for number, _ in found)

            await self._cluster.fetch({at: one for at, (_, one) in enumerate(probes)}, note, probe=True)
            self._note_sources(steps, ((step, hosts.get(at)) for at, (step, _) in enumerate(probes)))
        await trio.to_thread.run_sync(self._plan.fail, {})
        await self._check_openings()

    async def _check_openings(self) -> None:
        """Keep the directories closed in which the plan may have missed a file."""
        for top in self._plan.openings():
            if reason := await self._cluster.why_closed(top, self._plan.past.at_ms) or await self._arrival_in(top):
                self._plan.keep_closed(top, reason)

    async def _arrival_in(self, top: TreePath) -> str:
        try:
            changed = (await self._cluster.past(top, self._cluster.began_ms, [self._cluster.own_name])).images
        except CallFailed as error:
            return str(error)
        tree, steps = self._driver.node.trees[self._tree].tree, self._plan.steps
        for entry in filter(None, map(tree.get, changed)):
            wanted = steps[entry.path].wanted if entry.path in steps else None
            if entry.kind not in (Kind.DIR, Kind.TOMBSTONE) and not (wanted and wanted.same_content(entry)):
                return f"{display_path(entry.path)} was written meanwhile"
        return ""

    def _note_sources(self, steps: list[Step], hosts: Iterable[tuple[Step, str | None]]) -> None:
        for step in steps:
            step.source = "" if step.content is None else self._cluster.own_name
        for step, host in hosts:
            if host is None:
                step.error = step.error or NOT_KEPT
            step.source = "" if step.error else host or ""

    def _divided(self) -> Iterator[list[Step]]:
        """The portions. Links, deletions and openings begin new ones, because they depend on earlier results."""
        pending = self._plan.pending()
        size = max(_PORTION, len(pending) // _MAX_PORTIONS)
        for _, same in groupby(pending, lambda step: max(step.phase, Phase.RENAMED_FILES)):
            steps = list(same)
            yield from (steps[at : at + size] for at in range(0, len(steps), size))

    async def apply(self, on_staged: Callable[[list[int]], Awaitable[None]]) -> None:
        """Carry out the steps. Raises Interrupted before anything has changed; later errors are those of steps.

        ``on_staged`` gets the replica ids of the writes before the first is committed.
        """
        session = self._driver.node.cluster.session
        portions = [_Portion((session, next(self._numbers)), steps) for steps in self._divided()]
        try:
            await self._stage_all(portions)
            await trio.to_thread.run_sync(self._plan.fail, {})
            await on_staged([portion.entries[0].dot[0] for portion in portions])
            for at, portion in enumerate(portions):
                later = (step for one in portions[at + 1 :] for step in one.steps)
                if portion.steps[0].phase is Phase.OPENINGS:
                    await self._check_openings()
                began = trio.current_time()
                if errors := await self._commit(portion):
                    await trio.to_thread.run_sync(self._plan.fail, errors, later)
                if len(portion.steps) >= _PORTION and portion is not portions[-1]:
                    await self._yield_disk(trio.current_time() - began)
        finally:
            for portion in () if self._executor.worker.closed else portions:
                self._executor.carry_out(api.Discard(self._tree, portion.key))

    async def _yield_disk(self, timeout_s: float) -> None:
        """Wait until the tree's thread is idle. It also reads what is sent, so peers would else begin late."""
        with trio.move_on_after(timeout_s):
            idle = 0
            while idle < _IDLE_POLLS:
                await trio.sleep(_POLL_S)
                idle = 0 if self._executor.worker.waiting else idle + 1

    async def _stage_all(self, portions: list[_Portion]) -> None:
        limiter = trio.CapacityLimiter(_CONCURRENT_FETCHES)
        try:
            async with trio.open_nursery() as nursery:
                for portion in portions:
                    issue = partial(IssueRestoreRequest, tree=self._tree, writes=list(map(self._write, portion.steps)))
                    portion.entries = cast(PackedEntries, await self._ask(issue))
                    nursery.start_soon(self._stage, portion, limiter)
        except ExceptionGroup as group:
            raise group.exceptions[0] from None

    async def _stage(self, portion: _Portion, limiter: trio.CapacityLimiter) -> None:
        async with limiter:
            files = [(step, one) for step in portion.steps if step.wanted for one in _chunks(step.wanted)]
            wanted = list({one.hash: one for _, one in files}.values())
            chunks = [Chunk(one.hash, one.length) for one in wanted]
            prepare = self._store.prepare_in_steps(portion.key, portion.entries, chunks)
            while (staged := await self._run(prepare)) is None:
                pass
            hosts: dict[bytes, str | None] = {wanted[number].hash: None for number in staged.missing}

            async def store(host: str, found: list[tuple[int, bytes]]) -> None:
                hosts.update((wanted[number].hash, host) for number, _ in found)
                await self._run(partial(self._store.store, portion.key, found))

            await self._cluster.fetch({number: wanted[number] for number in staged.missing}, store)
            for step in portion.steps:
                step.error = step.error or staged.failed.get(step.path, "")
            self._note_sources(portion.steps, ((step, hosts[one.hash]) for step, one in files if one.hash in hosts))

    async def _commit(self, portion: _Portion) -> dict[TreePath, str]:
        entries = portion.entries.select([not step.error for step in portion.steps])
        writes = [self._write(step) for step in portion.steps if not step.error]
        is_final = portion.steps[0].phase is Phase.OPENINGS
        assumed = {path: self._plan.directory(path, is_final) for path in directories_above(entries.paths)}
        try:
            arguments = self._tree, portion.key, writes, entries, assumed
            errors = await self._ask(lambda number: CommitRestoreRequest(number, *arguments)) if writes else {}
        except Interrupted as error:
            return dict.fromkeys(entries.paths, str(error))
        return cast(dict[TreePath, str], errors)

    def _write(self, step: Step) -> RestoreWrite:
        if step.phase is Phase.DELETIONS:
            is_pointer = self._has_pointers
        else:
            is_pointer = step.phase is Phase.RENAMED_FILES or (step.phase is Phase.FILES and self._follows)
        return RestoreWrite(step.path, step.wanted, step.old, is_pointer)

    async def _ask(self, make: Callable[[int], api.Request]) -> object:
        _, answer = await self._driver.ask(make)
        if not answer.ok:
            raise Interrupted(answer.detail)
        return answer.data


def _chunks(entry: Entry) -> Iterator[WantedChunk]:
    file, offset = (entry.path, entry.size, clamped(entry.mtime_ns)), 0
    if (only := entry.only_hash) is not None:
        yield WantedChunk(*file, 0, entry.size, only)
    elif entry.kind is Kind.FILE:
        for chunk, times in entry.chunk_runs():
            yield WantedChunk(*file, offset, chunk.length, chunk.hash)
            offset += chunk.length * times


def _samples(chunks: list[WantedChunk], live: Container[bytes]) -> list[WantedChunk]:
    """The first and the last chunk of a file that have to come from a kept version."""
    needed = [one for one in chunks if one.hash not in live]
    if len(chunks) > 1 or chunks[0].length >= SHORTEST_CHUNK:
        needed = [one for one in needed if not is_zeros(Chunk(one.hash, one.length))]
    return needed[:1] + needed[1:][-1:]
