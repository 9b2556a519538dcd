"""Finds two nodes whose replica ids have one lineage, as a host and its copy do (decision 19).

The two share more than that, which a person should know. So the node with the greater id pauses the tree, and both
report the problem, until one of them starts again with a state of its own.
"""

from __future__ import annotations

from l2sync.cluster import Event, Peer, PeerOffline, PeerPinged
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context
from l2sync.node.tree.shared_tree import SharedTree


class DuplicateIdentities(Component):
    """Finds duplicate identities from the replica numbers that pings announce."""

    def __init__(self, context: Context) -> None:
        self.ctx = context
        self._known: set[tuple[str, int]] = set()
        """Pairs of tree and session that were reported already."""

    def cluster_reported(self, event: Event, now: int) -> None:
        """A peer has announced its replica numbers, or is offline."""
        match event:
            case PeerPinged(number) if (peer := self.ctx.cluster.peers.get(number)) is not None:
                for shared, state in self.ctx.trees_of(peer):
                    if shared.write_counter.is_own(state.replica):
                        self._notice(shared, peer)
                    else:
                        self._gone(shared, peer.session)
            case PeerOffline(_, session):
                for shared in self.ctx.trees.values():
                    self._gone(shared, session)

    def _notice(self, shared: SharedTree, peer: Peer) -> None:
        yields = self.ctx.cluster.id > peer.id
        copy = self.ctx.name if yields else peer.name
        reason = (
            f"{self.ctx.name} and {peer.name} are clones with the same state, so the tree is paused on {copy}; "
            f"on the one that was cloned from the other, delete the state directory and restart the agent"
        )
        if yields:
            shared.holds.duplicate_identity = (peer.session, reason)
        if (shared.name, peer.session) not in self._known:
            self._known.add((shared.name, peer.session))
            self.ctx.counters["twins"] += 1
            self.ctx.notify("twin", "error", tree=shared.name, peer=peer.name, reason=reason)

    def _gone(self, shared: SharedTree, session: int) -> None:
        """A session has ended, or uses another lineage."""
        self._known.discard((shared.name, session))
        if shared.holds.duplicate_identity is not None and shared.holds.duplicate_identity[0] == session:
            shared.holds.duplicate_identity = None
