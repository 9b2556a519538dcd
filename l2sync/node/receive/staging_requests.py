"""Requests to the disk to stage incoming batches, and the bytes that it has not written yet."""

from __future__ import annotations

from l2sync.base.wakeups import Urgency, Wake
from l2sync.cluster import Budget
from l2sync.frames import Kind, Want
from l2sync.native import Buffer
from l2sync.node.api import Prepare, Store
from l2sync.node.base.context import Context

from .incoming_batch import IncomingBatch
from .incoming_state import ASKED_DISK, ContentState

_MOST_BACKLOG = 4
"""Arriving data is dropped while the backlog exceeds this multiple of ``store_backlog``."""
_STORED_AT_ONCE = 2 << 20
_ALIVE = 10_000_000_000
"""ns after which this node reports that the disk is still staging a batch. This is longer than the origin waits for a
receiver before it commits, and shorter than it keeps the content for late receivers."""


class StagingRequests:
    """Has the disk stage batches, and gives it their chunks.

    Invariant: ``backlog`` is the number of bytes of complete chunks that the disk has not written yet.
    """

    def __init__(self, context: Context, budget: Budget) -> None:
        self.ctx = context
        self.backlog = 0
        self._budget = budget

    @property
    def overloaded(self) -> bool:
        """Whether the disk is so far behind that no more data can be taken."""
        return self.backlog > _MOST_BACKLOG * self.ctx.settings.store_backlog

    @property
    def behind(self) -> bool:
        """Whether the disk is so far behind that no more data should be asked for."""
        return self.backlog > self.ctx.settings.store_backlog

    def prepare(self, batch: IncomingBatch, urgency: Urgency = Wake.RESULT.urgency) -> None:
        """Ask the disk to stage what it has of a batch, and to store the chunks that have arrived."""
        batch.enter(ContentState.ARRIVED if batch.staged else ContentState.PREPARING)
        batch.alive_at = self.ctx.now + _ALIVE
        self.ctx.emit(Prepare(batch.shared.name, batch.key, batch.relevant, batch.chunks, urgency))
        self.store(batch, urgency)

    def keep_alive(self, batch: IncomingBatch, now: int) -> None:
        """Tell the origin now and then that the disk is still staging a batch."""
        if now >= batch.alive_at:
            batch.alive_at = now + _ALIVE
            self.ctx.cluster.send(Kind.WANT, Want(batch.number, ()).pack(), now, batch.peer)

    def add(self, batch: IncomingBatch, chunks: list[tuple[int, Buffer]]) -> None:
        """Keep complete chunks of a batch until `store` gives them to the disk."""
        self.count(sum([len(data) for _, data in chunks]))
        batch.unstored += chunks

    def store_if_many(self, batch: IncomingBatch) -> None:
        """Store the chunks that have arrived if they are many: each hand-over wakes the disk's thread and this one."""
        if sum([len(data) for _, data in batch.unstored]) >= _STORED_AT_ONCE:
            self.store(batch)

    def store(self, batch: IncomingBatch, urgency: Urgency = Wake.RESULT.urgency) -> None:
        """Give the disk the chunks that have arrived, if it has been asked to stage the batch."""
        if batch.unstored and batch.content in ASKED_DISK:
            self.ctx.emit(Store(batch.shared.name, batch.key, tuple(batch.unstored), urgency))
            batch.unstored.clear()
            batch.storing += 1

    def discard(self, batch: IncomingBatch) -> None:
        """Drop the chunks that were not given to the disk."""
        self.count(-sum(len(data) for _, data in batch.unstored))
        batch.unstored.clear()

    def count(self, size: int) -> None:
        """Add bytes to the backlog; a negative number when the disk has stored them."""
        self.backlog = max(0, self.backlog + size)
        # One chunk may be larger than the limit. Other sessions need not give up memory for it.
        self._budget.waiting = min(self.backlog, _MOST_BACKLOG * self.ctx.settings.store_backlog)
