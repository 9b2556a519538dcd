"""The executor of a tree: carries out the node's effects on one tree's disk, and reports the results as disk events.

A failure is reported too, so the node never waits in vain.
"""

from __future__ import annotations

import stat
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from functools import partial
from itertools import islice
from typing import Any, NamedTuple

import outcome
import trio

from l2sync.agent.scheduler.wording import explain
from l2sync.base.time_units import SECOND
from l2sync.base.wakeups import Urgency
from l2sync.modtree import Kind, TreePath
from l2sync.modtree.packed_entries import PackedEntries, PackedTargets
from l2sync.node import api
from l2sync.node.api.effects import DiskRequest, MergeStaged, RecordLastFinal, StageWith, StorePositions
from l2sync.node.api.events import PositionsStored
from l2sync.store import Seen, TreeOptions, TreeStore
from l2sync.store.commit.outcomes import outcomes_of
from l2sync.store.history.restore import RestoreResult
from l2sync.store.index.positions import read_positions, write_positions
from l2sync.store.index.suspect_paths import write_suspect_paths
from l2sync.store.tree_store import merge_staged, mount_notices, own_arrivals, run_commit, stage_with

from .crash_marker import Work
from .disk_jobs import DiskJobs
from .last_final import LastFinalFile
from .long_preparations import LongPreparations
from .tree_scans import TreeScans
from .worker import Order, Worker

_MAX_LOGGED = 20
"""Paths of one restore that the log names for each kind of warning."""


class _Step(NamedTuple):
    """Disk work on a batch. ``work`` runs in the tree's thread; ``fail`` makes the event if it raises."""

    work: Callable[[], api.DiskEvent]
    fail: Callable[[str], api.DiskEvent]


def kept_back(store: TreeStore) -> api.KeptBack | None:
    """What the index says of changes that were held back at the last run, in the node's form."""
    return None if store.kept is None else api.KeptBack(*store.kept)


class TreeExecutor:
    """Carries out disk work for one tree, in the order in which it was requested.

    Only the staging of other batches may overtake: while a commit waits for its sync (decision 145). Content is read
    for peers within a scan of new directories, too.
    """

    def __init__(
        self,
        jobs: DiskJobs,
        scans: TreeScans,
        looker: Worker,
        on_placing: Callable[[bool], None],
        clock: Callable[[], int],
    ) -> None:
        """``looker``: a second thread for short questions that must not wait for a long scan.

        ``on_placing`` gets True before a small batch is committed, and False before its result is reported.
        """
        self.jobs, self.scans = jobs, scans
        self.name, self.store, self.worker = jobs.name, jobs.store, jobs.worker
        self._looker, self.on_placing = looker, on_placing
        self._scheduler, self._clock = scans.scheduler, clock
        self._last_final = LastFinalFile(self.store.index.path.parent, self.name)
        self._awaits_scans = False
        self.in_use = trio.Event()
        """Set unless the tree is withheld: then nothing may be done with it."""
        self.in_use.set()
        self.not_set_aside: dict[TreePath, str] = {}
        """The paths that the last `SetAside` has left in the tree, with the reason. Set in the tree's thread."""
        self._dropped: dict[TreePath, bytes] = {}
        """The digests of the entries that the node has dropped, and the index may still have. In the tree's thread."""
        self._long_preparations = LongPreparations(self.jobs, self.carry_out)
        self._staging: list[_Step] = []
        """The staging of a small batch. It waits for the commit, which follows at once."""

    async def replace_replica_id(self, effect: api.ReplaceReplicaId) -> None:
        """Make a new replica id durable. Raises OSError, and the store's errors."""

        def write() -> None:
            self._last_final.sync()
            self.store.new_replica(effect.replica, effect.counter)

        await self.worker.run(write)

    async def persist(self, effect: api.Persist) -> None:
        """Write entries to the index, and wait until they are durable. Raises the store's errors."""
        await self.worker.run(lambda: self.store.persist(effect.entries, effect.counter, effect.silent))

    def carry_out(self, effect: DiskRequest) -> None:
        """Queue an effect after all earlier ones. Its result is reported to the node."""
        match effect:
            case api.Store() | api.Commit() | api.Discard() if self._long_preparations.holds(effect):
                pass
            case api.Prepare() if effect.urgency is not Urgency.WITH_NEXT and self._long_preparations.begin(effect):
                pass
            case api.Prepare():
                self._prepare(effect)
            case api.Store():
                self._store(effect)
            case api.Commit():
                self._commit(effect)
            case api.Discard(_, key):
                self.jobs.do(lambda: self.store.discard(key), lambda _: None, lambda _: None)
            case StageWith(_, key, first):
                stage_with(self.store, key, first)
            case MergeStaged(_, key, later):
                self.jobs.do(lambda: merge_staged(self.store, key, later), lambda _: None, lambda _: None)
            case api.ReadChunks():
                self.read_chunks(effect)
            case api.Rescan(_, paths, number, unlisted):
                self.scans.begin(paths, partial(self._rescanned, number) if number else None, unlisted)
            case api.ContinueScan():
                self._scheduler.go_on()
                self.scans.act()
            case api.AwaitScans(tree, asked_at):
                self._await_scans(api.ScansDone(tree, asked_at))
            case api.ReloadIndex():
                self._reload_index()
            case api.Explain():
                self._explain(effect)
            case api.CheckWriters(tree, paths):
                self.jobs.do(
                    lambda: self.store.closed(paths),
                    lambda closed: api.WritersChecked(tree, tuple(closed)),
                    lambda _: api.WritersChecked(tree, ()),
                )
            case api.AcceptRoot():
                self.jobs.attempt("accept", self.store.accept)
            case api.Forget():
                self.jobs.attempt("forget", partial(self.forget, effect.digests))
            case api.RecordInSync():
                self.jobs.attempt("note_together", partial(self._record_in_sync, effect))
            case api.RememberKept(_, kept):
                self.jobs.attempt("note_kept", lambda: self.store.note_kept(kept))
            case RecordLastFinal(_, dot):
                self._last_final.record(dot, self._looker)
            case StorePositions():
                self._store_positions(effect)
            case api.SetAside():
                self._set_aside(effect)
            case api.GiveBack():
                self._give_back(effect)
            case api.KeepDeleted(_, on):
                self.jobs.attempt("keep_deleted", lambda: self.store.history.keep_deleted(on))

    def forget(self, digests: Mapping[TreePath, bytes]) -> None:
        """Remove entries from the index, and those for which that has failed before. In the tree's thread.

        An entry that only the index has would make each commit of its path fail. Raises the store's errors.
        """
        self._dropped.update(digests)
        if self._dropped:
            self.store.forget(self._dropped)
            self._dropped = {}

    def _rescanned(self, number: int, result: int | Exception) -> None:
        if not isinstance(result, Exception) and self.jobs.paused_reason is None:
            unreadable, deferred = self._scheduler.unreadable, self._scheduler.deferred
            self.jobs.report(api.Observed(self.name, (), unreadable=unreadable, number=number, deferred=deferred))

    def _await_scans(self, answer: api.ScansDone) -> None:
        """Answer when the node has all changes made up to now. It is ignored while an earlier request is open."""

        def done(_: object) -> None:
            self._awaits_scans = False
            # By way of the worker, because this may be at once, while the node's effects are being carried out.
            self.jobs.do(lambda: None, lambda _: answer, lambda _: answer)

        def events_read() -> None:
            self._scheduler.await_complete(done, self._clock())
            self.scans.act()

        if not self._awaits_scans:
            self._awaits_scans = True
            self.scans.after_events(events_read)

    def reconfigure(self, options: TreeOptions, look: bool) -> None:
        """Apply new options. ``look``: then scan the whole tree."""
        self.jobs.attempt("take_up", lambda: self.store.reconfigure(options))
        if look:
            self.scans.begin(None)

    def withhold(self, reason: str) -> None:
        """Leave the tree alone until the node asks to take it up again."""
        self.jobs.paused_reason, self.in_use = reason, trio.Event()

    def _reload_index(self) -> None:
        """Read the index again, and report all entries: the node has dropped its state of the tree."""

        def read() -> api.TakenUp:
            store = self.store
            store.start_over()
            self._dropped = {}
            known = store.known()
            return api.TakenUp(
                self.name,
                known,
                store.replica,
                store.counter,
                store.together,
                store.lost,
                kept=kept_back(store),
                positions=read_positions(store.index),
            )

        def finish(result: outcome.Outcome[api.TakenUp]) -> None:
            try:
                taken = result.unwrap()
            except Exception as error:
                self.jobs.report(api.TakenUp(self.name, error=self.jobs.failed("take_up", error)))
                return
            self._scheduler.start_over(self._clock())
            self.jobs.report(taken)
            if not self.in_use.is_set():
                self.jobs.paused_reason = None
            self.jobs.tell_paused()
            self._scheduler.pending.report_all(self._clock())
            self.scans.act()
            self.in_use.set()

        self.jobs.post(Work.READ_INDEX, read, finish)

    def _record_in_sync(self, effect: api.RecordInSync) -> None:
        write_suspect_paths(self.store.index, effect.suspect)
        self.store.note_together(effect.wall)

    def _store_positions(self, effect: StorePositions) -> None:
        """Write the positions, and begin a new revision: an older copy of the tree must not pass for them."""

        def work() -> None:
            with self.store.checked_once():
                self.store.guard.begin_revision(lambda: write_positions(self.store.index, effect.positions))

        self.jobs.do(
            work,
            lambda _: PositionsStored(self.name, effect.epoch, effect.positions),
            lambda _: PositionsStored(self.name, effect.epoch, None),
        )

    def _prepare(self, effect: api.Prepare) -> None:
        def work() -> api.DiskEvent:
            result = self.store.prepare(effect.key, effect.entries, list(effect.chunks))
            return api.Prepared(self.name, effect.key, tuple(result.missing), dict(result.failed))

        def fail(reason: str) -> api.DiskEvent:
            return api.Prepared(self.name, effect.key, (), {entry.path: reason for entry in effect.entries})

        self._stage(effect.key, _Step(work, fail), effect.urgency)

    def _store(self, effect: api.Store) -> None:
        stored = api.Stored(self.name, effect.key, sum([len(data) for _, data in effect.chunks]))

        def work() -> api.DiskEvent:
            self.store.store(effect.key, effect.chunks)
            return stored

        # A failure is reported like a success: the commit will tell which files lack content.
        self._stage(effect.key, _Step(work, lambda _: stored), effect.urgency)

    def _stage(self, key: api.BatchKey, step: _Step, urgency: Urgency) -> None:
        """Queue a step. Its event waits for the batch's writes and syncs, unless it names chunks to ask for."""
        if urgency is Urgency.WITH_NEXT:
            self._staging.append(step)
            return

        def work() -> tuple[list[Future[Any]], api.DiskEvent]:
            event = step.work()
            return [] if isinstance(event, api.Prepared) and event.missing else self.jobs.pending_io(key), event

        self.jobs.do(work, lambda begun: self.jobs.report_after(*begun), step.fail, urgency, order=Order.OVERTAKING)

    def _commit(self, effect: api.Commit) -> None:
        """Queue a commit, as one job with the staging that waits for it: the tree is then checked once."""
        staging, self._staging = self._staging, []
        began, arrivals, unconfirmed = self._clock(), own_arrivals(self.store), set[TreePath]()
        placing = self._scheduler.own_writes.begin(paths := PackedTargets.of(effect.targets).paths(), began)
        quiet = effect.urgency is Urgency.SOON
        staged: list[api.DiskEvent] = []

        def work() -> api.Committed:
            arrivals.unconfirmed = unconfirmed  # the next commit may begin before this one is reported
            with self.store.checked_once():
                staged.extend(step.work() for step in staging)
                result, leftovers = run_commit(self.store, effect.key, effect.targets, effect.last, effect.is_planned)
            applied, changed = PackedEntries.of(result.applied), tuple(result.changed)
            return api.Committed(
                self.name, effect.key, applied, changed, dict(result.failed), leftovers, outcomes_of(result)
            )

        def finish(result: outcome.Outcome[api.Committed]) -> None:
            placing.end(self._clock(), isinstance(result, outcome.Value))
            try:
                committed = result.unwrap()
            except Exception as error:
                reason = self.jobs.failed("disk_work", error)
                staged.extend(step.fail(reason) for step in staging[len(staged) :])
                failed = dict.fromkeys(paths, reason)
                committed = api.Committed(self.name, effect.key, (), (), failed)
            self._scheduler.committed(set(PackedEntries.of(committed.applied).paths))
            self._scheduler.pending.again(unconfirmed, began)
            self.scans.set_timer()
            if quiet:
                self.on_placing(False)
            for event in (*staged, committed):
                self.jobs.report(event)

        if quiet:
            self.on_placing(True)
        self.jobs.post(Work.COMMIT, work, finish, effect.urgency)

    def read_chunks(self, effect: api.ReadChunks, urgency: Urgency = Urgency.AT_ONCE) -> None:
        """Queue a read of content. ``urgency``: how soon its result is reported."""
        reads = [(r.index, r.path, r.offset, r.length, r.digest) for r in effect.reads]
        self.jobs.do(
            lambda: self.store.read_chunks(reads),
            lambda chunks: api.ChunksRead(self.name, effect.key, tuple(chunks)),
            lambda _: api.ChunksRead(self.name, effect.key, tuple((r.index, None) for r in effect.reads)),
            urgency,
            Work.READ,
            Order.INTERLEAVED if urgency is Urgency.AT_ONCE else Order.STRICT,
        )

    def _set_aside(self, effect: api.SetAside) -> None:
        def work() -> dict[TreePath, str]:
            try:
                places, left = self.store.set_aside(effect.digests, effect.buried)
            except Exception:  # once these are forgotten, a scan finds what is still there as new
                self._dropped.update({path: effect.digests[path] for path in effect.digests.keys() - effect.buried})
                raise
            self.not_set_aside = left
            self.jobs.log.warning("set_aside", count=len(effect.digests) - len(left), place=", ".join(map(str, places)))
            for path, reason in sorted(left.items()):
                self.jobs.log.warning("not_set_aside", path=path, reason=reason)
            return left

        def finish(result: outcome.Outcome[dict[TreePath, str]]) -> None:
            left = self.jobs.value_of("set_aside", result, lambda _: {})
            if left and not effect.look:
                self.scans.begin(left)  # they are local changes again, and no event says so

        self.worker.post(work, finish)
        if effect.look:
            self.scans.begin(None)

    def _give_back(self, effect: api.GiveBack) -> None:
        def finish(result: outcome.Outcome[tuple[RestoreResult, list[TreePath]]]) -> None:
            done, missing = self.jobs.value_of("give_back", result, lambda _: (RestoreResult(), list(effect.paths)))
            for path, reason in islice(done.failed.items(), _MAX_LOGGED):
                self.jobs.log.warning("not_restored", path=path, reason=reason)
            for path, reason in islice(done.narrowed.items(), _MAX_LOGGED):
                self.jobs.log.warning("restored_narrowed", path=path, reason=reason)
            reply = api.GaveBack(self.name, effect.token, tuple(missing), done.summary())
            self.scans.begin(done.changed, lambda _: self.jobs.report(reply))

        absent = {host: time.time() - silent / SECOND for host, silent in effect.absent}
        self.worker.post(lambda: self.store.history.restore_deleted(effect.paths, absent), finish)

    def _explain(self, effect: api.Explain) -> None:
        def finish(result: outcome.Outcome[Seen]) -> None:
            seen = self.jobs.value_of("explain", result, lambda reason: Seen(error=reason))
            look = None
            if (status := seen.status) is not None:
                mode, owner = stat.S_IMODE(status.st_mode), (status.st_uid, status.st_gid)
                size = status.st_size if seen.kind is Kind.FILE else 0
                look = api.DiskLook(seen.kind, mode, *owner, size, status.st_mtime_ns, seen.what, seen.named_ids)
            unfinished = explain(self._scheduler, effect.path, self._clock())
            mounted = tuple(one.text for one in mount_notices(self.store) if one.path == effect.path)
            found = seen.ignored, look, seen.error, unfinished, mounted
            self.jobs.report(api.Explained(self.name, effect.token, *found))

        self._looker.post(lambda: self.store.explain(effect.path), finish)
