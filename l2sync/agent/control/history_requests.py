"""Users' requests about the past: deployments, the versions of the whole cluster, and point-in-time restores."""

from __future__ import annotations

import itertools
import math
import os
import sqlite3
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import outcome
import trio
from msgspec.structs import replace

from l2sync.agent.history.cluster import ClusterHistory, merged_versions
from l2sync.agent.history.local import LocalHistory
from l2sync.agent.history.past import Past
from l2sync.agent.history.plan import Phase, Plan
from l2sync.agent.history.report import plan_id, report, scope_warnings, undo_warnings, unkeepable
from l2sync.agent.history.restore import Interrupted, Restore
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import CallFailed
from l2sync.agent.runtime.tree_watch import TreeWatch
from l2sync.base.display_path import display_path
from l2sync.base.error_text import reason_of
from l2sync.modtree import ROOT, Kind, TreePath, directories_above, original_path, parent
from l2sync.node.api.requests import IssueRestoreRequest
from l2sync.node.convergence.restore_commits import obstacle
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.schema.history import Deployment, DeploymentsQuery, HistoryQuery, RestoreBeforeQuery, RestorePlan
from l2sync.schema.requests import KeptVersion, Restored
from l2sync.schema.status import Status
from l2sync.schema.wording import date_time
from l2sync.store import Paused
from l2sync.store.history.kept import Kept
from l2sync.store.history.restore import HEARD_MARGIN_S
from l2sync.store.index.undo_log import RowKind

from .kept_versions import absent_hosts
from .path_names import PathNames, Refusal

_POLL_S = 0.02
_SETTLING_S = 60.0
FIRST_BATCH = 1 << 32
"""Above the numbers of all batches that are sent."""
_PARTIAL = "this host has only a part of the tree (exclude): restore on a host that has all of it"


def _is_unsettled(shared: SharedTree) -> bool:
    """Whether changes have no versions yet, but will get them by themselves."""
    return bool(shared.found or shared.local_only.known) and obstacle(shared) is None


class HistoryRequests:
    """Answers requests about the past of the trees. Methods raise Refusal."""

    def __init__(
        self,
        driver: Driver,
        watches: Mapping[str, TreeWatch],
        roots: Mapping[str, Path],
        local: LocalHistory,
        status: Callable[[], Status],
    ) -> None:
        self._driver, self._watches, self._roots, self._local, self._status = driver, watches, roots, local, status
        self._naming = PathNames(roots)
        self._numbers = itertools.count(FIRST_BATCH)
        self._submit, self._submitted = trio.open_memory_channel[Callable[[], Awaitable[None]]](0)

    async def run(self) -> None:
        """Carry out restores, one at a time, until cancelled. Here no client that disconnects leaves one half done."""
        async for job in self._submitted:
            await job()

    async def _detached(self, restore: Callable[[], Awaitable[RestorePlan]]) -> RestorePlan:
        done, results = trio.Event(), list[outcome.Outcome[RestorePlan]]()

        async def job() -> None:
            try:
                results.append(outcome.Value(await restore()))
            except Exception as error:
                results.append(outcome.Error(error))
            done.set()

        await self._submit.send(job)
        await done.wait()
        return results[0].unwrap()

    def _cluster(self, tree: str) -> ClusterHistory:
        return ClusterHistory(self._driver, self._local, tree, absent_hosts(self._status(), tree))

    async def answer(self, query: HistoryQuery) -> object:
        """The data of the reply."""
        if isinstance(query, DeploymentsQuery):
            return await self._deployments(query)
        restore = partial(self._restore_before, query)
        return await (restore() if query.dry_run else self._detached(restore))

    async def _deployments(self, query: DeploymentsQuery) -> list[Deployment]:
        name, path = (None, ROOT) if query.where is None else self._naming.tree_or_path(query.where)
        found = list[Deployment]()
        for tree in self._naming.trees(name):
            try:
                found += await self._local.deployments(tree, path, query.since, query.limit)
            except CallFailed as error:
                raise Refusal("failed", f"{tree}: {error}") from None
        if query.where is not None and not found:
            self._naming.refuse_mistyped_tree(query.where)
        latest = sorted(found, key=lambda one: one.first_ms)[-query.limit :]
        return [replace(one, node=self._driver.node.ctx.name) for one in latest]

    async def versions(self, place: tuple[str, TreePath] | None, since: float) -> tuple[list[KeptVersion], list[str]]:
        """The versions on all hosts, of a path or of all trees, and sentences on the hosts that could not be asked."""
        found, warnings = list[KeptVersion](), list[str]()
        for tree, path in [(tree, ROOT) for tree in self._roots] if place is None else [place]:
            found += await (cluster := self._cluster(tree)).versions(self._roots[tree], path, since)
            warnings += cluster.warnings()
        return await trio.to_thread.run_sync(merged_versions, found), sorted(set(warnings))

    async def _restore_before(self, query: RestoreBeforeQuery) -> RestorePlan:
        tree, path = self._naming.find(query.where)
        when = date_time(int(query.before * 1e9))
        if query.before > time.time() + 1:
            raise Refusal("failed", f"{when} is in the future: l2sync log --deployments shows the times of changes")
        cluster, hosts = await self._begin(tree), [query.log_of] if query.log_of else []
        try:
            past = await cluster.past(path, math.ceil(round(query.before * 1000, 2)), hosts)
        except CallFailed as error:
            remedy = "choose a later time, or restore single files: see l2sync versions"
            raise Refusal("failed", f"no host knows what {tree} was at {when} ({error}): {remedy}") from None
        if path not in past.images and path not in self._driver.node.trees[tree].tree:
            raise Refusal("failed", f"{tree} has no synced path {display_path(path)}, and had none at {when}")
        top = self._driver.node.trees[tree].tree.get(path)
        done = await self._restore(tree, path, cluster, past, query.dry_run, query.plan)
        warnings = *done.warnings, *scope_warnings(past, query.log_of or cluster.own_name, top)
        return replace(done, warnings=warnings, node=cluster.own_name)

    async def restore_from_cluster(
        self, tree: str, path: TreePath, version: str | None, here: Sequence[Kept]
    ) -> Restored | list[str]:
        """A restore without a time, unless the versions that are kept ``here`` serve better.

        Returns hints for the case that those fail, too.
        """
        if any(kept.path == path if version is None else os.fsdecode(kept.id) == version for kept in here):
            shared = self._driver.node.trees[tree]
            if version is None and (last := shared.tree.get(path)) and last.host == self._driver.node.ctx.name:
                with suppress(Refusal):  # only peers keep what this host has replaced
                    return await self._restore_remote(tree, path, None)
            return []
        if version is None:
            if (restored := await self._restore_deleted(tree, path, only_whole=bool(here))) is not None:
                return restored
            entry = self._driver.node.trees[tree].tree.get(path)
            if any(parent(kept.path) != parent(path) for kept in here) or (entry and entry.kind is Kind.DIR):
                return ["--before TIME restores a whole directory from all hosts"]
        return await self._restore_remote(tree, path, version)

    async def _restore_deleted(self, tree: str, path: TreePath, only_whole: bool) -> Restored | None:
        """Undo the last deletion of a path. None if no history has it or, with ``only_whole``, if a step would fail."""
        entry = self._driver.node.trees[tree].tree.get(path)
        if entry is None or not (entry.deleted or entry.lingers) or obstacle(self._driver.node.trees[tree]):
            return None
        cluster = await self._begin(tree)
        try:  # the host that deleted it knows best which deletions were made together
            past = await cluster.past(path, None, (entry.host, cluster.own_name))
        except CallFailed:
            return None
        restore = partial(self._restore, tree, path, cluster, past, only_missing=True)
        if only_whole and any(step.error for step in (await restore(True)).steps):
            return None
        return self._restored(await self._detached(restore))

    async def _restore_remote(self, tree: str, path: TreePath, version: str | None) -> Restored | list[str]:
        """Restore a version (None: the newest) that only peers keep. Else the sentences on who could not be asked."""
        cluster = self._cluster(tree)
        found = await cluster.versions(self._roots[tree], path, 0)
        found = merged_versions([one for one in found if one.path_base64 == path and version in (None, one.id)])
        if not found or cluster.own_name in (kept := found[-1]).hosts:
            return cluster.warnings()
        cluster = await self._begin(tree)
        if (entry := self._driver.node.trees[tree].tree.get(path)) is not None and entry.kind is Kind.DIR:
            raise Refusal("failed", f"{display_path(path)}: there is a directory now: move it away first")
        try:
            past = await cluster.past(path, kept.kept_ns // 1_000_000, kept.hosts[:1])
        except CallFailed as error:
            raise Refusal("failed", f"{kept.hosts[0]} keeps this version: restore it there ({error})") from None
        return self._restored(await self._detached(partial(self._restore, tree, path, cluster, past)))

    def _restored(self, done: RestorePlan) -> Restored:
        note = "".join(f"; {warning}" for warning in done.warnings)
        failed = tuple((step.path, step.error + note) for step in done.steps if step.error)
        paths = tuple(step.path for step in done.steps if not step.error)
        return Restored(done.tree, str(self._roots[done.tree]), paths, failed)

    async def _begin(self, tree: str) -> ClusterHistory:
        """Return when the index has all local changes."""
        if obstacle(self._driver.node.trees[tree]) is None:
            try:
                await self._watches[tree].catch_up()
            except Exception as error:
                raise Refusal("failed", f"{tree} cannot be scanned: {reason_of(error)}") from error
            with trio.move_on_after(_SETTLING_S) as waiting:
                while _is_unsettled(self._driver.node.trees[tree]):  # noqa: ASYNC110
                    await trio.sleep(_POLL_S)
            if waiting.cancelled_caught:
                raise Refusal("failed", f"{tree} is being changed on this host: try again when that has ended")
            # This makes all versions final, and its answer follows their writes to the index.
            await self._driver.ask(partial(IssueRestoreRequest, tree=tree, writes=()))
        if (reason := obstacle(self._driver.node.trees[tree])) is not None:
            raise Refusal("failed", reason)
        return self._cluster(tree)

    async def _restore(
        self,
        tree: str,
        path: TreePath,
        cluster: ClusterHistory,
        past: Past,
        dry_run: bool = False,
        expected: str = "",
        only_missing: bool = False,
    ) -> RestorePlan:
        executor, started = self._driver.tree_executors[tree], 0
        mark = partial(executor.store.index.undo_log.mark, RowKind.BOUNDARY)
        try:
            plan = await self._plan(tree, path, past, only_missing)
            restore, digest = Restore(self._driver, tree, cluster, plan, self._numbers), ""
            if dry_run or expected:
                await restore.locate()
                digest = await trio.to_thread.run_sync(plan_id, plan)
            if expected and expected != digest:
                raise Refusal(
                    "changed", "files or hosts have changed since the preview, so nothing was done: try again"
                )
            if not dry_run and plan.pending():
                started = await executor.worker.run(mark)
                await restore.apply()
                with suppress(sqlite3.Error):
                    await executor.worker.run(mark)
        except (Interrupted, Paused, OSError, sqlite3.Error) as error:
            raise Refusal("failed", f"nothing was restored: {reason_of(error)}") from None
        steps = await trio.to_thread.run_sync(report, plan)
        warnings = cluster.warnings() if any(step.error for step in steps) else []
        warnings += undo_warnings(plan, executor.store.options)
        if executor.store.ignore_rules.exclude:
            warnings.append(f"excluded paths stay as they are, because {_PARTIAL}")
        return RestorePlan(tree, path, past.at_ms / 1000, digest, steps, tuple(warnings), not dry_run, started / 1000)

    async def _plan(self, tree: str, path: TreePath, past: Past, only_missing: bool) -> Plan:
        executor = self._driver.tree_executors[tree]
        store, absent = executor.store, absent_hosts(self._status(), tree)
        doubted = min((host for host, at in absent.items() if at + HEARD_MARGIN_S >= past.at_ms / 1000), default=None)

        def read() -> dict[TreePath, bytes]:
            if store.options.copies_aside:  # they are no names of the directory, and await a user's decision
                past.images = {one: image for one, image in past.images.items() if original_path(one) == one}
            past.drop_ignored(store.ignore_rules.in_force())
            rows = store.index.rows({path, *past.images, *directories_above(past.images)})
            return {one: row.packed for one, row in rows.items()}

        plan = await trio.to_thread.run_sync(Plan, path, past, await executor.worker.run(read), doubted, only_missing)
        wanted = [step.wanted for step in plan.pending() if step.wanted is not None]
        refused = await executor.worker.run(partial(store.history.refused, wanted))
        if exclude := store.ignore_rules.exclude:
            refused |= {
                one.path: _PARTIAL for one in plan.pending() if one.phase is Phase.OPENINGS or exclude(one.path)
            }
        await trio.to_thread.run_sync(lambda: plan.fail(refused | unkeepable(plan, store.options)))
        return plan
