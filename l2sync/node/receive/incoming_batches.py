"""The batches that other nodes send: their entries, chunks and locks, as they arrive."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from l2sync.base.deadlines import earliest
from l2sync.base.wakeups import Wake
from l2sync.cluster import Event, PeerOffline, Released
from l2sync.frames import Done, Entries, Kind, Stage, SymbolSpan
from l2sync.native import Buffer
from l2sync.node.api import Adopted, BatchKey, Committed, DiskEvent, Prepared, Stored, TreePaused
from l2sync.node.api.events import SpaceFreed
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context
from l2sync.node.tree.shared_tree import SharedTree

from .batch_commits import BatchCommits
from .entry_filter import choose_relevant
from .incoming_batch import IncomingBatch
from .incoming_state import CommitState, ContentState
from .loss_reports import LossReports
from .receive_budget import ReceiveBudget
from .shared_chunks import SharedChunks
from .staging_requests import StagingRequests

_MOST_BATCHES_PER_PEER = 64
_SPANS_AT_ONCE = 8
"""The memory budget is checked after so many spans, because each may unpack to 1 MiB."""
_NO_BASE = "only the difference from a version that this host lacks was sent; it will be sent in full"


class IncomingBatches(Component):
    """All incoming batches of one node.

    ``staging`` gives their content to the disk. ``commits`` ends them: nothing else removes a batch.
    """

    def __init__(self, context: Context) -> None:
        self.ctx = context
        self.batches: dict[BatchKey, IncomingBatch] = {}
        self.received = Counter[str]()
        """By tree: bytes of content that have arrived since the start."""
        self.receive_budget = ReceiveBudget(context.cluster.cluster_state.budget)
        self.shared_chunks = SharedChunks(self.batches)
        self.loss_reports = LossReports(context, self.batches)
        self.staging = StagingRequests(context, self.receive_budget.budget)
        self.commits = BatchCommits(context, self.batches, self.staging, self.receive_budget)

    @property
    def has_small(self) -> bool:
        """Whether a small batch has yet to be committed."""
        return bool(self.batches) and any(batch.is_small for batch in self.batches.values())

    def busy(self, shared: SharedTree) -> bool:
        """Whether this tree has an incoming batch."""
        return bool(self.batches) and any(batch.shared is shared for batch in self.batches.values())

    def advancing(self, shared: SharedTree, now: int) -> frozenset[BatchKey]:
        """The keys of this tree's batches, but for those that have long waited for a lock. That may take hours."""
        batches = (batch for batch in self.batches.values() if batch.shared is shared)
        limit = now - self.ctx.settings.stage_timeout
        return frozenset(
            batch.key for batch in batches if batch.released or not batch.staged or batch.progress_at > limit
        )

    def pending(self, shared: SharedTree) -> int:
        """The number of entries in this tree's incoming batches."""
        return sum(len(b.relevant or b.entries) for b in self.batches.values() if b.shared is shared)

    def left(self, shared: SharedTree) -> int:
        """Bytes of this tree's chunks that are incomplete."""
        return sum(
            batch.batch_receiver.lacking
            for batch in self.batches.values()
            if batch.shared is shared and batch.batch_receiver is not None and not batch.staged
        )

    @property
    def expected_bytes(self) -> int | None:
        """Bytes of content, about, that the oldest incomplete batch still needs; None if that is not known yet."""
        for batch in self.batches.values():
            if not batch.staged:
                return None if batch.batch_receiver is None else batch.batch_receiver.expected_bytes
        return 0

    # --- from other nodes -------------------------------------------------------------------------

    def entries(self, peer: int, key: BatchKey, shared: SharedTree, message: Entries, now: int) -> None:
        """Take one message of a batch's entries. Raises MalformedEntry."""
        if (batch := self.batches.get(key)) is None:
            if message.first:
                return  # it goes on with a batch that was dropped or passed over
            if sum(b.peer == peer for b in self.batches.values()) >= _MOST_BATCHES_PER_PEER:
                shared.caught_up.missed(now)
                self._pass_over(peer, key, now)
                return
            batch = self.batches[key] = IncomingBatch(key, peer, shared)
            batch.maybe_missed = shared.unsent.pointers.replay is not None or now < shared.unsent.pointers.relays_until
        batch.progress_at = now
        if not message.entries and batch.content is not ContentState.LISTING:
            return  # the origin only says that the content is still to come
        try:
            batch.add(message.first, message.entries)
        finally:
            self.receive_budget.count(batch)
        if sum(b.entry_bytes for b in self.batches.values() if b.key[0] == key[0]) > self.ctx.settings.most_told:
            self.ctx.cluster.report_violation(key[0], "too many entries")
            self.commits.drop(batch)
        elif message.last:
            self._begin(batch, now)
            if key in self.batches:
                self.receive_budget.count(batch)

    def _pass_over(self, peer: int, key: BatchKey, now: int) -> None:
        """Do without a batch, because the disk is too far behind. A comparison of trees brings its changes later.

        This node reports to the origin that it has the content, but never a commit. So nobody waits for it.
        """
        self.ctx.counters["batches_refused"] += 1
        self.ctx.cluster.send(Kind.DONE, Done(key[1], Stage.STAGED).pack(), now, peer)

    def _begin(self, batch: IncomingBatch, now: int) -> None:
        if batch.baseless:
            # The batch counts as staged with these entries failed. A comparison of trees brings them in full.
            self.ctx.counters["batches_without_base"] += 1
            batch.shared.caught_up.missed(now)
            batch.tabulate(self.loss_reports.cadence(batch))
            batch.failed.update(dict.fromkeys(batch.baseless, _NO_BASE))
            return self.commits.complete(batch, now)
        choose_relevant(self.ctx, batch, now)
        self.commits.opening_checks.listed(batch.shared, batch.key, batch.entries, batch.relevant, now)
        self.commits.subtrees.listed(batch)
        batch.tabulate(self.loss_reports.cadence(batch), self.ctx.settings.small_bytes)
        if batch.relevant:
            batch.prepare_at = now + Wake.LATE_CHUNK.delay
            if batch.is_small:
                batch.enter(ContentState.COLLECTING)
            else:
                self.staging.prepare(batch)
            # The disk may stage the batch for long: chunks that arrive meanwhile are kept for it.
            chunks, early = list[tuple[int, Buffer]](), batch.take_early()
            for earlier in self.shared_chunks.earlier(batch):
                chunks += batch.take_from(earlier, earlier.unstored)
            self._store(batch, chunks, now)
            self.data(batch.key, early, now)
        else:
            self.commits.complete(batch, now)
        return None

    def data(self, key: BatchKey, spans: Sequence[SymbolSpan], now: int) -> None:
        """Take symbols of a batch. They are ignored if the batch is unknown, or when memory runs out."""
        for at in range(0, len(spans), _SPANS_AT_ONCE):
            if self.receive_budget.budget.exceeded:
                break
            self._feed(key, spans[at : at + _SPANS_AT_ONCE], now)

    def _feed(self, key: BatchKey, spans: Sequence[SymbolSpan], now: int) -> None:
        batch = self.batches.get(key)
        if batch is None or batch.committing or (batch.staged and batch.table is None):
            return
        if self.staging.overloaded or not self.receive_budget.admit(batch, now):
            return
        if chunks := batch.feed(spans, now):
            batch.progress_at = now
            size = sum([len(data) for _, data in chunks])
            self.received[batch.shared.name] += size
            self.receive_budget.finished(batch, size, now)
            self._store(batch, chunks, now)
            for later in self.shared_chunks.later(batch):
                if taken := later.take_from(batch, chunks):
                    later.progress_at = now
                    self._store(later, taken, now)
        if key in self.batches:
            self.receive_budget.count(batch)

    def _store(self, batch: IncomingBatch, chunks: list[tuple[int, Buffer]], now: int) -> None:
        self.staging.add(batch, chunks)
        if batch.complete:
            self.commits.complete(batch, now)
        else:
            self.staging.store_if_many(batch)

    def cluster_reported(self, event: Event, now: int) -> None:
        """An origin has ended a lock, or is offline."""
        match event:
            case Released(_, session, number, commit):
                self.released(session, number, commit, now)
            case PeerOffline(_, session):
                self.peer_offline(session)

    def released(self, session: int, number: int, commit: bool, now: int) -> None:
        """The origin has ended a batch's lock: commit the batch, or drop it. Number 0: all batches of that session."""
        keys = [(session, number)] if number else [k for k in self.batches if k[0] == session]
        for key in keys:
            batch = self.batches.get(key)
            if batch is None or batch.released:
                continue
            if not commit or batch.content is ContentState.LISTING:
                self.commits.drop(batch)
                continue
            earlier = self.commits.commit_queue.predecessors(batch) + self.commits.subtrees.predecessors(batch)
            batch.follows = frozenset(other.key for other in earlier)
            batch.advance(CommitState.RELEASED)
            if batch.is_held and batch.content is ContentState.STAGED:
                batch.drop_table()
            if not batch.relevant and (batch.passed_over or batch.shared.paused is not None):
                self.commits.drop(batch)  # without a word: the origin would take this node for one that has it all
            else:
                self.commits.queue(batch, now)

    def gone(self, key: BatchKey, paths: set[bytes], now: int) -> None:
        """The origin no longer has the content of these paths (none: of any). A later batch brings newer versions."""
        batch = self.batches.get(key)
        if batch is None or batch.staged:
            return
        if not paths or batch.batch_receiver is None:
            self.commits.drop(batch)
            return
        batch.withdraw(paths)
        if batch.complete:
            self.commits.complete(batch, now)

    def evict(self, session: int) -> None:
        """Drop all batches of a session that are not being committed, since memory is short. It sends them again."""
        for batch in [b for b in self.batches.values() if b.key[0] == session]:
            self.commits.drop(batch)

    def peer_offline(self, session: int) -> None:
        """The origin is offline: drop its batches, except for those that are released and staged."""
        self.commits.subtrees.origin_gone(session, self.ctx.now)
        for batch in [b for b in self.batches.values() if b.key[0] == session]:
            if not (batch.released and batch.staged):
                self.commits.drop(batch)

    # --- from the disk ----------------------------------------------------------------------------

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """The disk has done a part of the work on a batch, has paused, or has space again."""
        match event:
            case Stored():
                self.staging.count(-event.size)
                self.commits.stored(event.key, now)
            case Prepared():
                self.prepared(event, now)
            case Committed():
                self.commits.committed(event, now)
            case Adopted():
                self.commits.adopted(event, now)
            case TreePaused():
                for batch in self.batches.values():
                    batch.was_paused |= batch.shared is shared
            case SpaceFreed():
                shared.pending.retry_failed(now)

    def prepared(self, event: Prepared, now: int) -> None:
        """The disk has named the missing chunks: ask the origin for them once."""
        batch = self.batches.get(event.key)
        if batch is None or batch.content not in (ContentState.PREPARING, ContentState.ARRIVED):
            return
        batch.prepared(event.missing, event.failed)
        if batch.complete:
            self.commits.complete(batch, now)
            self.commits.queue(batch, now)
        else:
            self.loss_reports.begin(batch, now)

    def settle(self, now: int) -> None:
        """Begin the commits that have become possible."""
        self.commits.settle(now)

    def forget(self, shared: SharedTree, now: int) -> None:
        """Drop all batches of a tree, even one that is being committed. Their origins send them again."""
        self.commits.forget(shared)

    # --- time -------------------------------------------------------------------------------------

    def handle_timer(self, now: int) -> None:
        """Send the reports that are due, and drop batches that have made no progress for too long."""
        self.commits.handle_timer(now)
        for session in self.receive_budget.over_limit(self.batches.values(), self.ctx.settings.most_held):
            self.ctx.cluster.report_violation(session, "data without end")
            self.evict(session)
        if (expired := self.receive_budget.expire_turn(self.batches.values(), now)) is not None:
            self.evict(expired)
        for batch in list(self.batches.values()):
            if batch.batch_receiver is not None and not batch.staged:
                if batch.content is ContentState.COLLECTING and now >= batch.prepare_at:
                    self.staging.prepare(batch)
                if not self.staging.behind:
                    self.loss_reports.report(batch, now)
                # The origin may have ended a generation of which nothing came here: ask by chunk, not by symbol.
                if batch.content is ContentState.FETCHING and now >= self.loss_reports.want_due(batch):
                    self.loss_reports.want(batch, now)
            if batch.content is ContentState.PREPARING:
                batch.progress_at = now
                self.staging.keep_alive(batch, now)
            idle = now - batch.progress_at
            if idle > self.ctx.settings.late_timeout and self._is_stuck(batch):
                self.commits.drop(batch)

    def _is_stuck(self, batch: IncomingBatch) -> bool:
        """Whether nothing else ends a batch whose origin is silent: its lock has ended, or there never was one."""
        return not batch.staged if batch.released else self.ctx.cluster.locks.get(*batch.key) is None

    def next_deadline(self) -> int | None:
        """When the next report or request is due (ns); None if none is."""
        due = self.commits.next_deadline()
        if self.staging.behind:
            return due
        for batch in self.batches.values():
            if batch.batch_receiver is not None and not batch.staged:
                report = batch.batch_receiver.next_deadline()
                want = self.loss_reports.want_due(batch) if batch.content is ContentState.FETCHING else None
                hand = batch.prepare_at if batch.content is ContentState.COLLECTING else None
                alive = batch.alive_at if batch.content is ContentState.PREPARING else None
                due = earliest((due, report, want, hand, alive))
        return due
