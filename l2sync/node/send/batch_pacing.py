"""Decides which outgoing batch may send, and how fast. Near and far receivers each have their own pace.

A large batch goes to the near receivers first, in frames that stay on the segment, and then to the far ones (decision
117). So a slow wide link holds up nobody on this side of it. Likewise, slow receivers get it after the others (decision
159).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from itertools import takewhile

from l2sync.base.time_units import SECOND
from l2sync.cluster import FanOut, Peer
from l2sync.cluster.base.underlay import Underlay
from l2sync.frames import Repair
from l2sync.node.api import BatchKey
from l2sync.node.base.context import Context
from l2sync.node.receive.incoming_batch import IncomingBatch
from l2sync.node.tree.unsent_changes import MAX_URGENT
from l2sync.transfer import FarPacer, Pacer

from .near_receivers import NearReceivers
from .outgoing_batch import OutgoingBatch, Pass

_MOST_AHEAD = 16
"""By so many batches the near receivers may be ahead. The far ones keep the entries of all these in memory."""
_READING = 2
"""So many batches read ahead for their second pass."""


class BatchPacing:
    """``batches`` are all outgoing batches of this node, in the order of their start."""

    def __init__(
        self, context: Context, batches: Mapping[int, OutgoingBatch], incoming: Mapping[BatchKey, IncomingBatch]
    ) -> None:
        self.ctx = context
        self.receivers = NearReceivers(context, incoming)
        self.near, self.far = self.receivers.pacer, FarPacer()
        self._batches = batches
        self.limit(context.settings.most_rate)

    def limit(self, most_rate: int | None) -> None:
        """Set the highest rate of all data in bytes per second; None: there is none."""
        self._limited = most_rate is not None
        self.receivers.limit(most_rate)
        self.far.limit(most_rate)

    def set_underlay(self, underlay: Underlay) -> None:
        """Adapt to the network below the node."""
        if underlay.is_routed != self.near.is_routed:
            self.ctx.cluster.reachability.retry_first()
        self.ctx.cluster.cluster_state.underlay, self.near.is_routed = underlay, underlay.is_routed

    def begin(self, batch: OutgoingBatch, peer: int, now: int) -> None:
        """A receiver begins to get data."""
        known = self.ctx.cluster.peers.get(peer)
        if known is not None and known.far and peer not in batch.audience:
            batch.far.add(peer)  # it was offline when the batch began
        trip = None if known is None else known.rtt_ns
        self.receivers.rates.note_trip(peer, trip)
        if peer in self.receivers.slow_pacers and not batch.far and peer not in batch.receivers():
            batch.postpone(peer)
        if peer not in batch.postponed:
            self.of(batch, peer).begin(peer, now, trip)

    def of(self, batch: OutgoingBatch, peer: int) -> Pacer:
        """The pacer that follows this receiver."""
        return self.far if peer in batch.far else self.receivers.slow_pacers.get(peer, self.near)

    def on_report(self, batch: OutgoingBatch, peer: int, report: Repair, now: int) -> bool:
        """A receiver reports its progress. Returns whether the set of slow receivers has changed."""
        if peer in batch.far:
            self.far.on_report(peer, report, now)
            return False
        alike = (other for other in self._batches.values() if other.slow_receivers == batch.slow_receivers)
        left = sum(other.batch_sender.left for other in alike)
        return self.receivers.on_report(peer, report, left, batch.batch_sender.active_peers, now)

    def regroup(self, batch: OutgoingBatch, now: int) -> None:
        """Choose whom a batch serves next, after its receivers or their speeds have changed."""
        if not (self.receivers.slow_pacers or batch.has_slow):
            return
        postponed, slow = set(batch.postponed), batch.slow_receivers
        batch.regroup({} if batch.far else self.receivers.rates.slow, now)
        for peer in sorted((postponed - batch.postponed.keys()) | (slow ^ batch.slow_receivers)):
            if peer in batch.receivers():
                self.begin(batch, peer, now)

    def forget(self, peer: int) -> None:
        """A receiver has everything, or is offline."""
        self.near.forget(peer)
        self.far.forget(peer)
        if (pacer := self.receivers.slow_pacers.get(peer)) is not None:
            pacer.forget(peer)

    def laggards(self) -> Collection[int]:
        """Receivers that are too slow, so that the others no longer wait for them."""
        return self.near.laggards() | self.far.laggards()

    def carries(self, time: int) -> float:
        """The bytes that all receivers can be sent within this time (ns), about."""
        near = self.near.rate * time / SECOND
        return min(near, self.far.carries(time)) if any(peer.far for peer in self.ctx.online()) else near

    def needs_two_passes(self, batch: OutgoingBatch, size: int) -> bool:
        """Whether near receivers would wait longer than ``remote_wait`` for the ``size`` bytes of a new batch."""
        cluster, settings = self.ctx.cluster, self.ctx.settings
        ahead = sum(other.current_pass is not Pass.ONLY and not other.served for other in self._batches.values())
        return (
            0 < len(batch.far) < len(batch.audience)
            and size > self.far.carries(settings.remote_wait)
            and ahead < _MOST_AHEAD
            # A chain leads through far nodes. A node that knows no far ones may refuse frames with a bridge's mark.
            and cluster.cluster_state.way is not FanOut.CHAIN
            and not cluster.lock_manager.dissenting()
        )

    def pacers(self, batch: OutgoingBatch) -> tuple[Pacer, ...]:
        """The pacers that all have to allow the data of a batch."""
        if batch.slow_receivers:
            return tuple(self.of(batch, peer) for peer in batch.slow_receivers)
        if not batch.far or batch.current_pass is Pass.NEAR:
            return (self.near,)
        # All frames cross, whoever needs them.
        return (self.far,) if batch.receivers() <= batch.far else (self.near, self.far)

    def chains(self, batch: OutgoingBatch, now: int) -> list[bytes]:
        """The first addresses of the chains that a batch's data takes; none if it goes to all directly."""
        batch.is_bulk |= batch.batch_sender.left > self.receivers.bulk_bytes
        if batch.slow_receivers:
            chains = self._slow_chains(batch, now)
        elif batch.is_bulk:
            self.receivers.note_route(chains := self._bulk_chains(batch, now))
        else:
            return []
        return [chain[0].address for chain in chains if chain[0].address is not None]

    def _bulk_chains(self, batch: OutgoingBatch, now: int) -> list[list[Peer]]:
        cluster = self.ctx.cluster
        if not (cluster.cluster_state.underlay.chains_bulk or self.receivers.avoids_multicast(batch, now)):
            return []
        # One chain serves all batches. A change for each would misdirect the frames that are on their way.
        under_way = [other for other in self._batches.values() if other.is_bulk and not other.batch_sender.finished]
        receivers = batch.receivers().union(*(other.receivers() for other in under_way if not other.slow_receivers))
        wanting, first = batch.batch_sender.active_peers, self.receivers.rates.cleared
        return cluster.relay_chain.route_bulk(receivers, wanting, now, first)

    def _slow_chains(self, batch: OutgoingBatch, now: int) -> list[list[Peer]]:
        """A slow link may be even slower outwards. So each gets a copy, if this node's link has room for those."""
        relay_chain, rates, group = self.ctx.cluster.relay_chain, self.receivers.rates, batch.slow_receivers
        if len(group) == 1 or (not self._limited and sum(rates.slow[peer] for peer in group) <= rates.proven()):
            return relay_chain.route_copies(group, now)
        return relay_chain.route_bulk(group, batch.batch_sender.active_peers, now)

    def in_turn(self) -> Iterator[tuple[OutgoingBatch, bool]]:
        """All batches, each with whether it may send new data. Those that only late receivers need come last.

        New data goes out batch by batch. Mixed, all batches would be complete late, and losses hard to tell. But a pass
        that stays on the segment runs beside one that doesn't, unless a limit holds for both together. A batch
        with little left to send goes first, whatever its tree. Passes for different slow receivers run beside each
        other, while no other data waits.
        """
        if len(self._batches) < 2:
            for batch in list(self._batches.values()):
                yield batch, True
            return
        taken = set[bool]()
        small, large = list[OutgoingBatch](), list[OutgoingBatch]()
        for batch in self._batches.values():
            (small if self.is_small(batch) else large).append(batch)
        for batch in sorted(small, key=lambda queued: queued.batch_sender.left):
            yield batch, True
        for_slow = [batch for batch in large if batch.slow_receivers]
        for_others = (batch for batch in large if not batch.slow_receivers)
        for batch in sorted(for_others, key=lambda queued: queued.released or queued.current_pass is Pass.FAR):
            beside = batch.current_pass is Pass.NEAR and not self._limited
            yield batch, beside not in taken
            if batch.batch_sender.unsent:
                taken.add(beside)
        served = set[int]()
        for batch in for_slow:
            yield batch, not taken and not (served if self._limited else served & batch.slow_receivers)
            if batch.batch_sender.unsent:
                served |= batch.slow_receivers

    def is_small(self, batch: OutgoingBatch) -> bool:
        """Whether a batch has few entries, and little left to send."""
        return len(batch.entries) <= MAX_URGENT and batch.batch_sender.left <= self.ctx.settings.push_bytes

    def may_read(self, batch: OutgoingBatch) -> bool:
        """Whether the batch's turn is near enough to read its content."""
        if self.is_small(batch):
            return True
        if batch.slow_receivers:
            earlier = takewhile(lambda other: other is not batch, self._batches.values())
            return all(self.is_small(other) for other in earlier if other.slow_receivers & batch.slow_receivers)
        if batch.current_pass is not Pass.FAR:
            return True
        waiting = (
            other for other in self._batches.values() if other.current_pass is Pass.FAR and other.batch_sender.unsent
        )
        return sum(other.number < batch.number for other in waiting) < _READING
