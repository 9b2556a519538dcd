"""Users' requests about the past: deployments, undos, the versions of all hosts, and point-in-time restores."""

from __future__ import annotations

import math
import shlex
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

import trio
from msgspec.structs import replace

from l2sync.agent.history.cluster import merged_versions
from l2sync.agent.history.deployments import newest
from l2sync.agent.history.marks import Marks
from l2sync.agent.history.past import Past
from l2sync.agent.history.report import link_warnings, scope_warnings
from l2sync.agent.history.selection import Selection
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import CallFailed
from l2sync.base.display_path import display_path
from l2sync.modtree import ROOT, TreePath
from l2sync.modtree.exclude_rules import ExcludeRules
from l2sync.schema.history import Deployment, DeploymentsQuery, HistoryQuery, RestoreBeforeQuery, RestorePlan, UndoQuery
from l2sync.schema.requests import KeptVersion, Reply, success
from l2sync.schema.wording import date_time

from .linked_paths import LinkedPaths, refuse_dead_end
from .path_names import PathNames, Refusal
from .restore_runs import Purpose, RestoreRuns, exclude_rules
from .undos import Undos, as_received


class HistoryRequests:
    """Answers requests about the past of the trees. Methods raise Refusal."""

    def __init__(self, driver: Driver, roots: Mapping[str, Path], marks: Marks, runs: RestoreRuns) -> None:
        self._driver, self._roots, self._runs = driver, roots, runs
        self._naming = PathNames(roots)
        self._linked = LinkedPaths(driver, self._naming)
        self.undos = Undos(driver, marks, runs)

    async def answer(self, query: HistoryQuery) -> Reply:
        """Carry out a request."""
        if isinstance(query, DeploymentsQuery):
            return await self._deployments(query)
        work: Callable[[], Awaitable[object]]
        if isinstance(query, UndoQuery):
            work = partial(self.undos.undo, query, self._naming.trees(query.tree or None))
        else:
            work = partial(self._restore_before, query)
        return success(await (work() if query.dry_run else self._runs.detached(work)))

    async def _deployments(self, query: DeploymentsQuery) -> Reply:
        followed = None if query.where is None else self._linked.tree_or_path(query.where)
        name, paths = (None, (ROOT,)) if followed is None else (followed.tree, followed.names)
        found, unasked = list[Deployment](), dict[str, str]()
        for tree in self._naming.trees(name):
            cluster = self._runs.cluster(tree)
            try:
                listed = [await cluster.deployments(path, query.since, query.limit, query.each) for path in paths]
            except CallFailed as error:
                raise Refusal("failed", f"{tree}: {error}") from None
            found += {deployment.id: deployment for some in listed for deployment in some}.values()
            unasked |= cluster.failures
        if query.where is not None and followed is not None and not found:
            refuse_dead_end(followed)
            self._naming.refuse_mistyped_tree(query.where)
        latest = [replace(one, node=self._driver.node.ctx.name) for one in newest(found, query.limit, query.each)]
        hosts = sorted(unasked.keys() & {deployment.author for deployment in latest})
        return success(latest[::-1], "\n".join(as_received(host, unasked[host]) for host in hosts))

    async def versions(self, place: tuple[str, TreePath] | None, since: float) -> tuple[list[KeptVersion], list[str]]:
        """The versions on all hosts, of a path or of all trees, and sentences on the hosts that could not be asked."""
        found, warnings = list[KeptVersion](), list[str]()
        for tree, path in [(tree, ROOT) for tree in self._roots] if place is None else [place]:
            found += await (cluster := self._runs.cluster(tree)).versions(self._roots[tree], path, since)
            warnings += cluster.warnings()
        return await trio.to_thread.run_sync(merged_versions, found), sorted(set(warnings))

    async def _restore_before(self, query: RestoreBeforeQuery) -> RestorePlan:
        tree, _ = self._naming.find(query.where)
        when = date_time(int(query.before * 1e9))
        if query.before > time.time() + 1:
            raise Refusal("failed", f"{when} is in the future: l2sync log --deployments shows the times of changes")
        cluster, hosts = await self._runs.begin(tree), [query.log_of] if query.log_of else []
        try:
            at_ms = math.ceil(round(query.before * 1000, 2))
            path = await self._linked.at_time(query.where, cluster, at_ms, hosts)
            past = await cluster.past(path, at_ms, hosts)
        except CallFailed as error:
            remedy = "choose a later time, or restore single files: see l2sync versions"
            raise Refusal("failed", f"no host knows what {tree} was at {when} ({error}): {remedy}") from None
        if path not in past.images and path not in self._driver.node.trees[tree].tree:
            raise Refusal("failed", f"{tree} has no synced path {display_path(path)}, and had none at {when}")
        links = list(link_warnings(past, path, self._driver.node.trees[tree].tree.get))
        selection = Selection(path, exclude=exclude_rules(query.exclude, tree, self._roots[tree]))
        words = ["l2sync", "restore", f"{tree}:{display_path(path)}", "--before", f"@{query.before:.3f}"]
        words += ["--log-of", query.log_of or cluster.own_name, *(f"--exclude={word}" for word in query.exclude)]
        purpose, expected = Purpose(shlex.join(words), f"to {when}"), (query.plan,) if query.plan else ()
        done = await self._runs.restore(tree, cluster, past, selection, purpose, query.dry_run, expected)
        warnings = *done.warnings, *scope_warnings(past, query.log_of or cluster.own_name)
        idle = await trio.to_thread.run_sync(_idle_patterns, query.exclude, selection, past)
        return replace(done, warnings=(*warnings, *links, *idle))


def _idle_patterns(words: Sequence[str], selection: Selection, past: Past) -> list[str]:
    """Sentences on the patterns that spare nothing, as after a typo."""
    idle = []
    for word, pattern in zip(words, selection.exclude.patterns, strict=False):
        alone = Selection(selection.top, exclude=ExcludeRules([pattern.removeprefix("!")]))
        if not any(map(alone.excludes, past.images)):
            idle.append(f"--exclude {word} matches nothing that has changed since that time")
    return idle
