"""Passes on the messages whose content tells which component they are for."""

from __future__ import annotations

from l2sync.frames import (
    Ask,
    Compare,
    Compared,
    Digests,
    Done,
    Entries,
    Message,
    RemoteError,
    Repair,
    Stage,
    Updtree,
    Waiting,
    unpack_updtree,
)
from l2sync.frames.updtree import Backlog, Call, InternalForm, Positions, TreeSize

from .base.component import Component, Sender
from .base.context import Context, exclusion
from .convergence.anti_entropy import AntiEntropy
from .convergence.files_in_use import FilesInUse
from .convergence.positions import PositionTracker
from .order.catch_up import CatchUp
from .order.catch_up_responder import CatchUpResponder
from .peers.excluded_peers import decline, refusal
from .queries.call_carrier import CallCarrier
from .queries.transfer_progress import TransferProgress
from .receive.incoming_batches import IncomingBatches
from .send.outgoing_batches import OutgoingBatches
from .tree.shared_tree import SharedTree


class BatchMessages(Component):
    """Opens the messages that concern a batch of this node or one of another node, and those that compare trees."""

    messages = (Updtree, Done, Repair)

    def __init__(
        self,
        context: Context,
        outgoing_batches: OutgoingBatches,
        incoming_batches: IncomingBatches,
        transfer_progress: TransferProgress,
        anti_entropy: AntiEntropy,
        files_in_use: FilesInUse,
        catch_up: CatchUp,
        catch_up_responder: CatchUpResponder,
        position_tracker: PositionTracker,
        call_carrier: CallCarrier,
    ) -> None:
        self.ctx = context
        self._outgoing_batches = outgoing_batches
        self._incoming_batches = incoming_batches
        self._transfer_progress = transfer_progress
        self._anti_entropy = anti_entropy
        self._files_in_use = files_in_use
        self._catch_up = catch_up
        self._catch_up_responder = catch_up_responder
        self._position_tracker = position_tracker
        self._call_carrier = call_carrier

    def receive(self, sender: Sender, message: Message, now: int) -> None:
        """Pass the message on. Raises RemoteError, MalformedEntry or InvalidPath if it is malformed."""
        match message:
            case Updtree(form=InternalForm.CALL):
                if isinstance(call := unpack_updtree(message), Call):
                    self._call_carrier.handle_call(sender.session, call)
            case Updtree():
                self._updtree(sender, message, now)
            case Done(batch, Stage.GONE, withdrawn):
                self._incoming_batches.gone((sender.session, batch), {path for path, _ in withdrawn}, now)
            case Done():
                if not self._is_excluded(sender.id, message.batch):
                    self._outgoing_batches.done(sender.id, message, now)
            case Repair():
                if not sender.to_all or message.origin == self.ctx.cluster.source_id:
                    self._outgoing_batches.repair(sender.id, message, now)
                else:
                    self._incoming_batches.loss_reports.overhear(message, now)

    def _is_excluded(self, number: int, batch: int) -> bool:
        """Whether a peer has only overheard a batch of this node, because it is excluded from the batch's tree."""
        known = self._outgoing_batches.batches.get(batch)
        if known is None or number in known.audience or (peer := self.ctx.cluster.peers.get(number)) is None:
            return False
        return exclusion(peer, known.shared) is not None

    def _updtree(self, sender: Sender, message: Updtree, now: int) -> None:
        shared, reason = self.ctx.by_tag.get(message.tree), refusal(self.ctx, sender.id, message.tree)
        if shared is None and reason is None:
            return
        payload = unpack_updtree(message)
        if reason is not None and isinstance(payload, Entries) and payload.entries and not payload.first:
            decline(self.ctx, sender.id, message.batch, payload, reason, now)
        elif shared is not None:
            self._pass_on(sender, message, shared, payload, now)

    def _pass_on(self, sender: Sender, message: Updtree, shared: SharedTree, payload: Message, now: int) -> None:
        if isinstance(payload, Entries):
            if not message.batch:  # the store trusts that number, which this node's own commits have
                raise RemoteError("malformed", "a batch has no number")
            self.ctx.cluster.progress(sender.session, message.batch, now)
            self._incoming_batches.entries(sender.id, (sender.session, message.batch), shared, payload, now)
        elif isinstance(payload, Digests):
            checks = self._incoming_batches.commits.opening_checks
            payload = checks.without_replies(sender.session, shared, payload, now)
            self._anti_entropy.take(sender.id, shared, payload, now)
        elif isinstance(payload, Waiting):
            self._files_in_use.take(sender.session, shared, payload)
        elif isinstance(payload, Positions):
            self._position_tracker.handle_positions(sender.session, shared, payload, now)
        elif isinstance(payload, Backlog | TreeSize):
            self._transfer_progress.handle_report(sender, shared, payload, now)
        elif isinstance(payload, Ask):
            self._anti_entropy.ask(sender.id, shared, payload, now)
        elif isinstance(payload, Compare):
            self._catch_up_responder.compare(sender.id, shared, payload, now)
        elif isinstance(payload, Compared):
            self._catch_up.compared(sender.session, shared, payload, now)
