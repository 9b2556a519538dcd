"""Measures the replication lag: up to which time each peer has committed all that was written to a tree here."""

from __future__ import annotations

from l2sync.base.time_units import SECOND
from l2sync.cluster import Event, PeerPinged
from l2sync.frames.ping_extensions import epoch_in
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context, TreeReadiness, readiness
from l2sync.node.convergence.positions import PositionTracker
from l2sync.node.tree.replication_log import ReplicationLog
from l2sync.node.tree.shared_tree import SharedTree

_IDLE = 60 * SECOND
"""A tree's log is dropped when nobody has asked for so long (ns), because it costs a digest for each change."""


class ReplicationLag(Component):
    """Keeps a `ReplicationLog` for each tree whose lag is asked for. Other trees cost nothing."""

    def __init__(self, context: Context, position_tracker: PositionTracker) -> None:
        self.ctx = context
        self._position_tracker = position_tracker
        self._asked_at: dict[str, int] = {}
        self._changes: dict[str, int] = {}
        """By tree: its number of changes when its digest was last noted."""

    def measure(self, tree: str, scanned_until: int | None, now: int) -> dict[str, int]:
        """The lag of each peer for which it is known, by name (ns). It is an upper bound, tighter if asked for often.

        ``scanned_until``: this node has got the scans of all that was written before this time; None: unknown.
        Each call also issues a position, if the tree has changed.
        """
        if (shared := self.ctx.trees.get(tree)) is None:
            return {}
        log = shared.replication_log = shared.replication_log or ReplicationLog()
        self._asked_at[tree] = now
        log.note_digest(shared.digest)
        if scanned_until is not None and _has_versions_of_all(shared):
            log.checkpoint(scanned_until)
        self._follow(shared, log)
        self._position_tracker.issue(shared, log, now)
        peers = (peer for peer, _ in self.ctx.sharing(shared))
        reached = {peer.name: log.reached(peer.session, epoch_in(peer.trees, shared.tag)) for peer in peers}
        return {name: max(0, now - one.until) for name, one in reached.items() if one is not None}

    def cluster_reported(self, event: Event, now: int) -> None:
        """A peer has announced its digests."""
        if self._asked_at and isinstance(event, PeerPinged):
            for shared in self.ctx.trees.values():
                if shared.replication_log is not None:
                    self._follow(shared, shared.replication_log)

    def settle(self, now: int) -> None:
        """Note the digests of trees that have changed."""
        for name, asked_at in list(self._asked_at.items()) if self._asked_at else ():
            shared = self.ctx.trees[name]
            if shared.replication_log is None or now - asked_at > _IDLE:
                shared.replication_log = None
                del self._asked_at[name]
            elif self._changes.get(name) != shared.tree.changes:
                self._changes[name] = shared.tree.changes
                shared.replication_log.note_digest(shared.digest)

    def _follow(self, shared: SharedTree, log: ReplicationLog) -> None:
        sharing = (one for one in self.ctx.sharing(shared) if shared.parts.is_alike(one[0]))
        ready = {peer.session: (peer, state) for peer, state in sharing if readiness(state) == TreeReadiness.READY}
        log.retain(ready)
        for peer, state in ready.values():
            log.announced(peer.session, state.digest, epoch_in(peer.trees, shared.tag))


def _has_versions_of_all(shared: SharedTree) -> bool:
    """Whether all that scans have reported is in the tree."""
    if not shared.scanned or shared.paused is not None or shared.found or shared.holds.deletions is not None:
        return False
    return not (shared.local_only.count(shared.tree) or shared.path_failures.unreadable)
