"""The commits of a tree: of each incoming batch once it is complete and released, and of what was pending."""

from __future__ import annotations

from collections.abc import Container, Iterable, MutableMapping
from dataclasses import dataclass, replace

from l2sync.base.commit_outcome import Outcome
from l2sync.base.deadlines import earliest
from l2sync.base.display_path import display_path
from l2sync.base.time_units import SECOND
from l2sync.base.wakeups import Wake
from l2sync.frames import Done, Kind, Stage
from l2sync.modtree import TreePath, directories_above
from l2sync.modtree.merge import kept_directories
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.node.api import Adopted, BatchKey, Commit, Committed, Discard, Prepare, Rescan
from l2sync.node.api.effects import MergeStaged
from l2sync.node.base.context import Context
from l2sync.node.base.per_tree import PerTree
from l2sync.node.rights.opening_checks import OpeningChecks
from l2sync.node.tree.merge_plan import is_news
from l2sync.node.tree.pending_set import Reason, Record, Wait
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.transfer import chunk_table

from .adoption import adopt
from .commit_queue import CommitQueue
from .group_commit import absorb, group_of
from .incoming_batch import IncomingBatch
from .incoming_state import ONCE_COMPLETE, CommitState, ContentState
from .moved_directory import split_move
from .new_subtrees import NewSubtrees
from .next_commit import NextCommit, plan_batch, plan_pending
from .receive_budget import ReceiveBudget
from .retries import drop_abandoned, drop_ignored, drop_lost, drop_replayed, note_outcomes, request, request_due
from .staging_requests import StagingRequests

_MAX_REPORTED = 50
"""Limit of the unapplied paths in a reply to the origin."""
_SWEEP_INTERVAL = 60 * SECOND
_REST_PER_RECORD = 50_000
"""After a plan that found nothing ready, the next waits so long (ns) for each pending entry, to bound the CPU time."""


@dataclass(slots=True)
class _LastPlan:
    """When a tree's pending set was last planned: the `_inputs` then, and the earliest time (ns) for the next plan."""

    inputs: tuple[int, ...] = ()
    not_before: int = 0


class BatchCommits:
    """Commits incoming batches, or drops them, and removes them from ``batches``.

    Invariant: a tree has one commit at a time, and its plan is made from the tree as it is at that moment. Pending
    entries that have become ready go first, as a batch of this node's own session that is never sent.
    """

    def __init__(
        self,
        context: Context,
        batches: MutableMapping[BatchKey, IncomingBatch],
        staging: StagingRequests,
        receive_budget: ReceiveBudget,
    ) -> None:
        self.ctx = context
        self.commit_queue = CommitQueue(batches, context.cluster)
        self.opening_checks = OpeningChecks(context, self.commit_queue.earlier_entries)
        self.subtrees = NewSubtrees(context, batches)
        self.running: dict[BatchKey, NextCommit] = {}
        """The commits that the disk is working on."""
        self._batches = batches
        self._staging = staging
        self._receive_budget = receive_budget
        self._last_number = 0
        self._last_plans = PerTree(lambda _: _LastPlan())
        self._next_sweep = 0
        self._paused: set[str] = set()
        """Trees that were paused when their next commit was due."""
        self._unreported: dict[BatchKey, IncomingBatch] = {}
        """Staged batches that are reported once the commit queue is short. Meanwhile, their origins collect changes."""

    def complete(self, batch: IncomingBatch, now: int) -> None:
        """Nothing is needed from the origin any more: tell it, and commit the batch if its lock has ended."""
        if batch.staged:
            return
        batch.enter(ONCE_COMPLETE[batch.content])
        self._staging.store(batch)
        if self.commit_queue.is_full_for(batch, now):  # backpressure
            self._unreported[batch.key] = batch
        else:
            self._report_staged(batch)
        self.queue(batch, now)

    def queue(self, batch: IncomingBatch, now: int) -> None:
        """Queue the batch for its commit once its lock has ended and the disk has all of its content."""
        if batch.can_commit:
            batch.advance(CommitState.QUEUED)
            self.commit_queue.add(batch)
            self._next_commit(batch.shared, now)

    def stored(self, key: BatchKey, now: int) -> None:
        """The disk has answered a `Store`. After the last one of a complete batch, its content is durable."""
        if (batch := self._batches.get(key)) is not None and batch.storing:
            batch.storing -= 1
            if not batch.storing and batch.commit is CommitState.QUEUED:
                self._next_commit(batch.shared, now)

    def settle(self, now: int) -> None:
        """Report what is staged. Go on with trees that are no longer paused, or whose pending entries may be ready."""
        self._end_units(now)
        for key, batch in list(self._unreported.items()):
            if not self.commit_queue.is_full_for(batch, now):
                del self._unreported[key]
                self._report_staged(batch)
        for name in [name for name in self._paused if self.ctx.trees[name].paused is None]:
            self._paused.discard(name)
            self._next_commit(self.ctx.trees[name], now)

        for shared in self.ctx.trees.values():
            if (due := self._plan_due(shared)) is not None and due <= now:
                self._next_commit(shared, now)

    def handle_timer(self, now: int) -> None:
        """End the back-offs that are over, and drop what waits for a peer that is gone."""
        self._end_units(now)
        if is_sweep := now >= self._next_sweep:
            self._next_sweep = now + _SWEEP_INTERVAL
        for shared in self.ctx.trees.values():
            if shared.pending and shared.paused is None:
                request_due(self.ctx, shared, now)
                drop_lost(self.ctx, shared, now)
                if is_sweep:
                    drop_abandoned(shared, now)

    def next_deadline(self) -> int | None:
        """When a pending entry may become ready by the passing of time alone (ns)."""
        trees = [shared for shared in self.ctx.trees.values() if shared.pending and shared.paused is None]
        times = [due for shared in trees for due in (shared.pending.next_retry, self._plan_due(shared))]
        return earliest([*times, self.subtrees.next_deadline()] if self.subtrees else times)

    def _end_units(self, now: int) -> None:
        """Go on with each complete subtree as one batch, and with the parts of those that are split."""
        for shared, parts in self.subtrees.review(now) if self.subtrees else ():
            if parts:
                later = tuple(part.key for part in parts[1:])
                self.ctx.emit(MergeStaged(shared.name, parts[0].key, later))
                self._end_absorbed(parts[1:])
                for batch in self._batches.values():
                    if not batch.follows.isdisjoint(later):
                        batch.follows |= {parts[0].key}
            self._next_commit(shared, now)

    def _plan_due(self, shared: SharedTree) -> int | None:
        """When to plan a tree's pending set (ns); None if nothing has changed since the last plan, or it can't be."""
        if not shared.pending or shared.paused is not None or self.commit_queue.is_committing(shared):
            return None
        last = self._last_plans[shared]
        return None if last.inputs == _inputs(shared) else last.not_before

    def _next_commit(self, shared: SharedTree, now: int) -> None:
        """Begin the next commit of a tree, unless one is under way."""
        if shared.paused is not None:
            self._paused.add(shared.name)
        while shared.paused is None and not self.commit_queue.is_committing(shared):
            drop_lost(self.ctx, shared, now)
            if (due := self._plan_due(shared)) is not None and due <= now:
                self._commit_pending(shared, now)
            elif (batch := self.commit_queue.first(shared)) is not None:
                self._commit_batch(batch, now)
            else:
                return

    def _commit_pending(self, shared: SharedTree, now: int) -> None:
        drop_ignored(shared)
        drop_replayed(self.ctx, shared)
        last = self._last_plans[shared]
        last.inputs = _inputs(shared)
        commit = plan_pending(self.ctx, shared, self.opening_checks)
        if commit is None or not commit.has_targets:
            last.not_before = now + _REST_PER_RECORD * len(shared.pending)
        if commit is None:
            return
        self._last_number += 1
        key = self.ctx.cluster.session, self._last_number
        batch = IncomingBatch(key, self.ctx.cluster.id, shared, ContentState.STAGED, CommitState.QUEUED)
        self._batches[key] = batch
        self.commit_queue.add(batch)
        if commit.has_targets and any(record.needs_content(shared.tree) for record in commit.records):
            entries = PackedEntries.of([record.entry for record in commit.records])
            self.ctx.emit(Prepare(shared.name, key, entries, tuple(chunk_table(entries).chunks), Wake.STAGING.urgency))
        self._begin(batch, commit, now)

    def _commit_batch(self, batch: IncomingBatch, now: int) -> None:
        self._form_group(batch)
        commit = plan_batch(self.ctx, batch, self.opening_checks)
        if batch.content is ContentState.IN_MEMORY:
            # The disk has not been asked yet, since the batch was small. It also keeps the content of what waits.
            if commit.has_targets:
                self._staging.prepare(batch, Wake.STAGING.urgency)
            elif batch.unstored and any(record.wait is not None for record in commit.received):
                self._staging.prepare(batch)
        self._begin(batch, commit, now)

    def _begin(self, batch: IncomingBatch, commit: NextCommit, now: int) -> None:
        batch.advance(CommitState.COMMITTING)
        self._receive_budget.forget(batch.key)
        if commit.has_targets:
            self.running[batch.key] = commit
            self._commit_stage(batch, commit)
        else:
            self._staging.discard(batch)
            self.ctx.emit(Discard(batch.shared.name, batch.key))
            self._end(batch, commit, now)

    def _form_group(self, batch: IncomingBatch) -> None:
        """Let a batch take over the small ones that wait behind it."""
        group = group_of(batch, self.commit_queue.ready(batch.shared))
        if not group:
            return
        self._staging.count(-sum(len(data) for _, data in batch.unstored))
        absorb(batch, group)
        self._staging.count(sum(len(data) for _, data in batch.unstored))
        self._end_absorbed(group)

    def _end_absorbed(self, batches: Iterable[IncomingBatch]) -> None:
        for other in batches:
            self._staging.discard(other)
            other.advance(CommitState.COMMITTING)
            self._remove(other, CommitState.COMMITTED)

    def _commit_stage(self, batch: IncomingBatch, commit: NextCommit) -> None:
        targets = commit.stages.next()
        last = not commit.stages.waiting
        wake = Wake.COMMITTED if last and batch.is_small else Wake.RESULT
        self.ctx.emit(Commit(batch.shared.name, batch.key, targets, last, wake.urgency, is_planned=True))

    def committed(self, event: Committed, now: int) -> None:
        """The disk has committed a stage: adopt its entries, scan again what a user changed, and go on."""
        shared, commit = self.ctx.trees[event.tree], self.running.get(event.key)
        adopt(self.ctx, shared, event.applied, now, is_own=event.key == (self.ctx.cluster.session, 0))
        if event.applied:  # the origin has these entries, of the other peers that is not known
            shared.peers_in_sync &= set() if commit is None or commit.late else {self._batches[event.key].peer}
        if commit is not None:
            self._pass_on(self._batches[event.key], commit, event, now)
        if event.changed:
            doing = commit.stages.doing if commit is not None else ()
            above = directories_above(event.changed if doing else ()).difference(target.entry.path for target in doing)
            unlisted = kept_directories(doing).union(above).intersection(event.changed)
            self.ctx.emit(Rescan(event.tree, event.changed, unlisted=unlisted))
        if commit is not None:
            self._stage_done(self._batches[event.key], commit, event, now)
        self._next_commit(shared, now)

    def _pass_on(self, batch: IncomingBatch, commit: NextCommit, event: Committed, now: int) -> None:
        """Queue for sending what a stage has put in place, and other nodes may lack."""
        shared, stages = batch.shared, commit.stages
        shared.offer(filter(stages.gave_way.__contains__, PackedEntries.of(event.applied).paths), now)
        if batch.maybe_missed or commit.late:  # a peer may have compared with this node while they waited
            shared.unsent.pointers.relay(event.applied)
        if stages.conflict_copies:
            copies = shared.unsent.pointers.copies
            copies.update(*stages.conflict_copies.values())
            copies.intersection_update(shared.tree.conflicts)

    def _stage_done(self, batch: IncomingBatch, commit: NextCommit, event: Committed, now: int) -> None:
        """Begin the next stage of a commit, or end it after the last one."""
        if commit.stages.move is not None and not event.applied:
            split_move(self.ctx, batch.shared, commit.records)
            self.ctx.emit(Discard(event.tree, event.key))
            self._end(batch, replace(commit, records=[]), now)
            return
        commit.stages.done(event)
        if commit.stages.waiting:
            self._commit_stage(batch, commit)
            return
        if commit.stages.failed:
            self.ctx.emit(Discard(event.tree, event.key))  # a disk that refused all of it still has it staged
        origin = self.ctx.name if batch.peer == self.ctx.cluster.id else self.ctx.name_of(batch.peer)
        applied = commit.stages.applied
        self.ctx.notify("batch_committed", "debug", tree=event.tree, origin=origin, batch=batch.number, entries=applied)
        self._end(batch, commit, now)

    def adopted(self, event: Adopted, now: int) -> None:
        """Adopt entries that a scan found in place, though their commit had failed as a whole (decision 82)."""
        shared = self.ctx.trees[event.tree]
        shared.peers_in_sync.clear()
        adopt(self.ctx, shared, event.applied, now)

    def _end(self, batch: IncomingBatch, commit: NextCommit, now: int) -> None:
        """Take what a commit has applied out of the pending set, give the rest its reasons, and tell the origin."""
        shared, failed = batch.shared, commit.stages.failed | batch.failed
        outcomes = commit.stages.lacking | dict.fromkeys(batch.failed, Outcome.FAILED)
        split = _split_off(shared, commit, outcomes)
        unapplied = dict[Record, Outcome]()
        for record in (*commit.records, *split):
            if record.path in outcomes and _is_lacking(shared, record) and record in shared.pending:
                unapplied[record] = outcomes[record.path]
            else:
                shared.pending.remove(record)
        note_outcomes(self.ctx, shared, unapplied, failed)
        # Their origins count them as refused until a batch with them is committed.
        request(self.ctx, shared, [record for record in commit.late if not _is_lacking(shared, record)])
        self._remove(batch, CommitState.COMMITTED)
        if failed:
            self._note_failures(batch, failed, now)
        waits = ((record, record.wait) for record in (*commit.received, *split))
        waiting = [(record.path, wait) for record, wait in waits if wait is not None and _is_lacking(shared, record)]
        self._reply(batch, Stage.COMMITTED, _for_origin(waiting) | failed)

    def _note_failures(self, batch: IncomingBatch, failed: dict[TreePath, str], now: int) -> None:
        if batch.was_paused:
            batch.shared.pending.retry_failed(now)
            batch.shared.caught_up.missed(now)
        path, reason = next(iter(failed.items()))
        tree = batch.shared.name
        self.ctx.notify(
            "entries_failed", "warning", tree=tree, count=len(failed), path=display_path(path), reason=reason
        )

    def _report_staged(self, batch: IncomingBatch) -> None:
        waiting = [(path, wait) for path, (_, wait) in batch.unstaged.items()]
        self._reply(batch, Stage.STAGED, _for_origin(waiting) | batch.failed)

    def _reply(self, batch: IncomingBatch, stage: Stage, unapplied: dict[TreePath, str]) -> None:
        peer = self.ctx.cluster.peers.get(batch.peer)
        if peer is not None and peer.session == batch.key[0]:
            for number, paths in batch.group.items() or [(batch.number, frozenset(unapplied))]:
                errors = tuple((bytes(path), why[:200]) for path, why in unapplied.items() if path in paths)
                reply = Done(number, stage, errors[:_MAX_REPORTED])
                self.ctx.cluster.send(Kind.DONE, reply.pack(), self.ctx.now, batch.peer)

    def drop(self, batch: IncomingBatch) -> None:
        """End a batch early, unless it is being committed or has ended."""
        # While several are dropped, the end of one may already have let another commit.
        if batch.committing or self._batches.get(batch.key) is not batch:
            return
        self._staging.discard(batch)
        if (
            batch.relevant
            or batch.standing
            or batch.unstaged
            or batch.passed_over
            or batch.content is ContentState.LISTING
        ):
            batch.shared.caught_up.missed(self.ctx.now)
        self._remove(batch, CommitState.DROPPED)
        self.ctx.emit(Discard(batch.shared.name, batch.key))
        self._next_commit(batch.shared, self.ctx.now)

    def forget(self, shared: SharedTree) -> None:
        """Drop all batches of a tree, even one that is being committed. Their origins send them again."""
        for batch in [batch for batch in self._batches.values() if batch.shared is shared]:
            self._staging.discard(batch)
            self._remove(batch, CommitState.DROPPED)
            self.ctx.emit(Discard(shared.name, batch.key))

    def _remove(self, batch: IncomingBatch, end: CommitState) -> None:
        """Forget a batch, which has come to this end."""
        batch.advance(end)
        self._batches.pop(batch.key, None)
        self.running.pop(batch.key, None)
        self._unreported.pop(batch.key, None)
        self._receive_budget.forget(batch.key)
        self.commit_queue.remove(batch.shared.name, batch.key, self.ctx.now)


def _inputs(shared: SharedTree) -> tuple[int, ...]:
    """Changes whenever the planner may come to another result for a tree's pending entries."""
    caught_up, is_held = shared.caught_up, shared.holds.deletions is not None or bool(shared.found)
    return shared.pending.changes, shared.tree.changes, caught_up.misses, len(caught_up.deferred), is_held


def _is_lacking(shared: SharedTree, record: Record) -> bool:
    return is_news(shared.tree.get(record.path), record.entry)


def _split_off(shared: SharedTree, commit: NextCommit, unapplied: Container[TreePath]) -> list[Record]:
    """Give those packed entries of a commit that are not in place records of their own."""
    if commit.packed is None or not unapplied:
        return []
    entries, source = commit.packed
    left = entries.select([path in unapplied for path in entries.paths])
    return [shared.pending.add(entry, source, is_staged=True) for entry in left]


def _for_origin(waiting: Iterable[tuple[TreePath, Wait]]) -> dict[TreePath, str]:
    """The reasons as an origin gets them. Any other text than that of a catch-up would be logged there as a fault."""
    return {path: wait.text if wait.error else Reason.CATCH_UP.value for path, wait in waiting}
