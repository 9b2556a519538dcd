"""The ends of incoming batches: each is committed once it is complete and its lock has ended, or dropped."""

from __future__ import annotations

from collections.abc import Iterable, MutableMapping, Sequence
from functools import cache

from l2sync.base.display_path import display_path
from l2sync.base.wakeups import Wake
from l2sync.frames import Done, Kind, Stage
from l2sync.modtree import Entry, Order, Target, TreePath, as_written, directories_above
from l2sync.modtree.codec import packed_dot
from l2sync.modtree.merge import kept_directories, sets_only_rights, with_applied_rights
from l2sync.modtree.opened_directory import FILES
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.packed_merge import SUPERSEDING, Relation, compare_with
from l2sync.modtree.rights_version import is_changed_in_place
from l2sync.node.api import Adopted, BatchKey, Commit, Committed, Discard, Persist, Rescan
from l2sync.node.base.context import Context
from l2sync.node.base.probe import digest_in_pieces
from l2sync.node.deletions.local_undo import make_way
from l2sync.node.joining.obsolete_entries import merge_rule, set_obsolete_aside
from l2sync.node.tree.merge_plan import is_news, make_plan
from l2sync.node.tree.shared_tree import SharedTree

from .closed_ancestors import keep_closed, relied_on
from .commit_queue import CommitQueue
from .commit_stages import CommitStages
from .confinement import confine
from .entry_filter import adopt_standing, without_held_paths
from .followed_renames import keep_old_names, with_followed_renames
from .group_commit import absorb, group_of
from .incoming_batch import IncomingBatch
from .incoming_state import ONCE_COMPLETE, CommitState, ContentState
from .old_names import without_early_old_names
from .opening_gate import OpeningGate
from .orphans import release_orphans, without_orphans
from .partial_peers import blind_replacements, without_relayed_openings
from .pointer_filter import CATCHING_UP, without_dangling_links, without_early_pointers
from .receive_budget import ReceiveBudget
from .staging_requests import StagingRequests

_FAILED_TOLD = 50


class BatchCommits:
    """Commits incoming batches, or drops them, and removes them from ``batches``.

    Invariant: a tree has one commit at a time, and its plan is made from the tree as it is at that moment.
    """

    def __init__(
        self,
        context: Context,
        batches: MutableMapping[BatchKey, IncomingBatch],
        staging: StagingRequests,
        receive_budget: ReceiveBudget,
    ) -> None:
        self.ctx = context
        self.commit_queue = CommitQueue(batches)
        self.opening_gate = OpeningGate(context, batches)
        self._batches = batches
        self._staging = staging
        self._receive_budget = receive_budget
        self._paused: set[str] = set()
        """Trees that were paused when their next commit was due."""
        self._unreported: dict[BatchKey, IncomingBatch] = {}
        """Staged batches whose origins are told so once the commit queue is short. Meanwhile, those collect changes."""

    def complete(self, batch: IncomingBatch, now: int) -> None:
        """Nothing is needed from the origin any more: tell it, and commit the batch if its lock has ended."""
        if batch.staged:
            return
        batch.enter(ONCE_COMPLETE[batch.content])
        self._staging.store(batch)
        if self.commit_queue.is_full_for(batch, now):  # backpressure
            self._unreported[batch.key] = batch
        else:
            self._done(batch, Stage.STAGED, batch.failed)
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
        """Go on with the commits of trees that are no longer paused, and report what is staged."""
        for key, batch in list(self._unreported.items()):
            if not self.commit_queue.is_full_for(batch, now):
                del self._unreported[key]
                self._done(batch, Stage.STAGED, batch.failed)
        for name in [name for name in self._paused if self.ctx.trees[name].paused is None]:
            self._paused.discard(name)
            self._next_commit(self.ctx.trees[name], now)

    def _next_commit(self, shared: SharedTree, now: int) -> None:
        if shared.paused is not None:
            self._paused.add(shared.name)
        while shared.paused is None and (batch := self.commit_queue.first(shared)) is not None:
            if batch.committing:
                return
            self._form_group(batch)
            adopt_standing(self.ctx, batch, now)
            # Another batch may have brought more meanwhile. No local change gives way to what was replaced since.
            compared = compare_with(shared.tree, batch.relevant.without(batch.failed)).without_stale()
            changes = shared.tree.changes
            news = compared.entries.filter_exceptions(lambda entry: is_news(shared.tree.get(entry.path), entry))
            entries: Sequence[Entry] = without_relayed_openings(self.ctx, batch, news)  # the tree may have changed
            release_orphans(shared, entries, withheld := self.opening_gate.withheld(shared), now)
            entries = without_orphans(batch, without_early_pointers(self.ctx, batch, entries), now)
            entries = without_held_paths(batch, without_dangling_links(batch, entries, withheld))
            entries, unknown = self.opening_gate.admit(batch, without_early_old_names(batch, entries), now)
            if withheld:  # this batch may have ended the check
                release_orphans(shared, entries, (), now)
            rule = merge_rule(shared, self.ctx.day(now))
            entries = PackedEntries.of(entries) + make_way(self.ctx, shared, entries, rule.one, now)
            set_obsolete_aside(self.ctx, shared, entries, now)
            is_current = shared.tree.changes == changes
            rule = rule._replace(blind=blind_replacements(self.ctx, shared, entries))
            entries, new_names = with_followed_renames(batch, entries)
            plan = make_plan(shared.tree, entries, shared.receives_only, rule, compared if is_current else None)
            keep_old_names(plan, new_names)
            batch.put_off.update(dict.fromkeys(sorted(plan.postponed), CATCHING_UP))  # so that the origin's flush waits
            keep_closed(plan, batch.closed)
            confine(self.ctx, shared, plan, unknown)
            if shared.stale_rejoin is not None:
                shared.stale_rejoin.made.update(*plan.conflict_copies.values())
            batch.advance(CommitState.COMMITTING)
            batch.rounds, batch.relied_on = CommitStages.of(plan), relied_on(self.ctx, batch, entries)
            self._receive_budget.forget(batch.key)
            if any(batch.rounds.waiting) or batch.rounds.files:
                if batch.content is ContentState.IN_MEMORY:
                    # The disk has not been asked yet, since the batch was small: it now stages and commits in one go.
                    self._staging.prepare(batch, Wake.STAGING.urgency)
                self._commit_round(batch)
                return
            self._staging.discard(batch)
            self.ctx.emit(Discard(shared.name, batch.key))
            self._remove(batch, CommitState.COMMITTED)
            self._note_failures(batch, batch.failed, now)
            self._done(batch, Stage.COMMITTED, batch.failed)

    def _form_group(self, batch: IncomingBatch) -> None:
        """Let a batch take over the small ones that wait behind it."""
        group = group_of(batch, self.commit_queue.ready(batch.shared))
        if not group:
            return
        self._staging.count(-sum(len(data) for _, data in batch.unstored))
        absorb(batch, group)
        self._staging.count(sum(len(data) for _, data in batch.unstored))
        for other in group:
            self._staging.discard(other)
            other.advance(CommitState.COMMITTING)
            self._remove(other, CommitState.COMMITTED)

    def _commit_round(self, batch: IncomingBatch) -> None:
        assert batch.rounds is not None
        targets = batch.rounds.next()
        last = not batch.rounds.waiting
        wake = Wake.COMMITTED if last and batch.is_small else Wake.RESULT
        self.ctx.emit(Commit(batch.shared.name, batch.key, targets, last, wake.urgency, batch.relied_on))

    def committed(self, event: Committed, now: int) -> None:
        """The disk has committed a stage: adopt its entries, scan again what a user changed, and tell the origin."""
        shared = self.ctx.trees[event.tree]
        self._adopt(shared, event.applied, now, is_own=event.key == (self.ctx.cluster.session, 0))
        batch = self._batches.get(event.key)
        if event.applied:  # the origin has these entries, of the other peers that is not known
            shared.peers_in_sync &= set() if batch is None else {batch.peer}
        if batch is not None and batch.rounds is not None:
            shared.offer(filter(batch.rounds.gave_way.__contains__, PackedEntries.of(event.applied).paths), now)
            if batch.maybe_missed:
                shared.unsent.pointers.relay(event.applied)
            if batch.rounds.conflict_copies:
                copies = shared.unsent.pointers.copies
                copies.update(*batch.rounds.conflict_copies.values())
                copies.intersection_update(shared.tree.conflicts)
        if event.changed:
            doing = batch.rounds.doing if batch is not None and batch.rounds is not None else ()
            above = directories_above(event.changed if doing else ()).difference(one.entry.path for one in doing)
            unlisted = kept_directories(doing).union(above).intersection(event.changed)
            self.ctx.emit(Rescan(event.tree, event.changed, unlisted=unlisted))
        if batch is not None and batch.rounds is not None:
            self._stage_done(batch, batch.rounds, event, now)
        self._next_commit(shared, now)

    def _stage_done(self, batch: IncomingBatch, rounds: CommitStages, event: Committed, now: int) -> None:
        """Begin the next stage of a commit, or end the batch after the last one."""
        rounds.done(event)
        if event.changed:
            left_out = set(event.changed).difference(event.failed)
            targets = [target for target in rounds.doing if target.entry.path in left_out] + rounds.take_stranded()
            files = {target.entry.path for target in targets if target.entry.kind in FILES and sets_only_rights(target)}
            lacking = (target.entry for target in targets if target.entry.path not in files)
            batch.shared.caught_up.skip((entry.path for entry in lacking if not entry.deleted), now)
            # So that the origin's flush waits.
            batch.put_off.update((target.entry.path, CATCHING_UP) for target in targets)
        if rounds.waiting:
            self._commit_round(batch)
            return
        self._remove(batch, CommitState.COMMITTED)
        if rounds.failed:
            self.ctx.emit(Discard(event.tree, event.key))  # a disk that refused all of it still has it staged
        self._report(batch, rounds, now)

    def adopted(self, event: Adopted, now: int) -> None:
        """Adopt entries that a scan found in place, though their commit had failed as a whole (decision 82)."""
        shared = self.ctx.trees[event.tree]
        shared.peers_in_sync.clear()
        self._adopt(shared, event.applied, now)

    def _adopt(self, shared: SharedTree, applied: Iterable[Entry], now: int, is_own: bool = False) -> None:
        """Adopt what the disk has put in place, except for paths that a scan has changed since the plan was made.

        The scan's version rests on what the scan saw, not on the commit (decision 28). It is written to the index
        again, so that index and tree have the same version. So is an adopted entry that replaces one without a version:
        a restore may have written that to the index after the commit. A restore's own commit follows that write.
        """
        taken, since = list[tuple[Entry, Entry | None]](), list[Entry]()
        applied = PackedEntries.of(applied).unpacking_at(shared.local_only.known)
        if True in applied.deleted:
            pairs, is_ours = zip(applied.items, applied.deleted, strict=True), cache(shared.write_counter.is_own)
            mask = [deleted and isinstance(item, bytes) and is_ours(packed_dot(item)[0]) for item, deleted in pairs]
            applied = applied.unpacking(mask)
        compared = compare_with(shared.tree, applied).unpacking_all_but(Relation.NEW, *SUPERSEDING)
        for entry in compared.entries.exceptions:
            mine = shared.tree.get(entry.path)
            if mine is None or mine.version.compare(entry.version) in (Order.BEFORE, Order.EQUAL):
                taken.append((entry, mine))
                if mine is not None and entry.is_pointer and mine.dot != entry.dot:
                    shared.unsent.cancel_relay(entry.path)
            else:
                if (merged := with_applied_rights(mine, entry)) is not None:
                    taken.append((merged, mine))
                since.append(merged or mine)
        if shared.found:  # such a result would undo the rights
            reset = {entry.path for entry, mine in taken if mine is not None and is_changed_in_place(mine, entry)}
            if stale := shared.found.discard(reset):
                self.ctx.emit(Rescan(shared.name, stale))
        writers = set(filter(shared.write_counter.is_own, {entry.dot[0] for entry, _ in taken}))
        own = [entry.path for entry, mine in taken if entry.dot[0] in writers and _is_own_deletion(entry, mine)]
        author = shared.author(self.ctx.name)
        if again := tuple(entry for entry, mine in taken if mine is not None and not (mine.version.dots or is_own)):
            self.ctx.emit(Persist(shared.name, again, shared.counter, silent=True))
        if made := tuple(shared.delete_too(path, author) for path in shared.adopt(taken, now, compared.packed())):
            self.ctx.emit(Persist(shared.name, made, shared.counter, silent=True))
        shared.offer(own, now)
        if since:
            self.ctx.emit(Persist(shared.name, tuple(since), shared.counter))
            kept = kept_directories(Target(entry, entry) for entry in since)
            self.ctx.emit(Rescan(shared.name, tuple(entry.path for entry in since), unlisted=kept))

    def _report(self, batch: IncomingBatch, rounds: CommitStages, now: int) -> None:
        failed = {**rounds.failed, **batch.failed}
        self._note_failures(batch, failed, now)
        self.ctx.notify(
            "batch_committed",
            "debug",
            tree=batch.shared.name,
            origin=self.ctx.name_of(batch.peer),
            batch=batch.number,
            entries=rounds.applied,
        )
        self._done(batch, Stage.COMMITTED, failed)

    def _note_failures(self, batch: IncomingBatch, failed: dict[TreePath, str], now: int) -> None:
        by_path = {entry.path: entry for entry in batch.relevant} if failed else {}
        for path, reason in failed.items():
            # Another batch may have brought this version or a newer one meanwhile. Then the path did not fail.
            if (entry := by_path.get(path)) is not None and is_news(batch.shared.tree.get(path), entry):
                batch.shared.path_failures.cannot_place(entry, reason, digest_in_pieces(entry), now)
        if failed and batch.was_paused:
            batch.shared.path_failures.retry_now(now)
            batch.shared.caught_up.missed(now)
        if failed:
            path, reason = next(iter(failed.items()))
            self.ctx.notify(
                "entries_failed",
                "warning",
                tree=batch.shared.name,
                count=len(failed),
                path=display_path(path),
                reason=reason,
            )

    def _done(self, batch: IncomingBatch, stage: Stage, failed: dict[TreePath, str]) -> None:
        failed = {**batch.put_off, **failed}
        peer = self.ctx.cluster.peers.get(batch.peer)
        if peer is not None and peer.session == batch.key[0]:
            for number, paths in batch.group.items() or [(batch.number, frozenset(failed))]:
                errors = tuple((bytes(path), why[:200]) for path, why in failed.items() if path in paths)
                reply = Done(number, stage, errors[:_FAILED_TOLD])
                self.ctx.cluster.send(Kind.DONE, reply.pack(), self.ctx.now, batch.peer)

    def drop(self, batch: IncomingBatch) -> None:
        """End a batch early, unless it is being committed or has ended."""
        # While several are dropped, the end of one may already have let another commit.
        if batch.committing or self._batches.get(batch.key) is not batch:
            return
        self._staging.discard(batch)
        if batch.relevant or batch.standing or batch.passed_over or batch.content is ContentState.LISTING:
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
        self._unreported.pop(batch.key, None)
        self._receive_budget.forget(batch.key)
        self.commit_queue.remove(batch.shared.name, batch.key, self.ctx.now)


def _is_own_deletion(entry: Entry, mine: Entry | None) -> bool:
    """Whether this write of this node is a deletion that only the disk knew so far, so that no other node has it.

    That is so if a file had come back while its deletion was held. A user's other deletions are in the tree at once.
    """
    replica, counter = entry.dot
    return (mine is None or mine.version.counter(replica) < counter) and as_written(entry).deleted
