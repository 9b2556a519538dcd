"""Takes the entries of ignored paths out of the trees, without a deletion (decision 161)."""

from __future__ import annotations

from l2sync.cluster import Event, PeerOffline, PeerPinged
from l2sync.modtree import TreePath, parent
from l2sync.node.api import Committed, DiskEvent, Forget, Rescan
from l2sync.node.api.events import RulesInForce
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context, TreeFlag
from l2sync.node.base.per_tree import PerTree
from l2sync.node.tree.shared_tree import SharedTree

_MAX_RESCANNED = 1000


class IgnoredEntries(Component):
    """Keeps the invariant of `IgnoredPaths`. It has to settle before any batch is composed."""

    def __init__(self, context: Context) -> None:
        self.ctx = context
        self._apart = PerTree[set[int]](lambda _: set())
        """The peers whose last digest may have covered placeholders."""
        self._leftovers = PerTree[set[TreePath]](lambda _: set())
        """`Committed.leftovers`, until later components have put that commit's entries into the tree."""

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """A scan has read the rules, or a commit has met ignored files in a deleted directory."""
        if isinstance(event, RulesInForce) and shared.ignored.set_rules(event.rules):
            shared.changed_at = now
            shared.pending.changes += 1
        elif isinstance(event, Committed) and event.leftovers:
            self._leftovers[shared].update(event.leftovers)

    def cluster_reported(self, event: Event, now: int) -> None:
        """A peer that has dropped its placeholders may have lost a rule. Then it lacks what it had confirmed."""
        if isinstance(event, PeerOffline):
            for shared in self.ctx.trees.values():
                self._apart[shared].discard(event.id)
        elif isinstance(event, PeerPinged) and (peer := self.ctx.cluster.peers.get(event.id)) is not None:
            for shared, state in self.ctx.trees_of(peer):
                if state.state & TreeFlag.APART:
                    self._apart[shared].add(peer.id)
                elif peer.id in self._apart[shared]:
                    self._apart[shared].remove(peer.id)
                    shared.peers_in_sync.discard(peer.id)

    def settle(self, now: int) -> None:
        """Forget the entries that are ignored, and have the ignore files read that have arrived."""
        for shared in self.ctx.trees.values():
            ignored = shared.ignored
            if ignored.unchecked and (paths := ignored.take_due()):
                self._forget(shared, paths, now)
            if ignored.rules and (leftovers := self._leftovers[shared]):
                ignored.note_leftovers(leftovers)
                leftovers.clear()
            if ignored.arrived_files:
                self.ctx.emit(Rescan(shared.name, tuple(sorted(ignored.arrived_files))))
                ignored.arrived_files.clear()

    def _forget(self, shared: SharedTree, paths: list[TreePath], now: int) -> None:
        self.ctx.emit(Forget(shared.name, digests := shared.remove(paths)))
        shared.changed_at = now
        for path in paths:
            shared.local_only.known.pop(path, None)
            shared.local_only.overtaken.pop(path, None)
        if shared.first_merge is not None:
            shared.first_merge.compared(paths)
        if shared.stale_rejoin is not None:
            shared.stale_rejoin.extras.difference_update(paths)
        # The rule may be gone again, and a scan may have passed over these paths while the index still had them.
        tops = tuple(path for path in paths if parent(path) not in digests)
        self.ctx.emit(Rescan(shared.name, tops if len(tops) <= _MAX_RESCANNED else None))
