"""Creates the components of a node, and says in which order they hear of everything."""

from __future__ import annotations

from l2sync.base.implementers import implementers

from .base.component import Component
from .base.context import Context
from .base.frame_output import SendData
from .batch_messages import BatchMessages
from .cluster_reports import ClusterReports
from .convergence.anti_entropy import AntiEntropy
from .convergence.copy_cleanup import CopyCleanup
from .convergence.files_in_use import FilesInUse
from .convergence.ignored_entries import IgnoredEntries
from .convergence.local_changes import LocalChanges
from .convergence.positions import PositionTracker
from .convergence.restore_commits import RestoreCommits
from .deletions.deletion_hold import HoldManager
from .deletions.deletion_restore import DeletionRestore
from .deletions.kept_deletions import KeptDeletions
from .deletions.local_undo import LocalUndo
from .joining.tree_join import TreeJoin
from .order.catch_up import CatchUp
from .order.catch_up_responder import CatchUpResponder
from .peers.digest_announcer import DigestAnnouncer
from .peers.excluded_peers import ExcludedPeers
from .peers.version_mismatch import VersionMismatches
from .queries.call_carrier import CallCarrier
from .queries.path_query import PathQueries
from .queries.path_state import PathState
from .queries.quorum_carrier import QuorumCarrier
from .queries.replication_lag import ReplicationLag
from .queries.requests import Requests
from .queries.status_builder import StatusBuilder
from .queries.survey import SurveyResponder
from .queries.transfer_progress import TransferProgress
from .receive.incoming_batches import IncomingBatches
from .safety.duplicate_identity import DuplicateIdentities
from .safety.rollback import RollbackGuard
from .safety.tombstone_gc import TombstoneGc
from .send.outgoing_batches import OutgoingBatches
from .tree.shared_tree import SharedTree
from .tree_outages import TreeOutages


class Components:
    """The components of one node. ``send_data`` seals and sends the bodies of data frames, in order."""

    def __init__(self, ctx: Context, send_data: SendData) -> None:
        self.cluster_reports = ClusterReports(ctx)
        self.rollback_guard = RollbackGuard(ctx)
        self.incoming_batches = IncomingBatches(ctx)
        self.outgoing_batches = OutgoingBatches(ctx, send_data, self.incoming_batches.batches)
        self.tombstone_gc = TombstoneGc(ctx)
        self.tree_outages = TreeOutages(ctx, self.tombstone_gc, self._forget)
        self.version_mismatches = VersionMismatches(ctx)
        self.requests = Requests(ctx, self.outgoing_batches)
        batches = self.outgoing_batches, self.incoming_batches
        progress = TransferProgress(ctx, *batches)
        self.status_builder = StatusBuilder(ctx, *batches, self.requests, self.version_mismatches, progress)
        self.quorum_carrier = QuorumCarrier(ctx)
        self.kept_deletions = KeptDeletions(ctx)
        deletion_restore = DeletionRestore(ctx, self._calm, self.kept_deletions)
        self.digest_announcer = DigestAnnouncer(ctx, self.outgoing_batches.busy)
        self.position_tracker = PositionTracker(ctx, self.digest_announcer)
        self.replication_lag = ReplicationLag(ctx, self.position_tracker)
        tree_join = TreeJoin(ctx, self.digest_announcer, self._busy)
        hold = HoldManager(ctx, self.tombstone_gc, deletion_restore, self.kept_deletions, tree_join.give_up)
        anti_entropy = AntiEntropy(
            ctx, self.tombstone_gc, tree_join, self.incoming_batches, self.outgoing_batches, self._busy
        )
        files_in_use = FilesInUse(ctx)
        catch_up = CatchUp(ctx, self.incoming_batches, self._busy)
        catch_up_responder = CatchUpResponder(ctx, self.tombstone_gc, self.incoming_batches, self.outgoing_batches)
        calls = CallCarrier(ctx)
        self.ctx = ctx
        self.arrange(
            # First the log: what a component says of an event follows the event.
            self.cluster_reports,
            # Before the batches: one whose last receiver is gone would be committed with its provisional writes.
            self.rollback_guard,
            # Before the batches: none may take an entry that is ignored.
            IgnoredEntries(ctx),
            # Batches before all that compares or holds trees: a comparison of a tree that is about to change is wasted.
            self.incoming_batches,
            self.incoming_batches.commits.opening_checks,
            RestoreCommits(ctx, self.incoming_batches),
            self.outgoing_batches,
            BatchMessages(
                ctx,
                *batches,
                progress,
                anti_entropy,
                files_in_use,
                catch_up,
                catch_up_responder,
                self.position_tracker,
                calls,
            ),
            files_in_use,
            PathQueries(ctx, PathState(ctx, *batches), self.status_builder),
            SurveyResponder(ctx),
            self.quorum_carrier,
            calls,
            self.tombstone_gc,
            DuplicateIdentities(ctx),
            ExcludedPeers(ctx),
            deletion_restore,
            self.kept_deletions,
            hold,
            LocalUndo(ctx),
            self.tree_outages,
            tree_join,
            # Local changes get their versions before trees are compared, so that a comparison finds them.
            LocalChanges(ctx, hold, self.digest_announcer, tree_join, self.tombstone_gc),
            anti_entropy,
            catch_up,
            catch_up_responder,
            CopyCleanup(ctx, self._calm),
            progress,
            # The digests are announced when nothing changes them any more. Flushes are answered by what was announced.
            self.digest_announcer,
            self.replication_lag,
            # After all that may take something from a tree, and after the log has followed the peers.
            self.position_tracker,
            self.requests,
        )

    def arrange(self, *components: Component) -> None:
        """Set the components, in the order in which they hear of everything."""
        self.in_order = components
        self.settling = implementers(components, Component.settle)
        self.timed = implementers(components, Component.handle_timer)
        self.cluster_listeners = implementers(components, Component.cluster_reported)
        self.disk_listeners = implementers(components, Component.disk_reported)
        self._working = implementers(components, Component.busy)

    def _busy(self, shared: SharedTree) -> bool:
        """Whether a change of this tree is under way in any component."""
        return any(component.busy(shared) for component in self._working)

    def _calm(self, shared: SharedTree) -> bool:
        """Whether a tree is the same on all online nodes, and no change of it is waiting or on its way."""
        return not self._busy(shared) and shared.scanned and self.ctx.in_step(shared)

    def _forget(self, shared: SharedTree, now: int) -> None:
        """An error has ended the work on a tree."""
        for component in self.in_order:
            component.forget(shared, now)
