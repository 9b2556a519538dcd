"""Decides which outgoing batch may send, and how fast. Near and far receivers each have their own pace.

A large batch goes to the near receivers first, in frames that stay on the segment, and then to the far ones (decision
117). So a slow wide link holds up nobody on this side of it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from l2sync.base.time_units import SECOND
from l2sync.cluster import FanOut
from l2sync.cluster.base.underlay import Underlay
from l2sync.node.base.context import Context
from l2sync.node.tree.unsent_changes import MAX_URGENT
from l2sync.transfer import FarPacer, Pacer
from l2sync.transfer.routed_pacer import RoutedPacer

from .outgoing_batch import OutgoingBatch, Pass

_MOST_AHEAD = 16
"""By so many batches the near receivers may be ahead. The far ones keep the entries of all these in memory."""
_READING = 2
"""So many batches read ahead for their second pass."""


class BatchPacing:
    """``batches`` are all outgoing batches of this node, in the order of their start."""

    def __init__(self, context: Context, batches: Mapping[int, OutgoingBatch]) -> None:
        self.ctx = context
        self.near, self.far = RoutedPacer(), FarPacer()
        self._batches = batches
        self.limit(context.settings.most_rate)

    def limit(self, most_rate: int | None) -> None:
        """Set the highest rate of all data in bytes per second; None: there is none."""
        self._limited = most_rate is not None
        self.near.limit(most_rate)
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
        self.of(batch, peer).begin(peer, now, None if known is None else known.rtt_ns)

    def of(self, batch: OutgoingBatch, peer: int) -> Pacer:
        """The pacer that follows this receiver."""
        return self.far if peer in batch.far else self.near

    def forget(self, peer: int) -> None:
        """A receiver has everything, or is offline."""
        self.near.forget(peer)
        self.far.forget(peer)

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
        ahead = sum(one.current_pass is not Pass.ONLY and not one.served for one in self._batches.values())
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
        if not batch.far or batch.current_pass is Pass.NEAR:
            return (self.near,)
        # All frames cross, whoever needs them.
        return (self.far,) if batch.receivers() <= batch.far else (self.near, self.far)

    def chains(self, batch: OutgoingBatch, now: int) -> list[bytes]:
        """The first addresses of the chains that a batch's data takes; none if it goes to all directly."""
        cluster, sender = self.ctx.cluster, batch.batch_sender
        if not cluster.cluster_state.underlay.chains_bulk:
            return []
        batch.is_bulk |= sender.left > self.ctx.settings.small_bytes
        if not batch.is_bulk:
            return []
        # One chain serves all batches. A change for each would misdirect the frames that are on their way.
        under_way = [one for one in self._batches.values() if one.is_bulk and not one.batch_sender.finished]
        receivers = batch.receivers().union(*(one.receivers() for one in under_way))
        return cluster.relay_chain.route_bulk(receivers, sender.active_peers, now)

    def in_turn(self) -> Iterator[tuple[OutgoingBatch, bool]]:
        """All batches, each with whether it may send new data. Those that only late receivers need come last.

        New data goes out batch by batch. Mixed, all batches would be complete late, and losses hard to tell. But a pass
        that stays on the segment runs beside one that doesn't, unless a limit holds for both together. A batch
        with little left to send goes first, whatever its tree.
        """
        if len(self._batches) < 2:
            for batch in list(self._batches.values()):
                yield batch, True
            return
        taken = set[bool]()
        small, large = list[OutgoingBatch](), list[OutgoingBatch]()
        for batch in self._batches.values():
            (small if self.is_small(batch) else large).append(batch)
        for batch in sorted(small, key=lambda one: one.batch_sender.left):
            yield batch, True
        for batch in sorted(large, key=lambda one: one.released or one.current_pass is Pass.FAR):
            beside = batch.current_pass is Pass.NEAR and not self._limited
            yield batch, beside not in taken
            if batch.batch_sender.unsent:
                taken.add(beside)

    def is_small(self, batch: OutgoingBatch) -> bool:
        """Whether a batch has few entries, and little left to send."""
        return len(batch.entries) <= MAX_URGENT and batch.batch_sender.left <= self.ctx.settings.push_bytes

    def may_read(self, batch: OutgoingBatch) -> bool:
        """Whether the batch's turn is near enough to read its content."""
        if batch.current_pass is not Pass.FAR or self.is_small(batch):
            return True
        waiting = (one for one in self._batches.values() if one.current_pass is Pass.FAR and one.batch_sender.unsent)
        return sum(one.number < batch.number for one in waiting) < _READING
