"""Catching up: a node that has deferred a peer's pointers has that peer compare their trees to the end (decision 121).

Anti-entropy finds the same differences, but never knows that it has found all. Here the node that is behind keeps the
list of open places, and gets a reply to each request.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass, field

from l2sync.base.time_units import SECOND
from l2sync.cluster import Event, Peer, PeerOffline, PeerOnline, PeerPinged
from l2sync.frames import Compare, Compared, Feature, Outcome, Piece, Purpose
from l2sync.modtree import ROOT, tree_path
from l2sync.node.api import BatchKey
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context, TreeReadiness, readiness
from l2sync.node.base.per_tree import PerTree
from l2sync.node.base.subtree_query import MAX_PREFIX, Place, parts
from l2sync.node.receive.incoming_batches import IncomingBatches
from l2sync.node.tree.shared_tree import SharedTree

from .caught_up import RELAY_PERIOD, stream_gaps

PIECES_PER_REQUEST = 64
_MAX_PLACES = 200_000
_TIMEOUT = 20 * SECOND
"""Without a reply for so long (ns), the comparison begins again."""
_RETRY = SECOND
_MAX_BURST = 10
"""So many comparisons with a peer may follow each other at once. In the long run, one begins for each `_RETRY`."""
_STALE_PING = 2 * SECOND
"""A ping may be read this long (ns) after it has arrived."""


@dataclass(slots=True)
class _Comparison:
    """A comparison with one peer. ``misses``: the tree's and the stream's, when it began. Times in ns."""

    misses: tuple[int, int]
    places: list[Place] = field(default_factory=lambda: [(ROOT, b"")])
    """Directories and prefixes that are still to be compared, depth first."""
    asked: list[Place] = field(default_factory=list)
    """The places of the last request."""
    begun: bool = False
    awaited: int | None = None
    """The number of the request whose reply is missing."""
    not_before: int = 0
    """When the next request may go; while one is awaited, when it times out."""


class CatchUp(Component):
    """Asks peers whose pointers were deferred to send all that this node lacks, and then the pointers in order.

    ``under_way`` tells whether any component is busy with a tree.
    """

    def __init__(
        self, context: Context, incoming_batches: IncomingBatches, under_way: Callable[[SharedTree], bool]
    ) -> None:
        self.ctx = context
        self._incoming_batches = incoming_batches
        self._under_way = under_way
        self._comparisons = PerTree[dict[int, _Comparison]](lambda _: {})
        self._next_attempt = PerTree[dict[int, int]](lambda _: {})
        self._awaited = PerTree[dict[int, set[BatchKey]]](lambda _: {})
        """By the peer's session: the batches that the next request waits for."""
        self._requests = 0

    def cluster_reported(self, event: Event, now: int) -> None:
        """A peer is online or offline, or has announced its digests. Equal ones make a comparison needless."""
        if isinstance(event, PeerOffline):
            for shared in self.ctx.trees.values():
                shared.caught_up.forget(event.session)
                self._comparisons[shared].pop(event.session, None)
                self._next_attempt[shared].pop(event.session, None)
                self._awaited[shared].pop(event.session, None)
        elif isinstance(event, PeerOnline):
            for shared in self.ctx.trees.values():
                shared.caught_up.met_peer(now)
        elif isinstance(event, PeerPinged) and (peer := self.ctx.cluster.peers.get(event.id)) is not None:
            for known, state in self.ctx.trees_of(peer):
                if known.caught_up.with_peer(peer) or readiness(state) != TreeReadiness.READY:
                    continue
                is_stale = now - known.caught_up.missed_at < _STALE_PING
                if is_stale or known.caught_up.deferred or not known.scanned or self._under_way(known):
                    continue
                if self._has_batch_lock(known):  # a batch that this node lacks, and the peer has yet to commit
                    known.caught_up.missed_at = now
                elif known.parts.comparable(peer, state).digest == known.digest:
                    known.caught_up.reached(peer)

    def _has_batch_lock(self, shared: SharedTree) -> bool:
        return any(lock.tree == shared.name_tag and lock.purpose == Purpose.BATCH for lock in self.ctx.cluster.locks)

    def settle(self, now: int) -> None:
        """Send the requests that are due. A time-out, or the end of a back-off, may wait for the node's next ping."""
        for shared in self.ctx.trees.values():
            if shared.paused is not None:
                shared.caught_up.missed(now)  # peers may not even send to this node
                continue
            for session in list(shared.caught_up.deferred):
                peer = self.ctx.cluster.cluster_state.sessions.get(session)
                if peer is not None and not peer.pinged and any(peer is other for other in self.ctx.online()):
                    continue
                if peer is not None and self._can_help(shared, peer):
                    self._ask(shared, peer, now)
                else:
                    shared.caught_up.forget(session)
                    self._comparisons[shared].pop(session, None)

    def _can_help(self, shared: SharedTree, peer: Peer) -> bool:
        return self.ctx.supports(peer, Feature.CATCH_UP) and any(other is peer for other, _ in self.ctx.sharing(shared))

    def _receiving(self, shared: SharedTree, peer: Peer) -> bool:
        """Whether much content is on its way that peers have committed. A comparison would have it sent again.

        Batches that come during the wait don't prolong it: a busy tree always has some.
        """
        batches, awaited = self._incoming_batches.batches.values(), self._awaited[shared]
        large = {batch.key for batch in batches if batch.shared is shared and batch.released and not batch.is_small}
        if left := large.intersection(awaited.pop(peer.session, large)):
            awaited[peer.session] = left
        return bool(left)

    def _ask(self, shared: SharedTree, peer: Peer, now: int) -> None:
        if not shared.parts.is_known_to(peer):
            return
        comparisons = self._comparisons[shared]
        comparison = comparisons.get(peer.session)
        if (comparison is not None and now < comparison.not_before) or self._receiving(shared, peer):
            return
        if comparison is None or comparison.awaited is not None or comparison.misses != _misses(shared, peer):
            if not self._begin_attempt(shared, peer, now):
                return
            comparison = comparisons[peer.session] = _Comparison(_misses(shared, peer))
        places = comparison.asked = comparison.places[-PIECES_PER_REQUEST:]
        del comparison.places[-PIECES_PER_REQUEST:]
        self._requests = (self._requests + 1) & 0xFFFFFFFF
        pieces = tuple(Piece(*shared.parts.view(peer).piece(*place)) for place in places)
        request = Compare(self._requests, not comparison.begun, not comparison.places, pieces)
        comparison.begun, comparison.awaited, comparison.not_before = True, self._requests, now + _TIMEOUT
        self.ctx.send_about(shared, request, now, peer.id)

    def _begin_attempt(self, shared: SharedTree, peer: Peer, now: int) -> bool:
        """Count a new comparison; False if it must wait. This is the generic cell rate algorithm."""
        due = max(self._next_attempt[shared].get(peer.session, now), now)
        if due - now > (_MAX_BURST - 1) * _RETRY:
            return False
        self._next_attempt[shared][peer.session] = due + _RETRY
        return True

    def compared(self, session: int, shared: SharedTree, reply: Compared, now: int) -> None:
        """A peer has replied. Raises InvalidPath."""
        comparisons, peer = self._comparisons[shared], self.ctx.cluster.cluster_state.sessions.get(session)
        comparison = comparisons.get(session)
        if peer is None or comparison is None or comparison.awaited != reply.number:
            return
        comparison.places += narrowed(((tree_path(path), prefix) for path, prefix in reply.deeper), comparison.asked)
        comparison.awaited, comparison.not_before = None, now
        if reply.outcome is Outcome.REFUSED or len(comparison.places) > _MAX_PLACES:
            comparisons[session] = _Comparison(_misses(shared, peer), not_before=now + _RETRY)
        elif reply.outcome is Outcome.COMPLETE:
            del comparisons[session]
            # The reply has another stream than the batches, so one that follows it may have been deferred already.
            overtaken = shared.caught_up.deferred.get(session, 0) > reply.last_batch
            if not overtaken and comparison.misses == _misses(shared, peer):
                shared.caught_up.reached(peer, reply.last_batch, now + RELAY_PERIOD // 2)
                self.ctx.counters["catch_ups"] += 1


def narrowed(deeper: Iterable[Place], compared: Container[Place]) -> list[Place]:
    """The places to compare next. One that has just been compared is divided, so that each request makes progress.

    A tree returns the same place if it has too few names there to compare them with buckets.
    """
    places = list[Place]()
    for place in deeper:
        places += parts(place) if place in compared and len(place[1]) < MAX_PREFIX else (place,)
    return places


def _misses(shared: SharedTree, peer: Peer) -> tuple[int, int]:
    return shared.caught_up.misses, stream_gaps(peer)
