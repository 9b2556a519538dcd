"""`l2sync restore PATH`: finds the earlier state of a path that a user means, and has the plan restore it."""

from __future__ import annotations

import os
import shlex
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from l2sync.agent.history.cluster import ClusterHistory, merged_versions
from l2sync.agent.history.past import Past
from l2sync.agent.history.selection import Selection
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import CallFailed
from l2sync.agent.runtime.tree_watch import TreeWatch
from l2sync.base.display_path import display_path
from l2sync.modtree import Kind, TreePath, parent
from l2sync.node.convergence.restore_commits import obstacle
from l2sync.schema.requests import Restored, RestoreQuery
from l2sync.store import CannotRestore, Paused
from l2sync.store.history.kept import Kept
from l2sync.store.history.kept_states import Absent
from l2sync.store.history.restore import RestoreResult

from .path_names import Refusal
from .request_threads import RequestThreads
from .restore_runs import Purpose, RestoreRuns, exclude_rules


class PathRestore:
    """One restore of a path. Methods raise Refusal.

    The `Past` comes from the versions that are kept here, or else from the undo log of a host.
    """

    def __init__(
        self, query: RestoreQuery, tree: str, path: TreePath, root: Path, driver: Driver, runs: RestoreRuns
    ) -> None:
        self._version, self._tree, self._path, self._root = query.version, tree, path, root
        self._node, self._executor, self._runs = driver.node, driver.tree_executors[tree], runs
        self._selection = Selection(path, exclude=exclude_rules(query.exclude, tree, root))
        options = [f"--exclude={pattern}" for pattern in query.exclude]
        options += [] if query.version is None else [f"--version={query.version}"]
        self._purpose = Purpose(shlex.join(("l2sync", "restore", f"{tree}:{display_path(path)}", *options)))
        self._hints = list[str]()
        """What to tell the user if no version is found."""

    async def run(self, watch: TreeWatch, threads: RequestThreads, absent: Absent) -> Restored:
        """Restore the version (None: the newest), or the deleted files of a directory."""
        with suppress(Exception):  # if this fails, a directory that has changed is refused
            await watch.scan([self._path])
        try:
            here = await threads.run(partial(self._executor.store.history.versions, self._path))
            done = await self._from_undo_log(here) or await self._from_kept_versions(watch, absent)
        except CannotRestore as error:
            raise Refusal("failed", "; ".join([str(error), *self._hints])) from None
        except (Paused, OSError) as error:
            raise Refusal("failed", str(error)) from None
        if self._selection.exclude and not (done.changed or done.failed):
            raise Refusal("failed", f"{display_path(self._path)}: nothing was restored, because --exclude leaves all")
        failed, narrowed = tuple(done.failed.items()), tuple(done.narrowed.items())
        return Restored(self._tree, str(self._root), tuple(done.changed), failed, narrowed)

    async def _from_undo_log(self, here: Sequence[Kept]) -> RestoreResult | None:
        """None if the versions that are kept ``here`` serve better, or if no log serves."""
        path, version, entry = self._path, self._version, self._node.trees[self._tree].tree.get(self._path)
        if any(kept.path == path if version is None else os.fsdecode(kept.id) == version for kept in here):
            if version is None and entry is not None and entry.host == self._node.ctx.name:
                with suppress(Refusal):  # only peers keep what this host has replaced
                    return await self._version_of_peer()
            return None
        if version is None:
            if entry and (entry.deleted or entry.lingers) and (done := await self._last_deletion(entry.host, here)):
                return done
            if any(parent(kept.path) != parent(path) for kept in here) or (entry and entry.kind is Kind.DIR):
                self._hints = ["--before TIME restores a whole directory from all hosts"]
                return None
        return await self._version_of_peer()

    async def _last_deletion(self, author: str, here: Sequence[Kept]) -> RestoreResult | None:
        """Undo the path's last deletion. None if no log has it, or if a step would fail and versions are ``here``."""
        if obstacle(self._node.trees[self._tree]):
            return None
        cluster = await self._runs.begin(self._tree)
        try:  # the host that deleted it knows best which deletions were made together
            past = await cluster.past(self._path, None, (author, cluster.own_name))
        except CallFailed:
            return None
        if here and (await self._restore(cluster, past, only_missing=True, dry_run=True)).failed:
            return None
        return await self._restore(cluster, past, only_missing=True)

    async def _version_of_peer(self) -> RestoreResult | None:
        """Restore the version if only peers keep it."""
        cluster = self._runs.cluster(self._tree)
        found = await cluster.versions(self._root, self._path, 0)
        found = [kept for kept in found if kept.path_base64 == self._path and self._version in (None, kept.id)]
        if not found or cluster.own_name in (kept := merged_versions(found)[-1]).hosts:
            self._hints = cluster.warnings()
            return None
        cluster = await self._runs.begin(self._tree)
        if (entry := self._node.trees[self._tree].tree.get(self._path)) is not None and entry.kind is Kind.DIR:
            raise Refusal("failed", f"{display_path(self._path)}: there is a directory now: move it away first")
        try:
            past = await cluster.past(self._path, kept.kept_ns // 1_000_000, kept.hosts[:1])
        except CallFailed as error:
            raise Refusal("failed", f"{kept.hosts[0]} keeps this version: restore it there ({error})") from None
        return await self._restore(cluster, past, only_missing=False)

    async def _from_kept_versions(self, watch: TreeWatch, absent: Absent) -> RestoreResult:
        """Raises CannotRestore, Paused."""
        run, history = self._executor.worker.run, self._executor.store.history
        name = None if self._version is None else os.fsencode(self._version)
        chosen = await run(partial(history.chosen, self._path, name))
        if not (chosen := [kept for kept in chosen if not self._selection.excludes(kept.path)]):
            return RestoreResult()
        try:
            cluster = await self._runs.begin(self._tree)
        except Refusal:  # the node makes no versions now, as during a hold
            return await self._copy_back(chosen, watch, absent)
        if (found := await run(partial(history.images, chosen, absent))) is None:
            return await self._copy_back(chosen, watch, absent)
        images, result = found
        done = await self._restore(cluster, Past(cluster.began_ms, images), only_missing=chosen[0].path != self._path)
        return result.with_failures(done.failed)

    async def _copy_back(self, chosen: Sequence[Kept], watch: TreeWatch, absent: Absent) -> RestoreResult:
        """Write the files as a user would, where a commit can't: it makes synced versions, and nothing else."""
        result = await self._executor.worker.run(partial(self._executor.store.history.copy_back, chosen, absent))
        self._node.restored(self._tree, result.changed)
        with suppress(Exception):  # if this fails, the watcher still reports the change
            await watch.scan(result.changed)
        return result

    async def _restore(
        self, cluster: ClusterHistory, past: Past, only_missing: bool, dry_run: bool = False
    ) -> RestoreResult:
        selection = replace(self._selection, only_missing=only_missing)
        restore = partial(self._runs.restore, self._tree, cluster, past, selection, self._purpose, dry_run)
        done = await (restore() if dry_run else self._runs.detached(restore))
        note = "".join(f"; {warning}" for warning in done.warnings)
        failed = {TreePath(step.path): step.error + note for step in done.steps if step.error}
        return RestoreResult([TreePath(step.path) for step in done.steps if not step.error], failed)
