"""`l2sync undo`: finds a deployment by its id and reverts it. Also finishes the undos that were interrupted."""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import trio
from msgspec.structs import replace

from l2sync.agent.history.calls import PastPage
from l2sync.agent.history.marks import Marks
from l2sync.agent.history.selection import Selection
from l2sync.agent.history.work import ID_DIGITS, ID_LENGTH, short_id
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import CallFailed
from l2sync.node.convergence.restore_commits import obstacle
from l2sync.schema.history import RestorePlan, UndoQuery
from l2sync.store import Paused
from l2sync.store.index.deployment_marks import Mark

from .path_names import Refusal
from .restore_runs import Purpose, RestoreRuns

_POLL_S = 0.1
_ARRIVAL_S = 30.0
"""How long an undo waits for a deployment that is on its way to this host."""
_RETRIES_S = (0.5, 2, 5, 15, 60, 240)
"""The pauses before each try to finish an interrupted undo. The hosts that keep the versions may start later."""
_LIST = "l2sync undo lists the latest"


def as_received(host: str, reason: str) -> str:
    """That a host could not tell its own deployments."""
    return f"{host} could not be asked ({reason}): its deployments are grouped as this host has received them"


def _command(name: str, force: bool = False) -> str:
    return f"l2sync undo {name}{' --force' * force}"


class Undos:
    """Reverts deployments. Methods raise Refusal."""

    def __init__(self, driver: Driver, marks: Marks, runs: RestoreRuns) -> None:
        self._driver, self._marks, self._runs = driver, marks, runs

    async def undo(self, query: UndoQuery, trees: Sequence[str], is_automatic: bool = False) -> list[RestorePlan]:
        """Revert a deployment in each of these trees that it has changed."""
        name = query.id.strip().lower()
        if len(name) != ID_LENGTH or name.strip(ID_DIGITS):
            what = f"{query.id!r} is not a deployment's id, which has {ID_LENGTH} letters and digits"
            raise Refusal("unknown_deployment", f"{what}: {_LIST}")
        query, found = replace(query, id=name), await self._find(name, trees, query.dry_run)
        purpose = Purpose(_command(name, query.force), undoes=name, is_automatic=is_automatic)
        if len(found) > 1 and not query.dry_run:  # so that a refusal in one tree leaves all as they are
            purpose = purpose._replace(id=short_id(self._driver.node.ctx.name, time.time_ns()))
            for tree, page in found.items():
                await self._revert(tree, page, replace(query, dry_run=True), purpose)
        return [await self._revert(tree, page, query, purpose) for tree, page in found.items()]

    async def _find(self, name: str, trees: Sequence[str], dry_run: bool) -> dict[str, PastPage]:
        """The deployment, by tree. Only one with a mark, such as a lock, may be in several."""
        found, clusters = dict[str, PastPage](), {tree: self._runs.cluster(tree) for tree in trees}
        for ask_all in (False, True):
            for tree, cluster in clusters.items():
                try:
                    lookup = cluster.authored if ask_all else cluster.logged
                    page = found.get(tree) or await lookup(name, bool(found))
                except CallFailed as error:
                    raise Refusal("failed", f"{tree}: {error}") from None
                if page is not None and page.deployment is not None:
                    found[tree] = page
                    if page.deployment.kind in ("changes", "logs"):
                        return found
        if found:
            return found
        self._refuse_empty(name, () if dry_run else trees)
        unasked = {host: why for cluster in clusters.values() for host, why in cluster.failures.items()}
        hosts = "".join(f"; {host} could not be asked ({why})" for host, why in sorted(unasked.items()))
        expiry = "an id expires after keep_versions_days, at least 7 days, or earlier if the undo log is full"
        raise Refusal("unknown_deployment", f"no deployment has the id {name}{hosts}: {_LIST}; {expiry}")

    def _refuse_empty(self, name: str, trees: Sequence[str]) -> None:
        """Raise Refusal if this is a restore that was interrupted before its first change, and forget that."""
        for tree in trees:
            for mark in (mark for mark in self._marks.interrupted[tree] if mark.id == name):
                self._marks.settle(tree, replace(mark, id=""))
                raise Refusal(
                    "failed", f"{name} was interrupted, and the undo log has no change of it: nothing was undone"
                )

    async def _revert(self, tree: str, page: PastPage, query: UndoQuery, purpose: Purpose) -> RestorePlan:
        assert page.deployment is not None
        author, ctx = page.deployment.author, self._driver.node.ctx
        if page.past.host != ctx.name:
            with suppress(Paused, sqlite3.Error):  # the plan meets the same error, and names it
                await self._await_arrival(tree, page)
        cluster, selection = await self._runs.begin(tree), Selection(force=query.force)
        purpose = purpose._replace(label=page.deployment.label)
        done = await self._runs.restore(tree, cluster, page.past, selection, purpose, query.dry_run, query.plans)
        if page.past.host != author:
            done = replace(done, warnings=(*done.warnings, as_received(author, page.unasked)))
        return replace(done, path=page.deployment.directory, undone=page.deployment)

    async def _await_arrival(self, tree: str, page: PastPage) -> None:
        """Wait while this host is behind, and has any path of the deployment as it was before."""
        executor, shared, past = self._driver.tree_executors[tree], self._driver.node.trees[tree], page.past
        with trio.move_on_after(_ARRIVAL_S):
            while not self._driver.node.ctx.in_step(shared) and obstacle(shared) is None:
                rows = await executor.worker.run(partial(executor.store.index.rows, past.results))
                if all(past.images[path] != (rows[path].packed if path in rows else b"") for path in past.results):
                    return
                await trio.sleep(_POLL_S)

    async def finish_interrupted(self) -> None:
        """Finish the undos that the agent's last run has left, except with ``--force``, which may undo newer work."""
        for tree, marks in self._marks.interrupted.items():
            for mark in [mark for mark in marks if mark.command == _command(mark.undoes)]:
                await self._finish(tree, mark)

    async def _finish(self, tree: str, mark: Mark) -> None:
        undo = partial(self.undo, UndoQuery(mark.undoes), [tree], is_automatic=True)

        async def unless_settled() -> None:
            if mark in self._marks.interrupted[tree]:
                await undo()

        for pause_s in _RETRIES_S:
            await trio.sleep(pause_s)
            with suppress(Refusal):  # the status goes on reporting it
                await self._runs.detached(unless_settled)
            if mark not in self._marks.interrupted[tree]:
                return
