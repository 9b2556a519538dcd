"""Plans restores and carries them out, one at a time."""

from __future__ import annotations

import itertools
import sqlite3
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial

import outcome
import trio

from l2sync.agent.history.cluster import ClusterHistory
from l2sync.agent.history.local import LocalHistory
from l2sync.agent.history.past import Past
from l2sync.agent.history.plan import Phase, Plan
from l2sync.agent.history.report import plan_id, report, undo_warnings, unkeepable
from l2sync.agent.history.restore import Interrupted, Restore
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.tree_watch import TreeWatch
from l2sync.base.error_text import reason_of
from l2sync.modtree import TreePath, directories_above, original_path
from l2sync.node.api.requests import IssueRestoreRequest
from l2sync.node.convergence.restore_commits import obstacle
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.schema.history import RestorePlan
from l2sync.schema.status import Status
from l2sync.store import Paused
from l2sync.store.history.restore import HEARD_MARGIN_S
from l2sync.store.index.undo_log import RowKind

from .kept_versions import absent_hosts
from .path_names import Refusal

_POLL_S = 0.02
_SETTLING_S = 60.0
FIRST_BATCH = 1 << 32
"""Above the numbers of all batches that are sent."""
_PARTIAL = "this host has only a part of the tree (exclude): restore on a host that has all of it"


def _is_unsettled(shared: SharedTree) -> bool:
    """Whether changes have no versions yet, but will get them by themselves."""
    return bool(shared.found or shared.local_only.known) and obstacle(shared) is None


class RestoreRuns:
    """What all requests that change a tree back have in common. Methods raise Refusal."""

    def __init__(
        self, driver: Driver, watches: Mapping[str, TreeWatch], local: LocalHistory, status: Callable[[], Status]
    ) -> None:
        self._driver, self._watches, self._local, self._status = driver, watches, local, status
        self._numbers = itertools.count(FIRST_BATCH)
        self._submit, self._submitted = trio.open_memory_channel[Callable[[], Awaitable[None]]](0)

    async def run(self) -> None:
        """Carry out restores, one at a time, until cancelled. Here no client that disconnects leaves one half done."""
        async for job in self._submitted:
            await job()

    async def detached(self, restore: Callable[[], Awaitable[RestorePlan]]) -> RestorePlan:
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

    def cluster(self, tree: str) -> ClusterHistory:
        return ClusterHistory(self._driver, self._local, tree, absent_hosts(self._status(), tree))

    async def begin(self, tree: str) -> ClusterHistory:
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
        return self.cluster(tree)

    async def restore(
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
