"""Users' requests about the past: deployments, the versions of the whole cluster, and point-in-time restores."""

from __future__ import annotations

import math
import time
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import trio
from msgspec.structs import replace

from l2sync.agent.history.cluster import merged_versions
from l2sync.agent.history.local import LocalHistory
from l2sync.agent.history.report import scope_warnings
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import CallFailed
from l2sync.base.display_path import display_path
from l2sync.modtree import ROOT, TreePath
from l2sync.schema.history import Deployment, DeploymentsQuery, HistoryQuery, RestoreBeforeQuery, RestorePlan
from l2sync.schema.requests import KeptVersion
from l2sync.schema.wording import date_time

from .path_names import PathNames, Refusal
from .restore_runs import RestoreRuns


class HistoryRequests:
    """Answers requests about the past of the trees. Methods raise Refusal."""

    def __init__(self, driver: Driver, roots: Mapping[str, Path], local: LocalHistory, runs: RestoreRuns) -> None:
        self._driver, self._roots, self._local, self._runs = driver, roots, local, runs
        self._naming = PathNames(roots)

    async def answer(self, query: HistoryQuery) -> object:
        """The data of the reply."""
        if isinstance(query, DeploymentsQuery):
            return await self._deployments(query)
        restore = partial(self._restore_before, query)
        return await (restore() if query.dry_run else self._runs.detached(restore))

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
            found += await (cluster := self._runs.cluster(tree)).versions(self._roots[tree], path, since)
            warnings += cluster.warnings()
        return await trio.to_thread.run_sync(merged_versions, found), sorted(set(warnings))

    async def _restore_before(self, query: RestoreBeforeQuery) -> RestorePlan:
        tree, path = self._naming.find(query.where)
        when = date_time(int(query.before * 1e9))
        if query.before > time.time() + 1:
            raise Refusal("failed", f"{when} is in the future: l2sync log --deployments shows the times of changes")
        cluster, hosts = await self._runs.begin(tree), [query.log_of] if query.log_of else []
        try:
            past = await cluster.past(path, math.ceil(round(query.before * 1000, 2)), hosts)
        except CallFailed as error:
            remedy = "choose a later time, or restore single files: see l2sync versions"
            raise Refusal("failed", f"no host knows what {tree} was at {when} ({error}): {remedy}") from None
        if path not in past.images and path not in self._driver.node.trees[tree].tree:
            raise Refusal("failed", f"{tree} has no synced path {display_path(path)}, and had none at {when}")
        top = self._driver.node.trees[tree].tree.get(path)
        done = await self._runs.restore(tree, path, cluster, past, query.dry_run, query.plan)
        warnings = *done.warnings, *scope_warnings(past, query.log_of or cluster.own_name, top)
        return replace(done, warnings=warnings, node=cluster.own_name)
