"""Helps a peer to catch up: sends it all that it lacks, and at last the pointers, in order (decision 121)."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import islice

from l2sync.base.time_units import SECOND
from l2sync.cluster import Event, PeerOffline, PeerOnline
from l2sync.frames import Compare, Compared, Outcome, RemoteError
from l2sync.modtree import Differences, ModTree, TreePath, ancestors, child_path
from l2sync.modtree.order import is_ordered
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context
from l2sync.node.base.per_tree import PerTree
from l2sync.node.convergence.anti_entropy import MANY, to_tree_piece
from l2sync.node.receive.incoming_batches import IncomingBatches
from l2sync.node.safety.tombstone_gc import TombstoneGc
from l2sync.node.send.outgoing_batches import OutgoingBatches
from l2sync.node.tree.shared_tree import SharedTree

from .catch_up import PIECES_PER_REQUEST, narrowed
from .caught_up import RELAY_PERIOD

_PATHS_AT_ONCE = 2000
_MAX_NAMES = 64
"""No correct piece names more children."""
_TIMEOUT = 60 * SECOND
"""A comparison is forgotten if its peer asks nothing for so long (ns)."""


@dataclass(slots=True)
class _Comparison:
    """A comparison for one peer. While ``request`` waits for its reply, ``lacking`` yields what the peer lacks."""

    active_at: int
    request: Compare | None = None
    deeper: list[tuple[TreePath, bytes]] = field(default_factory=list)
    lacking: Iterator[TreePath] = field(default_factory=lambda: iter(()))


class CatchUpResponder(Component):
    """Replies to `Compare`. Ordinary changes are sent as they are found; pointers and deletions are kept to the end."""

    def __init__(
        self,
        context: Context,
        tombstone_gc: TombstoneGc,
        incoming_batches: IncomingBatches,
        outgoing_batches: OutgoingBatches,
    ) -> None:
        self.ctx = context
        self._incoming_batches = incoming_batches
        self._tombstone_gc = tombstone_gc
        self._outgoing_batches = outgoing_batches
        self._comparisons = PerTree[dict[int, _Comparison]](lambda _: {})
        """By the peer's node id."""

    def compare(self, peer: int, shared: SharedTree, request: Compare, now: int) -> None:
        """A peer has sent pieces of its tree. Raises InvalidPath, RemoteError."""
        if len(request.pieces) > PIECES_PER_REQUEST or any(len(piece.names) > _MAX_NAMES for piece in request.pieces):
            raise RemoteError("malformed", "too much to compare")
        comparisons = self._comparisons[shared]
        ready = (
            shared.paused is None
            and shared.scanned
            and any(member.id == peer for member, _ in self.ctx.sharing(shared))
        )
        # A joining tree withholds entries, so it can't promise that the peer has all that its pointers follow.
        if not ready or shared.joining or not (request.first or peer in comparisons):
            self.ctx.send_about(shared, Compared(request.number, Outcome.REFUSED, 0, ()), now, peer)
            return
        self._mark_batches(shared)
        pieces = [to_tree_piece(piece) for piece in request.pieces]
        view = shared.parts.view(self.ctx.cluster.peers[peer])
        found = [view.differences(piece, listed=False) for piece in pieces]
        # Not left to the peer: one of 0.2.0 would ask for the same place again.
        deeper = narrowed(
            (place for difference in found for place in difference.deeper),
            {(piece.path, piece.prefix) for piece in pieces},
        )
        comparison = comparisons[peer] = _Comparison(now, request, deeper, _below(view, found))
        if shared.unsent.pointers.replay is None:
            shared.unsent.pointers.replay = set()
        for difference in found:
            self._offer(shared, difference.offer, set(difference.offer) - {path for path, _ in difference.ask}, now)
        self._go_on(peer, shared, comparison, now)

    def _go_on(self, peer: int, shared: SharedTree, comparison: _Comparison, now: int) -> None:
        """Offer some more of what the peer lacks, and reply after the last."""
        if (request := comparison.request) is None or not _has_room(shared):
            return
        paths = list(islice(comparison.lacking, _PATHS_AT_ONCE))
        self._offer(shared, paths, set(paths), now)
        comparison.active_at, shared.unsent.pointers.relays_until = now, now + RELAY_PERIOD
        if len(paths) == _PATHS_AT_ONCE:
            return
        comparison.request = None
        complete = request.last and not comparison.deeper
        outcome = Outcome.COMPLETE if complete else Outcome.MORE
        reply = Compared(request.number, outcome, self._outgoing_batches.last_number, tuple(comparison.deeper))
        self.ctx.send_about(shared, reply, now, peer)
        if complete:
            shared.offer_in_order(shared.unsent.pointers.replay or (), now)
            self._end(peer, shared)

    def _offer(self, shared: SharedTree, paths: list[TreePath], lacking: set[TreePath], now: int) -> None:
        replay, ordinary = shared.unsent.pointers.replay, list[TreePath]()
        assert replay is not None
        for path in self._tombstone_gc.offerable(shared, shared.ignored.sendable(paths), lacking):
            entry = shared.tree.get(path)
            # The peer may have deferred a file that travels with pointers, so it has to be sent again with them.
            follows = path in shared.unsent.pointers.in_flight or not replay.isdisjoint(ancestors(path))
            if entry is not None and (follows or is_ordered(shared.tree, entry)):
                replay.add(path)
            else:
                ordinary.append(path)
        shared.offer(ordinary, now)

    def _end(self, peer: int, shared: SharedTree) -> None:
        self._comparisons[shared].pop(peer, None)
        if not self._comparisons[shared]:
            shared.unsent.pointers.replay = None

    def cluster_reported(self, event: Event, now: int) -> None:
        """A peer is online or offline."""
        for shared in self.ctx.trees.values():
            if isinstance(event, PeerOffline):
                self._end(event.id, shared)
            elif isinstance(event, PeerOnline):
                self._mark_batches(shared)

    def _mark_batches(self, shared: SharedTree) -> None:
        """Note that a peer may miss the batches now under way. Comparing with this node would not show it that."""
        for batch in self._incoming_batches.batches.values():
            batch.maybe_missed |= batch.shared is shared
        for own in self._outgoing_batches.batches.values():
            own.maybe_missed |= own.shared is shared

    def handle_timer(self, now: int) -> None:
        """Go on with long lists of what peers lack, and forget comparisons that were given up."""
        for shared in self.ctx.trees.values():
            for peer, comparison in list(self._comparisons[shared].items()):
                if now - comparison.active_at > _TIMEOUT:
                    self._end(peer, shared)
                else:
                    self._go_on(peer, shared, comparison, now)

    def next_deadline(self) -> int | None:
        """When a list can go on (ns); None if none can."""
        for shared in self.ctx.trees.values():
            if any(other.request is not None for other in self._comparisons[shared].values()) and _has_room(shared):
                return self.ctx.timed_at
        return None


def _has_room(shared: SharedTree) -> bool:
    return len(shared.unsent.named) <= MANY and shared.paused is None


def _below(tree: ModTree, found: list[Differences]) -> Iterator[TreePath]:
    """All paths with an entry in the subtrees that a peer lacks, parents first. The tree may change meanwhile."""
    waiting = [path for difference in found for path in difference.lacking]
    while waiting:
        path = waiting.pop()
        if path in tree:
            yield path
        waiting += [child_path(path, name) for name in tree.children(path)]
