"""Reports of a receiver to a batch's origin: which symbols were lost, and which chunks it wants."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from l2sync.base.wakeups import Wake
from l2sync.cluster import FanOut
from l2sync.frames import Kind, Repair, Want
from l2sync.node.api import BatchKey
from l2sync.node.base.context import Context
from l2sync.transfer import FeedbackSchedule
from l2sync.transfer.feedback import SMALL

from .incoming_batch import IncomingBatch
from .shared_chunks import SharedChunks

_WANT_AGAIN = 1_000_000_000


class LossReports:
    """Sends this node's reports and requests, and takes note of those that other receivers send to all."""

    def __init__(self, context: Context, batches: Mapping[BatchKey, IncomingBatch]) -> None:
        self.ctx = context
        self._batches = batches
        self._shared_chunks = SharedChunks(batches)

    def cadence(self, batch: IncomingBatch) -> FeedbackSchedule:
        """How often to report on a batch. That depends on the number of receivers and the longest round trip.

        Receivers on other segments have their own losses, so nobody waits for their reports. But the repair comes from
        the origin, wherever that is.
        """
        sharing = [peer for peer, _ in self.ctx.sharing(batch.shared)]
        greatest = max((peer.rtt_ns or 0 for peer in sharing if not peer.far or peer.id == batch.peer), default=0)
        far = any(peer.far for peer in sharing if peer.id == batch.peer)
        if self.ctx.cluster.cluster_state.underlay.is_routed:  # each path has its own losses and congestion window
            return FeedbackSchedule(min(len(sharing), SMALL), greatest, self.ctx.rng, far)
        return FeedbackSchedule(len(sharing), greatest, self.ctx.rng, far)

    def begin(self, batch: IncomingBatch, now: int) -> None:
        """The disk has named the missing chunks: ask for them, unless they are about to come unasked."""
        # New content of small batches is sent unasked. Requests of all receivers would wake the origin for nothing.
        assert batch.batch_receiver is not None
        small = batch.wanted_at is None and batch.batch_receiver.lacking <= self.ctx.settings.push_bytes
        batch.ask_at = now + (Wake.REQUEST.delay if small else 0) + batch.backoff_ns
        if batch.ask_at <= now:
            self.want(batch, now)

    def want(self, batch: IncomingBatch, now: int) -> None:
        """Ask the origin for the missing chunks."""
        batch.wanted_at = now
        batch.want_again = min(max(2 * batch.want_again, _WANT_AGAIN), self.ctx.settings.stage_timeout)
        ranges = tuple(self._shared_chunks.to_request(batch))[:8000]
        self.ctx.cluster.send(Kind.WANT, Want(batch.number, ranges).pack(), now, batch.peer)

    def want_due(self, batch: IncomingBatch) -> int:
        """When to ask for missing chunks, or to ask again (ns).

        Only symbols of unfinished generations postpone it. The origin polls for as long as a receiver lacks anything.
        """
        assert batch.batch_receiver is not None
        if batch.suppliers and self._shared_chunks.lost_supplier(batch):
            return self.ctx.now
        if batch.wanted_at is None:
            return max(batch.ask_at, batch.batch_receiver.last_news + Wake.REQUEST.delay + batch.backoff_ns)
        return max(batch.wanted_at, batch.batch_receiver.last_news) + max(batch.want_again, _WANT_AGAIN)

    def report(self, batch: IncomingBatch, now: int) -> None:
        """Send a loss report if one is due.

        It goes to all nodes if other receivers may lack the same symbols (decision 40), else to the origin alone.
        A far origin alone gets each report that has news of progress (decision 117).
        """
        assert batch.batch_receiver is not None
        for_all = batch.batch_receiver.for_all(now)  # first, since it depends on what is not reported yet
        if (report := batch.batch_receiver.report(now)) is None:
            return
        if report.lacks and for_all and self.ctx.cluster.cluster_state.way is not FanOut.CHAIN:
            self.ctx.cluster.send_now(Kind.REPAIR, replace(report, origin=batch.peer).pack())
        else:
            self.ctx.cluster.send_now(Kind.REPAIR, report.pack(), batch.peer)

    def overhear(self, report: Repair, now: int) -> None:
        """Another receiver has reported its losses to all: don't report the same ones again."""
        origin = self.ctx.cluster.peers.get(report.origin)
        batch = self._batches.get((origin.session, report.batch)) if origin is not None else None
        if batch is not None and batch.batch_receiver is not None and not batch.staged:
            before = batch.batch_receiver.suppressed
            batch.batch_receiver.overhear(report, now)
            self.ctx.counters["reports_suppressed"] += batch.batch_receiver.suppressed - before
