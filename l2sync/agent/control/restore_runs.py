"""Plans restores and carries them out, one at a time."""

from __future__ import annotations

import itertools
import sqlite3
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple

import outcome
import trio
from msgspec.structs import replace

from l2sync.agent.history.cluster import ClusterHistory
from l2sync.agent.history.local import LocalHistory
from l2sync.agent.history.marks import Marks
from l2sync.agent.history.past import Past, entry_of
from l2sync.agent.history.plan import Phase, Plan
from l2sync.agent.history.report import plan_id, report, undo_warnings, unkeepable
from l2sync.agent.history.restore import Interrupted, Restore
from l2sync.agent.history.selection import Selection
from l2sync.agent.history.settling import has_settled
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import CallFailed
from l2sync.agent.runtime.tree_watch import TreeWatch
from l2sync.base.display_path import display_path
from l2sync.base.error_text import reason_of
from l2sync.modtree import ROOT, Entry, Kind, TreePath, ancestors, directories_above, original_path, parent
from l2sync.modtree.exclude_rules import ExcludeRules, exclude_faults
from l2sync.node.api.requests import IssueRestoreRequest
from l2sync.node.convergence.restore_commits import obstacle
from l2sync.schema.history import MAX_LABEL, RestorePlan
from l2sync.schema.status import Status
from l2sync.schema.wording import count
from l2sync.store import Paused
from l2sync.store.history.kept_states import HEARD_MARGIN_S
from l2sync.store.index.undo_log import UNKNOWN, RowKind, existed

from .kept_versions import absent_hosts
from .path_names import Refusal

_MAX_COMMAND = 1000
_SETTLING_S = 60.0
FIRST_BATCH = 1 << 32
"""Above the numbers of all batches that are sent."""
_PARTIAL = "this host has only a part of the tree (exclude): restore on a host that has all of it"


def exclude_rules(words: Sequence[str], tree: str, root: Path) -> ExcludeRules:
    """The rules that a user's gitignore patterns mean. These may also be ``./PATH``, ``TREE:PATH`` or full paths.

    Raises Refusal.
    """
    tops = ("./", f"{tree}:/", f"{tree}:", f"{str(root).rstrip('/')}/")
    patterns = [next((f"/{word[len(top) :]}" for top in tops if word.startswith(top)), word) for word in words]
    for fault in exclude_faults(patterns):
        raise Refusal("outside", f"--exclude: {fault}: give a pattern such as uploads/ or '*.log'")
    if len((rules := ExcludeRules(patterns)).patterns) != len(patterns):
        raise Refusal("outside", "--exclude: a pattern is malformed: write it as in a .gitignore file")
    return rules


class Purpose(NamedTuple):
    """What the history says of a restore. ``command``: the line that repeats it. ``undoes``: a deployment's id.

    ``is_automatic``: it finishes an interrupted undo, and no user sees its errors.
    ``id``: its own, if it has several trees.
    """

    command: str
    label: str = ""
    undoes: str = ""
    is_automatic: bool = False
    id: str = ""


class RestoreRuns:
    """What all requests that change a tree back have in common. Methods raise Refusal."""

    def __init__(
        self,
        driver: Driver,
        watches: Mapping[str, TreeWatch],
        local: LocalHistory,
        marks: Marks,
        status: Callable[[], Status],
    ) -> None:
        self._marks = marks
        self._driver, self._watches, self._local, self._status = driver, watches, local, status
        self._numbers = itertools.count(FIRST_BATCH)
        self._submit, self._submitted = trio.open_memory_channel[Callable[[], Awaitable[None]]](0)

    async def run(self) -> None:
        """Carry out restores, one at a time, until cancelled. Here no client that disconnects leaves one half done."""
        async for job in self._submitted:
            await job()

    async def detached[T](self, restore: Callable[[], Awaitable[T]]) -> T:
        """Wait for a restore that goes on if the caller is cancelled."""
        done, results = trio.Event(), list[outcome.Outcome[T]]()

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
            if not await has_settled(self._driver.node.trees[tree], _SETTLING_S):
                raise Refusal("failed", f"{tree} is being changed on this host: try again when that has ended")
            # This makes all versions final, and its answer follows their writes to the index.
            await self._driver.ask(partial(IssueRestoreRequest, tree=tree, writes=()))
        if (reason := obstacle(self._driver.node.trees[tree])) is not None:
            raise Refusal("failed", reason)
        return self.cluster(tree)

    async def restore(
        self,
        tree: str,
        cluster: ClusterHistory,
        past: Past,
        selection: Selection,
        purpose: Purpose,
        dry_run: bool = False,
        expected: Collection[str] = (),
    ) -> RestorePlan:
        """Plan a restore and, unless ``dry_run``, carry it out. ``expected``: ids of plans, of which it must be one."""
        executor, digest, started, name = self._driver.tree_executors[tree], "", 0, ""
        try:
            plan, notes = await self.plan(tree, cluster, past, selection)
            restore = Restore(self._driver, tree, cluster, plan, self._numbers)
            if dry_run or expected:
                await restore.locate()
                digest = await trio.to_thread.run_sync(plan_id, plan)
            if expected and digest not in expected:
                raise Refusal(
                    "changed", "files or hosts have changed since the preview, so nothing was done: try again"
                )
            if not dry_run:
                started, name = await self._apply(tree, restore, plan, purpose)
        except (Interrupted, Paused, OSError, sqlite3.Error) as error:
            raise Refusal("failed", f"nothing was restored: {reason_of(error)}") from None
        steps = await trio.to_thread.run_sync(report, plan)
        notes += cluster.warnings() if any(step.error and not step.changed_since for step in steps) else []
        notes += [*undo_warnings(plan, executor.store.options), *self._lock_warnings(tree, plan)]
        if executor.store.ignore_rules.exclude:
            notes.append(f"excluded paths stay as they are, because {_PARTIAL}")
        done = RestorePlan(tree, selection.top, past.at_ms / 1000, digest, steps, tuple(notes), not dry_run)
        return replace(done, started=started / 1000, node=cluster.own_name, deployment=name)

    def _lock_warnings(self, tree: str, plan: Plan) -> Iterator[str]:
        """A sentence for each lock of another host's user that keeps changed paths from being sent."""
        ctx, name_tag = self._driver.node.ctx, self._driver.node.trees[tree].name_tag
        for lock in ctx.cluster.lock_manager.users(name_tag):
            paths, locked = (step.path for step in plan.pending() if not step.is_minor), set(lock.paths)
            tops = (top for path in paths for top in (path, *ancestors(path)) if top in locked)
            if lock.session != ctx.cluster.session and (top := next(tops, None)) is not None:
                what = f"{ctx.holder(lock)} has locked {tree}:{display_path(top) if top else '/'}"
                yield f"{what}: the other hosts may get these changes and links only when that `l2sync lock` ends"

    async def _apply(self, tree: str, restore: Restore, plan: Plan, purpose: Purpose) -> tuple[int, str]:
        """Returns the time of the start (ms) and the id of the deployment; 0 and "" if nothing has changed."""
        executor, started = self._driver.tree_executors[tree], 0
        kind: Literal["undo", "restore"] = "undo" if purpose.undoes else "restore"
        label, command = purpose.label[:MAX_LABEL], purpose.command[:_MAX_COMMAND]
        mark = self._marks.new(tree, kind, id=purpose.id, label=label, command=command, undoes=purpose.undoes)

        async def begin(replicas: list[int]) -> None:
            nonlocal mark, started
            mark = self._marks.begin_restore(tree, mark, replicas)
            # This transaction also makes the mark durable, so no crash leaves the restore half done unnoticed.
            started = await executor.worker.run(partial(executor.store.index.undo_log.mark, RowKind.BOUNDARY))

        if plan.pending():
            try:
                await restore.apply(begin)
            except Exception:
                if mark.replicas:
                    self._marks.abandon(tree, mark)
                raise
            is_partial = any(step.error and not step.is_minor for step in plan.steps.values())
            await self._marks.end(tree, replace(mark, is_partial=is_partial))
        if not purpose.is_automatic or all(step.changed_since for step in plan.steps.values() if step.error):
            self._marks.settle(tree, mark)
        return (started, mark.id) if any(not step.is_minor for step in plan.pending()) else (0, "")

    async def plan(
        self, tree: str, cluster: ClusterHistory, past: Past, selection: Selection
    ) -> tuple[Plan, list[str]]:
        """The steps of a restore, and sentences on what it leaves. Raises Paused, OSError, sqlite3.Error."""
        executor = self._driver.tree_executors[tree]
        store, absent = executor.store, absent_hosts(self._status(), tree)
        doubted = min((host for host, at in absent.items() if at + HEARD_MARGIN_S >= past.at_ms / 1000), default=None)

        def read() -> dict[TreePath, bytes]:
            if store.options.copies_aside:  # they are no names of the directory, and await a user's decision
                past.images = {one: image for one, image in past.images.items() if original_path(one) == one}
            past.drop_ignored(store.ignore_rules.in_force())
            rows = store.index.rows({selection.top, *past.images, *directories_above(past.images)})
            return {one: row.packed for one, row in rows.items()}

        plan = await trio.to_thread.run_sync(Plan, selection, past, await executor.worker.run(read), doubted)
        notes = await self._spare_others(tree, cluster, plan, selection) if past.results or selection.exclude else []
        wanted = [step.wanted for step in plan.pending() if step.wanted is not None]
        refused = await executor.worker.run(partial(store.history.refused, wanted))
        if exclude := store.ignore_rules.exclude:
            refused |= {
                one.path: _PARTIAL for one in plan.pending() if one.phase is Phase.OPENINGS or exclude(one.path)
            }
        await trio.to_thread.run_sync(lambda: plan.fail(refused | unkeepable(plan, store.options)))
        return plan, notes

    async def _spare_others(self, tree: str, cluster: ClusterHistory, plan: Plan, selection: Selection) -> list[str]:
        """Spare the files and links that an undo or an exclusion leaves: their directories, and their targets."""
        executor, entries = self._driver.tree_executors[tree], self._driver.node.trees[tree].tree
        if plan.openings() and not selection.force:
            try:
                changed = (await cluster.past(ROOT, plan.past.at_ms, [cluster.own_name])).images
            except CallFailed as error:
                plan.keep_closed(ROOT, str(error))
            else:
                newer = (entries.get(path) for path in changed if path not in plan.steps)
                files = (entry for entry in newer if entry and entry.kind not in (Kind.DIR, Kind.TOMBSTONE))
                plan.keep_closed_around(file.path for file in files if not _is_as_before(file, changed[file.path]))
        removed = {step.path for step in plan.removals()}
        if plan.past.results and not selection.force:
            links = await executor.worker.run(executor.store.index.links) if removed else []
            plan.keep_links_working(links, lambda path: None if (old := entries.get(path)) is None else old.deleted_at)
        tops = [path for path in removed if parent(path) not in removed]
        living = await executor.worker.run(lambda: [path for top in tops for path in executor.store.index.alive(top)])
        if not (kept := await trio.to_thread.run_sync(plan.keep_occupied, living)):
            return []
        more = f" and {count(len(kept) - 1, 'other directory', 'other directories')}" if kept[1:] else ""
        return [f"not deleted, because other files are in it: {display_path(kept[0])}/{more}"]


def _is_as_before(file: Entry, image: bytes) -> bool:
    """Whether all changes of a file since its before-image were undone."""
    return image != UNKNOWN and existed(image) and entry_of(image).look() == file.look()
