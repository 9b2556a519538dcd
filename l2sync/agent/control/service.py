"""The control service: answers users' requests with the help of the node, the trees' watches and the disk."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import assert_never

import trio
from msgspec.structs import replace

from l2sync.agent.history.local import LocalHistory
from l2sync.agent.history.marks import Marks
from l2sync.agent.host.attendance import Attendance
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.tree_watch import TreeWatch
from l2sync.agent.runtime.udp_service import UdpService
from l2sync.base.display_path import display_path, named_path
from l2sync.base.error_text import reason_of
from l2sync.frames import Verdict
from l2sync.modtree import ROOT, TreePath
from l2sync.node import api
from l2sync.schema.browse import BrowseQuery
from l2sync.schema.check import MAX_AWAY_S, judged
from l2sync.schema.events import EventsTold, SubscribeQuery
from l2sync.schema.gate import GateQuery
from l2sync.schema.history import HistoryQuery
from l2sync.schema.overlay import OverlayQuery
from l2sync.schema.queues import QueueQuery
from l2sync.schema.quorum import QuorumQuery
from l2sync.schema.requests import (
    BanQuery,
    ChangesTold,
    ConflictCopy,
    ConflictsQuery,
    DecideQuery,
    DiffQuery,
    FlushQuery,
    ForgetQuery,
    HooksQuery,
    KeptVersion,
    LagQuery,
    LocalChange,
    LocalQuery,
    LockQuery,
    LogQuery,
    Named,
    PauseQuery,
    Query,
    ReloadQuery,
    Reply,
    Rescanned,
    RescanQuery,
    Resolved,
    ResolveQuery,
    RestoreQuery,
    ResumeQuery,
    StatusQuery,
    TreeHostsQuery,
    UnlockQuery,
    VersionsQuery,
    WhyQuery,
    success,
)
from l2sync.schema.status import ProblemInfo, Status
from l2sync.schema.trees import TreeQuery
from l2sync.store import NotCrossed, Paused

from .agent_status import AgentStatus, ReportPositions
from .browse_requests import BrowseRequests
from .change_log import ChangeLog
from .client_locks import ClientLocks, Held
from .conflicts import copies_of, copy_named, names_copy_area, settle, unguarded, wanted
from .diff_requests import DiffRequests
from .event_journal import EventJournal
from .event_source import EventSource
from .flush import flush
from .followed_links import Followed
from .history_requests import HistoryRequests
from .hook_reports import HookReports
from .kept_versions import absent_hosts, kept_versions
from .lasting_differences import LastingDifferences, with_paths
from .linked_paths import LinkedPaths, refuse_dead_end
from .lost_locks import LostLocks
from .overlay_requests import OverlayRequests
from .path_names import PathNames, Refusal
from .path_restores import PathRestore
from .pause import pause, resume
from .preview_content import PreviewContent
from .queue_requests import QueueRequests
from .quorum_requests import QuorumRequests
from .reload_state import ReloadState
from .request_threads import RequestThreads
from .restore_runs import RestoreRuns
from .status_events import MOST_NAMED, Look
from .tree_catalog import TreeCatalog

_AGAIN_S = 0.25
_TAKING_UP_S = 60.0
MAX_FILE_READERS = 4
"""The most requests that may read the trees' file systems at the same time. Some file systems may never answer."""


class ControlService:
    """Answers requests about one running node.

    ``roots``: each tree's root directory on this host. ``hooks``: the number of hooks in the configuration.
    """

    def __init__(
        self,
        driver: Driver,
        watches: Mapping[str, TreeWatch],
        roots: Mapping[str, Path],
        *,
        attendance: Attendance,
        change_log: ChangeLog,
        journal: EventJournal,
        quorum: QuorumRequests,
        queues: QueueRequests,
        overlay: OverlayRequests,
        trees: TreeCatalog,
        history: LocalHistory,
        lost_locks: LostLocks,
        reloads: ReloadState,
        hooks: int,
        positions: ReportPositions,
        sessions_failed: int,
        gate_problems: Callable[[], Iterable[ProblemInfo]],
        udp: UdpService | None = None,
        clock: Callable[[], int] = time.monotonic_ns,
    ) -> None:
        self.driver = driver
        self._marks = marks = Marks(driver)
        self.agent_status = AgentStatus(
            driver, watches, attendance, quorum, positions, marks, sessions_failed, clock, udp
        )
        self.change_log = change_log
        self.watches = watches
        self.roots = roots
        self.naming = PathNames(roots)
        self.locks = ClientLocks(driver, watches, self.naming, self.agent_status, lost_locks, marks)
        self._linked = LinkedPaths(driver, self.naming)
        self.quorum, self.queues, self.overlay, self.reloads = quorum, queues, overlay, reloads
        self.events = EventSource(journal, driver.tree_executors, self.look, self._glance, driver.coalesced_timers)
        self.hook_reports = HookReports(hooks, clock)
        self._gate_problems = gate_problems
        self._threads = RequestThreads(MAX_FILE_READERS)
        self._diff = DiffRequests(driver, watches, self.naming, clock)
        self.lasting_differences = LastingDifferences(self._diff.compare, clock)
        self.trees = trees
        self.restores = RestoreRuns(driver, watches, history, marks, self.status)
        self.history = HistoryRequests(driver, roots, marks, self.restores)
        previews = PreviewContent(driver, roots, self.naming, self._threads, self.restores.cluster)
        self._browse = BrowseRequests(driver, roots, self.naming, self._threads, self._find_conflict, previews)

    async def run_history(self) -> None:
        """Record deployments and carry out restores, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._marks.run)
            await self._marks.load()
            nursery.start_soon(self.restores.run)
            await self.history.undos.finish_interrupted()

    def status(self) -> Status:
        """The status of the agent now."""
        status = self.lasting_differences.completed(self.agent_status.take())
        status = replace(status, other_trees=self.trees.other_trees())
        status = replace(status, setting_differences=self.trees.settings.differences())
        problems = (*status.problems, *self.hook_reports.problems(), *self.reloads.problems(), *self._gate_problems())
        status = self.overlay.completed(replace(status, hooks=self.hook_reports.hooks(), problems=problems))
        status = replace(status, latest=self.events.journal.latest, happened=dict(self.events.journal.happened))
        return replace(
            status, workloads=self.quorum.workloads(), drained=self.quorum.drained(), queues=self.queues.figures()
        )

    async def answer(self, query: Query, held: Held) -> Reply:
        """Carry out a request, and wait for its end. ``held``: the client's locks. Raises Refusal."""
        match query:
            case StatusQuery():
                await self.trees.refresh()
                return success(await self._status_with_paths())
            case LagQuery(trees, histories):
                return success(self.agent_status.lag(trees, histories))
            case FlushQuery():
                return success(text=await self._flush(query))
            case LockQuery(paths, wait, label):
                await self.locks.lock(paths, wait, held, label)
            case UnlockQuery():
                await self.locks.unlock(held)
            case RescanQuery(tree):
                return success(await self._rescan(tree))
            case BanQuery(node, banned):
                await self._ask(lambda number: api.BanRequest(number, node, banned))
            case ForgetQuery(node):
                await self._forget(node)
                return success(text=self.quorum.membership_note(node))
            case ConflictsQuery(tree):
                return success(await self._conflicts(tree))
            case ResolveQuery():
                return success(await self._resolve(query))
            case LocalQuery(tree):
                return success(self._local(tree))
            case TreeHostsQuery(name):
                return success(self.driver.node.peers_with(name))
            case DecideQuery(where, for_s):
                return success(text=await self._approve(where, for_s))
            case PauseQuery() | ResumeQuery():
                return success(text=await self._pause(query))
            case WhyQuery():
                return success(await self._why(query))
            case DiffQuery():
                return success(await self._diff.answer(query, self.status().attendance.away))
            case VersionsQuery():
                return await self._versions(query)
            case RestoreQuery():
                return await self._restore(query)
            case HooksQuery():
                return success(await self.hook_reports.take(query))
            case LogQuery():
                return success(await self._changes(query))
            case SubscribeQuery():
                return success(await self._subscribe(query))
            case ReloadQuery():
                raise AssertionError("the server answers this itself, as a reload needs no running node")
            case _ if isinstance(query, QuorumQuery | GateQuery):
                return await self.quorum.answer(query)
            case _ if isinstance(query, OverlayQuery):
                return success(await self.overlay.answer(query))
            case _ if isinstance(query, QueueQuery):
                return await self.queues.answer(query)
            case _ if isinstance(query, BrowseQuery):
                return success(await self._browse.answer(query))
            case _ if isinstance(query, HistoryQuery):
                return await self.history.answer(query)
            case _ if isinstance(query, TreeQuery):
                return success(await self.trees.answer(query))
            case _:
                assert_never(query)
        return success()

    async def be_done(self) -> None:
        """Return when the trees' threads have done all jobs that were queued before."""
        for tree_executor in self.driver.tree_executors.values():
            if not tree_executor.worker.closed:
                await tree_executor.worker.run(lambda: None)

    async def _status_with_paths(self) -> Status:
        """The status, with the first paths of lasting differences as they are now."""
        status = self.status()
        return self.status() if await self.lasting_differences.refresh() else status

    async def _flush(self, query: FlushQuery) -> str:
        names = self.naming.trees(query.tree)
        try:
            text = await flush(query, names, self.driver, self.watches, self.agent_status)
        except Refusal as refusal:
            trees = (tree for tree in (await self._status_with_paths()).trees if tree.name in names)
            raise Refusal(refusal.code, with_paths(str(refusal).split("\n"), trees)) from None
        for name in names if query.ends_deployment else ():
            self._marks.flushed(name)
        return text

    async def _pause(self, query: PauseQuery | ResumeQuery) -> str:
        name = self.naming.tree_of(query.where)
        if isinstance(query, PauseQuery):
            return await pause(self.watches[name], query.for_s)
        return await resume(self.watches[name], next(one for one in self.agent_status.trees() if one.name == name))

    async def _forget(self, node: str) -> None:
        if node in self.agent_status.attendance.expect:
            remedy = "list only the other hosts with l2sync config set cluster.expect NODE..."
            raise Refusal("failed", f"{node} is in `expect` in the configuration: {remedy}")
        missed = [one.name for one in self.status().attendance.away]
        if node not in missed:
            raise Refusal("failed", f"{node} is not away; nodes that are away: {', '.join(missed) or 'none'}")
        await self.driver.ask(lambda number: api.DismissRequest(number, node))

    async def _rescan(self, tree: str | None) -> Rescanned:
        changes = {}
        for name in self.naming.trees(tree):
            await self._resume(name)
            try:
                changes[name] = await self.watches[name].scan(None)
            except Exception as error:
                raise Refusal("failed", f"{name} cannot be scanned: {reason_of(error)}") from error
        return Rescanned(changes)

    async def _resume(self, name: str) -> None:
        """Restart a tree that the node has left alone since an error, and wait until it is in use again."""
        if self.driver.node.is_out(name):
            await self._decide(name, Verdict.APPROVE)
            with trio.move_on_after(_TAKING_UP_S):
                while self.driver.node.is_out(name):  # noqa: ASYNC110
                    await trio.sleep(_AGAIN_S)

    async def _conflicts(self, tree: str | None) -> list[ConflictCopy]:
        node, roots = self.driver.node, self.roots
        found = list[ConflictCopy]()
        for name in self.naming.trees(tree):
            paths, tree_executor = node.conflicts(name), self.driver.tree_executors.get(name)
            mounts = None if tree_executor is None else tree_executor.store.mounts
            copies = await self._threads.run(
                partial(copies_of, name, roots[name], paths, node.in_conflict(name), mounts)
            )
            if len(copies) < len(paths) and tree_executor is not None and tree_executor.store.options.copies_aside:
                tree_executor.scans.begin(paths)  # no watcher reports that root has removed a file in the copy area
            found += copies
        return found

    async def _find_conflict(self, where: Named) -> tuple[str, TreePath]:
        """The tree and the path that an argument means. A conflict copy may be named by its place in the copy area."""
        return copy_named(where, await self._conflicts(None)) if names_copy_area(where) else self.naming.find(where)

    async def _resolve(self, query: ResolveQuery) -> list[Resolved]:
        place = None if query.where is None else await self._find_conflict(query.where)
        me, done = self.status().node.name, list[Resolved]()
        for name in self.watches if place is None else [place[0]]:
            tree_executor, changed = self.driver.tree_executors[name], list[TreePath]()
            if tree_executor.store.options.receive:
                if place is None:
                    continue
                raise Refusal("failed", f"{name} only receives changes (direction = receive): resolve on another node")
            with contextlib.suppress(Exception):  # the store checks each file again before it changes it
                await self.watches[name].catch_up()
                if tree_executor.store.options.copies_aside:  # no watcher reports changes in the copy area
                    await self.watches[name].scan(self.driver.node.conflicts(name), at_once=True)
            path = place[1] if place is not None else ROOT
            if not (conflicts := list(wanted(self.driver.node.in_conflict(name), path, query.keep))):
                continue
            with unguarded(self.driver.node.trees[name].deletion_guard.resolved, conflicts):
                for conflict in conflicts:
                    settled, paths = await settle(tree_executor, self.roots[name], conflict, query.keep, me, path)
                    done.append(settled)
                    changed += paths
                with contextlib.suppress(Exception):  # if this fails, the watcher still reports the change
                    await self.watches[name].scan(changed)
        if not done and place is not None:
            raise Refusal("failed", f"{os.fsdecode(place[1]) or place[0]} has no conflict copies: see l2sync conflicts")
        return done

    async def _changes(self, query: LogQuery) -> ChangesTold:
        followed = None if query.where is None else self._linked.tree_or_path(query.where)
        tree, (*aliases, path) = (query.tree, (ROOT,)) if followed is None else (followed.tree, followed.names)
        self.naming.trees(tree)
        read = partial(self.change_log.read, tree, query.since, query.after, path, query.fold, aliases)
        reply = await self._threads.run(read)
        # From inside a tree, any word may be a deleted file. Only the log can tell that from a typo.
        if query.where is not None and followed is not None and query.after is None and not reply.changes:
            refuse_dead_end(followed)
            self.naming.refuse_mistyped_tree(query.where)
        return reply

    async def _subscribe(self, query: SubscribeQuery) -> EventsTold:
        if query.tree:
            self.naming.trees(query.tree)
        return await self.events.answer(query)

    async def repeatable(self, query: Query) -> Query:
        """The same request as it can be repeated in the agent's next session: no event in between may be missed."""
        if isinstance(query, SubscribeQuery) and query.after is None:
            with contextlib.suppress(Refusal):  # the answer says so, if it lasts
                return replace(query, after=await self.events.start(query) or None)
        return query

    def _glance(self) -> object:
        return self.agent_status.glance(), self.quorum.master()

    def look(self) -> Look:
        """The status now, and what else events tell."""
        status = self.status()
        conflicts = {
            tree.name: [display_path(path) for path in self.driver.node.conflicts(tree.name)]
            for tree in status.trees
            if 0 < tree.conflicts <= MOST_NAMED
        }
        level = judged(status, MAX_AWAY_S, time.time())
        return Look(status, self.agent_status.in_sync(status), conflicts, self.quorum.master(), level)

    def _local(self, tree: str | None) -> list[LocalChange]:
        self.driver.catch_up()
        return [
            LocalChange(name, str(self.roots[name]), bytes(change.path), change.what)
            for name in self.naming.trees(tree)
            for change in self.driver.node.local_changes(name)
        ]

    async def _undo(self, tree: str, path: TreePath) -> Reply:
        with contextlib.suppress(Exception):  # if this fails, the changes that are known already are still undone
            await self.watches[tree].catch_up()
        executor = self.driver.tree_executors[tree]
        executor.not_set_aside = {}
        answer = await self._ask(lambda number: api.UndoRequest(number, tree, path))
        if left := await executor.worker.run(lambda: executor.not_set_aside):
            first, reason = min(left.items())
            which = named_path(first) + (f" and {len(left) - 1:,} more" if len(left) > 1 else "")
            raise Refusal("failed", f"{tree}: not undone: {which}: {reason}")
        return success(text=answer.detail)

    async def _why(self, query: WhyQuery) -> object:
        name, path = self._linked.now(query.where)
        patience = int(max(0.0, query.timeout_s) * 1e9)
        return (await self._ask(lambda number: api.WhyRequest(number, name, path, patience))).data

    async def _decide(self, tree: str, verdict: Verdict, for_s: int = 0) -> str:
        return (await self._ask(lambda number: api.DecideRequest(number, tree, verdict, for_s), "not_held")).detail

    async def _ask(self, make: Callable[[int], api.Request], code: str = "failed") -> api.Answer:
        _, answer = await self.driver.ask(make)
        if not answer.ok:
            raise Refusal(code, answer.detail)
        return answer

    async def _approve(self, where: Named, for_s: int) -> str:
        """Approve a tree's held deletions, or a change of the mounts at a path in a tree."""
        if self.naming.means_tree(where) or not self.naming.means_path(where):
            return await self._decide(self.naming.tree_of(where), Verdict.APPROVE, max(for_s, 0))
        tree, place = self.naming.find(where)
        tree_executor = self.driver.tree_executors[tree]
        store = tree_executor.store
        try:
            meaning = await tree_executor.worker.run(
                lambda: store.ignore_rules.approve_deletion(place) or store.allow_mount(place)
            )
        except (NotCrossed, Paused) as error:
            raise Refusal("failed", str(error)) from None
        if meaning is None:
            raise Refusal("not_held", f"{os.fsdecode(place)} in {tree} needs no approval: see l2sync status")
        with contextlib.suppress(Exception):  # if this fails, the next scan of the whole tree finds the same
            await self.watches[tree].scan(None)
        return f"{tree}: {os.fsdecode(place)}: {meaning}"

    async def _versions(self, query: VersionsQuery) -> Reply:
        followed = None if query.where is None else self._linked.find(query.where)
        found, notes = await self._kept(followed, query.since, query.everywhere)
        if followed is not None and not found:
            refuse_dead_end(followed)
            typed, real = (f"{followed.tree}:{display_path(followed.names[at])}" for at in (0, -1))
            notes += [f"{typed} leads to {real}"] * (typed != real)
        return success(found, "\n".join(notes))

    async def _kept(
        self, followed: Followed | None, since: float = 0, everywhere: bool = True
    ) -> tuple[list[KeptVersion], list[str]]:
        """The versions under all names of a path (None: of all trees), and sentences on hosts that were not asked."""
        found, warnings = list[KeptVersion](), set[str]()
        for place in [None] if followed is None else [(followed.tree, name) for name in followed.names]:
            if everywhere:
                versions, unasked = await self.history.versions(place, since)
                warnings.update(unasked)
            else:
                read = partial(kept_versions, self.driver.tree_executors, self.roots, place, since)
                try:
                    versions = await self._threads.run(read)
                except OSError as error:
                    raise Refusal("failed", str(error)) from None
            found = sorted(dict.fromkeys(found + versions), key=lambda kept: kept.kept_ns) if found else versions
        return found, sorted(warnings)

    async def _restore(self, query: RestoreQuery) -> Reply:
        if is_tree := query.version is None and self.naming.means_tree(query.where):
            tree, path = self.naming.tree_of(query.where), ROOT
        else:
            tree, path = await self._linked.with_version(query.where, query.version, self._kept)
        is_local_undo = query.version is None and self.driver.node.undoes(tree, path)
        if query.exclude and (is_tree or is_local_undo):
            what = "local changes of a receive-only tree are undone" if is_local_undo else "a mass deletion is restored"
            remedy = "name a PATH without the files that are to stay" + ("" if is_local_undo else ", or use --before")
            raise Refusal("outside", f"--exclude does not apply when {what}: {remedy}")
        if is_local_undo:
            return await self._undo(tree, path)
        if is_tree:
            return success(text=await self._decide(tree, Verdict.RESTORE))
        restore = PathRestore(query, tree, path, self.roots[tree], self.driver, self.restores)
        return success(await restore.run(self.watches[tree], self._threads, absent_hosts(self.status(), tree)))
