"""`l2sync restore PATH`: chooses the earlier state of a path that a user means."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from l2sync.agent.history.cluster import merged_versions
from l2sync.agent.history.selection import Selection
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import CallFailed
from l2sync.base.display_path import display_path
from l2sync.modtree import Kind, TreePath, parent
from l2sync.node.convergence.restore_commits import obstacle
from l2sync.schema.history import RestorePlan
from l2sync.schema.requests import Restored
from l2sync.store.history.kept import Kept

from .path_names import Refusal
from .restore_runs import Purpose, RestoreRuns


def _purpose(tree: str, path: TreePath) -> Purpose:
    return Purpose(shlex.join(("l2sync", "restore", f"{tree}:{display_path(path)}")))


class PathRestores:
    """Restores a version, or what was deleted. Methods raise Refusal."""

    def __init__(self, driver: Driver, roots: Mapping[str, Path], runs: RestoreRuns) -> None:
        self._driver, self._roots, self._runs = driver, roots, runs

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
        cluster = await self._runs.begin(tree)
        try:  # the host that deleted it knows best which deletions were made together
            past = await cluster.past(path, None, (entry.host, cluster.own_name))
        except CallFailed:
            return None
        restore = partial(self._runs.restore, tree, cluster, past, Selection(path, True), _purpose(tree, path))
        if only_whole and any(step.error for step in (await restore(True)).steps):
            return None
        return self._restored(await self._runs.detached(restore))

    async def _restore_remote(self, tree: str, path: TreePath, version: str | None) -> Restored | list[str]:
        """Restore a version (None: the newest) that only peers keep. Else the sentences on who could not be asked."""
        cluster = self._runs.cluster(tree)
        found = await cluster.versions(self._roots[tree], path, 0)
        found = merged_versions([one for one in found if one.path_base64 == path and version in (None, one.id)])
        if not found or cluster.own_name in (kept := found[-1]).hosts:
            return cluster.warnings()
        cluster = await self._runs.begin(tree)
        if (entry := self._driver.node.trees[tree].tree.get(path)) is not None and entry.kind is Kind.DIR:
            raise Refusal("failed", f"{display_path(path)}: there is a directory now: move it away first")
        try:
            past = await cluster.past(path, kept.kept_ns // 1_000_000, kept.hosts[:1])
        except CallFailed as error:
            raise Refusal("failed", f"{kept.hosts[0]} keeps this version: restore it there ({error})") from None
        restore = partial(self._runs.restore, tree, cluster, past, Selection(path), _purpose(tree, path))
        return self._restored(await self._runs.detached(restore))

    def _restored(self, done: RestorePlan) -> Restored:
        note = "".join(f"; {warning}" for warning in done.warnings)
        failed = tuple((step.path, step.error + note) for step in done.steps if step.error)
        paths = tuple(step.path for step in done.steps if not step.error)
        return Restored(done.tree, str(self._roots[done.tree]), paths, failed)
