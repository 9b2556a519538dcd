"""All batches that this node sends: lock the paths, send entries and data, commit when every receiver has staged."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from l2sync.base.display_path import display_path
from l2sync.base.wakeups import Urgency, Wake
from l2sync.cluster import Event, Granted, PeerOffline, PeerOnline
from l2sync.frames import (
    DATA_OVERHEAD,
    NOID,
    Done,
    Entries,
    Kind,
    Message,
    Purpose,
    Repair,
    Stage,
    Want,
    pack_updtree,
)
from l2sync.modtree import TreePath
from l2sync.modtree.subtree_parts import MAX_PARTS
from l2sync.node.api import BatchKey, ChunksRead, DiskEvent, ReadChunks, Rescan
from l2sync.node.base.component import Component, Sender
from l2sync.node.base.context import Context
from l2sync.node.base.frame_output import SendData
from l2sync.node.receive.incoming_batch import FEW_ENTRIES, IncomingBatch
from l2sync.node.safety.rollback import note_reply, reissue, require_confirmer
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.node.tree.unsent_changes import MAX_URGENT
from l2sync.transfer import BatchSender, chunk_table
from l2sync.transfer.near_pacer import NearPacer

from .batch_composer import BatchComposer, NextBatch
from .batch_pacing import BatchPacing
from .batch_packing import pieces, pushable
from .outgoing_batch import Lane, OfferState, OutgoingBatch, Pass, Progress
from .refused_paths import RefusedPaths, is_fault
from .withdrawal import announce_withdrawal, hold_pointers, receivers_can_do_without, withdraw_unreadable

_BURST = 1600 << 10
"""The most bytes that are sent at a time. Each burst costs a turn of all the node's timers."""
_LOOK_AGAIN = 100_000_000
_REMIND = 5_000_000_000

_MAX_SERVED = 32
"""The most released batches that are kept although their receivers have all content, and only have to commit it."""
_MAX_SERVED_PARTS, _MAX_SERVED_TABLES = MAX_PARTS + 8, 8
"""The same for the parts of units, which wait for each other; and how many of those keep their chunk tables."""


class OutgoingBatches(Component):
    """All outgoing batches of one node, until each receiver has committed them, is offline or was left behind.

    ``send_data`` seals and sends the data frames of a span. ``incoming``: the batches of other nodes.
    """

    messages = (Want,)

    def __init__(self, context: Context, send_data: SendData, incoming: Mapping[BatchKey, IncomingBatch]) -> None:
        self.ctx = context
        self.batches: dict[int, OutgoingBatch] = {}
        self.pacing = BatchPacing(context, self.batches, incoming)
        self.sent = Counter[str]()
        """By tree: bytes of content that were sent since the start."""
        self.released_at: dict[str, int] = {}
        """By tree: when the last order to commit was sent to its receivers (ns)."""
        self.last_number = 0
        """The number of the latest batch."""
        self._send_data = send_data
        self.refused_paths = RefusedPaths()
        self._composer = BatchComposer(context, self.batches, self.refused_paths, self.pacing)

    @property
    def room(self) -> int:
        """The largest symbol that fits into a frame now, in bytes."""
        return self.ctx.cluster.cluster_state.room - DATA_OVERHEAD

    @property
    def has_tiny(self) -> bool:
        """Whether a receiver has yet to commit a batch of fresh changes with little content."""
        return bool(self.batches) and any(batch.tiny for batch in self.batches.values())

    def busy(self, shared: SharedTree) -> bool:
        """Whether this tree has an outgoing batch that is not committed."""
        return bool(self.batches) and any(b.shared is shared and not b.released for b in self.batches.values())

    def has_all(self, shared: SharedTree, peer: int) -> bool:
        """Whether a peer has everything that this node has. It may have more, such as changes that wait for a lock."""
        announced = [batch for batch in self.batches.values() if batch.shared is shared]
        return peer in shared.peers_in_sync and not any(peer in batch.lacking() for batch in announced)

    def pending(self, shared: SharedTree) -> int:
        """The number of entries that are still to be sent, or sent and not committed."""
        waiting = sum(len(b.entries) for b in self.batches.values() if b.shared is shared and not b.released)
        unsent = len(shared.unsent.named) + len(shared.unsent.pointers) + bool(shared.unsent.walk)
        return len(shared.found) + unsent + self._composer.behind_locks(shared) + waiting

    def left(self, shared: SharedTree, peer: int | None = None) -> int:
        """Bytes of content that were asked for and not sent yet, for a whole tree or for one receiver."""
        return sum(
            batch.batch_sender.left
            for batch in self.batches.values()
            if batch.shared is shared and (peer is None or peer in batch.batch_sender.peers)
        )

    # --- starting ---------------------------------------------------------------------------------

    def pump(self, now: int) -> None:
        """Start batches for trees that have something to send, if a peer shares them."""
        self._withdraw_reissued(now)
        if not self.ctx.acquainted() and any(self.ctx.online()):
            return
        for shared in self.ctx.trees.values():
            self._composer.free_unlocked(shared)
            if not shared.unsent or shared.paused is not None or not shared.scanned:
                continue
            if not (peers := [peer for peer, _ in self.ctx.sharing(shared)]):
                # A node that comes later learns of the changes when digests are compared.
                if not self.ctx.awaits_trees():
                    shared.unsent.all_sent(shared.counter)
                continue
            require_confirmer(self.ctx, shared, peers)
            self._withdraw_reissued(now)
            while (new := self._composer.compose(shared, now)) is not None:
                self._start(shared, new, {peer.id: Progress.ANNOUNCED for peer in peers}, now)

    def _withdraw_reissued(self, now: int) -> None:
        """End the batches whose provisional versions were reissued, and queue their paths again."""
        for batch in [batch for batch in self.batches.values() if batch.was_reissued]:
            batch.shared.peers_in_sync.difference_update(batch.lacking())
            self._withdraw(batch, now)
            batch.shared.offer(batch.all_entries.paths, now)

    def _start(self, shared: SharedTree, new: NextBatch, audience: dict[int, Progress], now: int) -> None:
        """Request the lock of a new batch, and send its entries, and its content if that is small."""
        table = chunk_table(new.entries)
        # Nobody waits for one file of many, and receivers may have them all, as when seeded trees meet.
        is_pushed = new.fresh and len(new.entries) <= MAX_URGENT
        pushed = pushable(shared, table, self.ctx.settings.push_bytes) if is_pushed else []
        runs = pieces(new.packed)
        few = len(runs) == 1 and len(new.entries) <= FEW_ENTRIES
        at_once = bool(pushed) and not any(b.batch_sender.unsent for b in self.batches.values())
        number = self.ctx.cluster.lock(shared.name_tag, new.lock_paths, Purpose.BATCH, now, _announcing(few))
        batch_sender = BatchSender(number, table, self.room, audience=audience)
        key = (self.ctx.cluster.session, number)
        batch = OutgoingBatch(key, shared, new.entries, table, batch_sender, audience, now, reminded_at=now)
        batch.lane, batch.precedes_pointers, self.last_number = new.lane, new.precedes_pointers, number
        batch.move, batch.is_part = new.move, new.is_part
        batch.last_write = shared.write_counter.begin_batch()
        batch.provisional = shared.write_counter.final < shared.counter
        batch.far.update(peer.id for peer in self.ctx.online() if peer.far and peer.id in audience)
        size = sum([chunk.length for chunk in table.chunks])
        if self.pacing.needs_two_passes(batch, sum(table.chunks[index].length for index in pushed) or size):
            batch.serve_near_first()
        batch.tiny = new.fresh and size <= self.ctx.settings.small_bytes
        self.batches[number] = batch
        for first, last, run in runs:
            body = pack_updtree(shared.tag, number, Entries(last, first, run))
            # A small batch's data is read while the index is written. It follows in the same burst (decision 30).
            self.ctx.cluster.send(Kind.UPDTREE, body, now, urgency=_announcing(few and at_once))
        if new.fresh:
            batch.batch_sender.push(pushed)
        if not shared.unsent:
            shared.unsent.all_sent(shared.counter)
            shared.delta_bases.clear()
        self.pacing.regroup(batch, now)
        for peer in audience:
            self.pacing.begin(batch, peer, now)
        self._read(batch)

    # --- messages of receivers --------------------------------------------------------------------

    def receive(self, sender: Sender, message: Message, now: int) -> None:
        """A receiver asks for chunks. `BatchMessages` passes on its other messages."""
        batch = self.batches.get(message.batch) if isinstance(message, Want) else None
        if isinstance(message, Want) and batch is not None and (batch.table.chunks or not message.ranges):
            self._note_reply(batch, sender.id)
            self.pacing.begin(batch, sender.id, now)
            batch.wants(sender.id, message.ranges, now)
            self.pacing.regroup(batch, now)
            self._begin_next_pass(batch, now)
            self._read(batch)
        elif isinstance(message, Want) and message.ranges:  # else a node outside its audience awaits `late_timeout`
            self.ctx.cluster.send(Kind.DONE, Done(message.batch, Stage.GONE).pack(), now, sender.id)

    def repair(self, peer: int, report: Repair, now: int) -> None:
        """A receiver reports which symbols it has lost."""
        if (batch := self.batches.get(report.batch)) is None or batch.waits_for_its_pass(peer):
            return
        # The receiver's own done may have overtaken the report. Then it needs nothing more.
        if batch.audience.get(peer) not in (Progress.STAGED, Progress.COMMITTED) and peer not in batch.postponed:
            batch.reports(peer, now)
            if batch.is_bulk:
                self.ctx.cluster.relay_chain.bulk.on_report(peer, report.last_serial)
            batch.batch_sender.repair(peer, report, now)
            if self.pacing.on_report(batch, peer, report, now):
                self._regroup_all(now)

    def done(self, peer: int, message: Done, now: int) -> None:
        """A receiver has staged or committed a batch, or says what failed."""
        if (batch := self.batches.get(message.batch)) is None:
            return
        self._note_reply(batch, peer)
        batch.done(peer, message.stage, now)
        self.pacing.regroup(batch, now)
        if not any(peer in b.batch_sender.peers for b in self.batches.values()):
            self.pacing.forget(peer)
        known = self.refused_paths.of(batch.shared, peer)
        self.refused_paths.note(peer, batch, message)
        if message.failed:
            batch.shared.peers_in_sync.discard(peer)
        elif message.stage is Stage.COMMITTED and (log := batch.shared.replication_log) is not None:
            entries = (entry for entry in batch.all_entries if entry.path not in batch.withdrawn)
            log.committed(self.ctx.cluster.peers[peer].session, entries)
        for path, reason in message.failed:
            if not is_fault(reason) or reason == known.get(TreePath(path)):
                continue
            self.ctx.notify(
                "peer_failed",
                "warning",
                peer=self.ctx.name_of(peer),
                path=display_path(path),
                reason=reason,
            )
        self._advance(batch, now)

    def _note_reply(self, batch: OutgoingBatch, peer: int) -> None:
        """A reply of a confirmer makes all writes final that are older than the batch."""
        if (known := self.ctx.cluster.peers.get(peer)) is None or batch.was_reissued:
            return
        batch.confirmed |= note_reply(self.ctx, batch.shared, known, batch.last_write[1], batch.confirmed)
        for other in self.batches.values():
            if other.provisional and not other.was_reissued:
                other.provisional = other.shared.write_counter.final < other.last_write[1]
                self.pacing.regroup(other, self.ctx.now)

    def cluster_reported(self, event: Event, now: int) -> None:
        """A lock was granted, or a receiver has come or gone."""
        match event:
            case Granted(number) if (batch := self.batches.get(number)) is not None:
                batch.enter(OfferState.LOCKED)
                self._advance(batch, now)
            case PeerOnline(peer):
                self.pacing.receivers.add(peer)
            case PeerOffline(peer):
                self.peer_offline(peer, now)

    def peer_offline(self, peer: int, now: int) -> None:
        """A peer is offline: no batch waits for it any more."""
        self.pacing.forget(peer)
        self.refused_paths.forget(peer)
        for shared in self.ctx.trees.values():
            shared.peers_in_sync.discard(peer)
        for batch in self.batches.values():
            batch.drop(peer)
        self.pacing.receivers.remove(peer)
        self._regroup_all(now)

    def _regroup_all(self, now: int) -> None:
        """Go on with all batches after receivers have gone, or the set of slow ones has changed."""
        for batch in self.batches.values():
            self.pacing.regroup(batch, now)
        for batch in list(self.batches.values()):
            self._advance(batch, now)

    def forget(self, shared: SharedTree, now: int) -> None:
        """End all batches of a tree, and tell the receivers."""
        for batch in [batch for batch in self.batches.values() if batch.shared is shared]:
            self._withdraw(batch, now)

    def _withdraw(self, batch: OutgoingBatch, now: int) -> None:
        """End a batch early, and tell the receivers."""
        self.batches.pop(batch.number, None)
        self.ctx.cluster.send(Kind.DONE, Done(batch.number, Stage.GONE).pack(), now)
        if not batch.released:
            self.ctx.cluster.unlock(batch.number, False, now)
            self._unlocked(batch)
            if batch.holds_up_pointers:
                batch.shared.unsent.pointers.regroup()  # its entries are sent again, and pointers have to follow them
        batch.enter(OfferState.OVER)

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """Chunks were read from disk. If one can't be read, its entry is withdrawn and its path scanned again."""
        if not isinstance(event, ChunksRead) or event.key[0] != self.ctx.cluster.session:
            return
        if (batch := self.batches.get(event.key[1])) is None:
            return
        for index, data in event.chunks:
            batch.batch_sender.supply(index, data)
        if gone := batch.batch_sender.gone():
            self._give_up_entries(batch, withdraw_unreadable(batch, gone), now)
        if batch.number in self.batches:
            self._read(batch)

    def _give_up_entries(self, batch: OutgoingBatch, lost: list[TreePath], now: int) -> None:
        """Go on without these entries. If a receiver can't, end the batch, and send its other entries in a new one."""
        if not lost:
            return
        # Only once for each path: else a file that can never be sent would hold up pointers for ever.
        reorder = hold_pointers(batch, self.refused_paths.note_withdrawn(batch.shared, lost), now)
        others = [path for path in batch.entries.paths if path not in batch.withdrawn]
        understood = receivers_can_do_without(self.ctx, batch)
        if understood and not reorder:
            # Also if nothing is left: receivers would count the batch as missed, and defer all pointers.
            announce_withdrawal(self.ctx, batch, lost, now)
        if not others or not understood or reorder:
            self.ctx.counters["batches_abandoned"] += bool(others) and not understood
            batch.shared.peers_in_sync.difference_update(batch.lacking())
            released = batch.released
            self._withdraw(batch, now)  # first, because pointers in an uncommitted batch are not queued again
            if not released:
                batch.shared.offer(others, now)
        self.ctx.emit(Rescan(batch.shared.name, tuple(lost)))

    def _read(self, batch: OutgoingBatch) -> None:
        if self.pacing.may_read(batch) and (reads := batch.reads(self.ctx.settings.read_ahead)):
            self.ctx.emit(ReadChunks(batch.shared.name, batch.key, reads))

    def _begin_next_pass(self, batch: OutgoingBatch, now: int) -> None:
        if batch.begin_next_pass(now):
            for peer in batch.receivers():
                self.pacing.begin(batch, peer, now)

    def _advance(self, batch: OutgoingBatch, now: int) -> None:
        self._begin_next_pass(batch, now)
        if batch.current_pass is not Pass.ONLY or batch.has_slow:
            self._read(batch)
        if batch.state is OfferState.LOCKED:
            batch.note_far(batch.far, now)
        if batch.ready() and batch.provisional:
            if not batch.was_reissued:
                reissue(self.ctx, batch.shared)  # all confirmers were left behind; `pump` withdraws the batch
        elif batch.ready() and not self._follows_another(batch):
            self._unlocked(batch)
            if batch.maybe_missed and batch.lane is not Lane.POINTERS:
                pointers = batch.shared.unsent.pointers
                pointers.maybe_missed.update(batch.entries.alive().paths)
                pointers.regroup()
            batch.enter(OfferState.RELEASED)
            batch.released_at = self.released_at[batch.shared.name] = now
            self.ctx.cluster.unlock(batch.number, True, now)
            self._limit_served()
        if batch.released and batch.over(now, self.ctx.settings.late_timeout):
            self._end(batch)

    def _limit_served(self) -> None:
        served = [batch for batch in self.batches.values() if batch.released and batch.served]
        parts, others = [batch for batch in served if batch.is_part], [batch for batch in served if not batch.is_part]
        for oldest in parts[:-_MAX_SERVED_PARTS] + others[:-_MAX_SERVED]:
            self._end(oldest)
        for earlier in parts[:-_MAX_SERVED_TABLES]:
            earlier.drop_table()

    def _follows_another(self, batch: OutgoingBatch) -> bool:
        """Whether this is a batch of pointers, and an earlier one is uncommitted."""
        return batch.lane is Lane.POINTERS and any(
            other.lane is Lane.POINTERS
            and other.shared is batch.shared
            and other.number < batch.number
            and not other.released
            for other in self.batches.values()
        )

    def _unlocked(self, batch: OutgoingBatch) -> None:
        if batch.lane is Lane.POINTERS:
            batch.shared.unsent.pointers.ended(batch.entries)

    def _end(self, batch: OutgoingBatch) -> None:
        """End a released batch. Whether those that have not committed it have all is only known from their digests."""
        batch.shared.peers_in_sync.difference_update(batch.lacking())
        self.batches.pop(batch.number, None)
        batch.enter(OfferState.OVER)

    # --- time -------------------------------------------------------------------------------------

    def handle_timer(self, now: int) -> None:
        """Send what the pacer allows, leave slow receivers behind, and start new batches."""
        if self.pacing.receivers.review(now):
            self._regroup_all(now)
        for batch, turn in self.pacing.in_turn():
            self._send(batch, now, turn)
            self._remind(batch, now)
            self._leave_behind(batch, now)
            self._advance(batch, now)
        self.pump(now)

    def settle(self, now: int) -> None:
        """Commit pointers whose turn has come, and send what has changed."""
        if self.batches:
            for batch in [batch for batch in self.batches.values() if batch.lane is Lane.POINTERS and batch.locked]:
                self._advance(batch, now)
        if self.ctx.cluster.id != NOID:
            self.pump(now)

    def _leave_behind(self, batch: OutgoingBatch, now: int) -> None:
        """Let neither the commit nor the data wait for receivers that are slow or silent."""
        settings, slow = self.ctx.settings, self.pacing.laggards()
        lagging = {p for p, state in batch.audience.items() if p in slow and state is Progress.WANTING}
        for peer in set(batch.silent(now, settings.stage_timeout)) | lagging:
            if not batch.waits_for_its_pass(peer):
                batch.leave_behind(peer)
                self.pacing.regroup(batch, now)
                self.ctx.counters["left_behind"] += 1
        self.ctx.counters["left_behind"] += batch.go_on_without_far(now, settings.remote_wait)
        batch.defer_far(slow)
        # A receiver that waits for the batch's turn asks once in each stage_timeout.
        for peer in batch.give_up_far(now, 2 * settings.stage_timeout):
            self.pacing.forget(peer)
        if batch.has_slow:
            stalled = [*slow, *self.pacing.receivers.find_stalled(batch.slow_receivers)]
            for peer in batch.give_up_stalled(stalled, now, 2 * settings.stage_timeout):
                self.pacing.forget(peer)
                self.pacing.regroup(batch, now)

    def _send(self, batch: OutgoingBatch, now: int, new_data: bool) -> None:
        due = _send_at(batch, new_data)
        if due is None or due > now:
            return
        pacers = self.pacing.pacers(batch)
        budget = min(_BURST, *(pacer.budget(now, batch.tiny) for pacer in pacers))
        if budget <= 0:
            return
        chains = self.pacing.chains(batch, now)  # first: its messages take serials
        first = self.ctx.cluster.cluster_state.serial
        batch.batch_sender.room = self.room
        left = batch.batch_sender.left
        # A wide link is dearer than CPU time, and its rate is known only roughly.
        batch.batch_sender.compression.app_limited = not batch.far and self.pacing.near.app_limited
        spans = batch.batch_sender.next_spans(now, budget, first, new_data)
        self.sent[batch.shared.name] += left - batch.batch_sender.left
        if spans:
            for span in spans:
                self._send_data(span, batch.current_pass is Pass.NEAR, chains)
            frames, size = sum(span.frames for span in spans), sum(span.body_bytes for span in spans)
            for pacer in pacers:
                pacer.on_sent(batch.number, first + frames - 1, frames, size)
            if isinstance(pacers[0], NearPacer):
                pacers[0].backlog = batch.batch_sender.unsent
            if not chains:
                batch.multicast_generations = max(batch.multicast_generations, batch.batch_sender.next_generation)
            self._read(batch)

    def _remind(self, batch: OutgoingBatch, now: int) -> None:
        """Tell the receivers of a batch that waits for its turn. They give up a batch of which they hear nothing."""
        if now < batch.reminded_at + _REMIND:
            return
        waits = batch.batch_sender.unsent or batch.postponed or any(map(batch.waits_for_its_pass, batch.receivers()))
        if waits or (batch.locked and self._follows_another(batch)):
            batch.reminded_at = now
            nothing_more = Entries(False, len(batch.entries), ())
            self.ctx.cluster.send(Kind.UPDTREE, pack_updtree(batch.shared.tag, batch.number, nothing_more), now)

    def next_deadline(self) -> int | None:
        """When data may be sent, or a receiver's time is over (ns)."""
        times = self._composer.deadlines()
        for batch, turn in self.pacing.in_turn() if self.batches else ():
            if (at := _send_at(batch, turn)) is not None:
                times.append(max(at, *(pacer.next_deadline() for pacer in self.pacing.pacers(batch))))
            settings = self.ctx.settings
            over = batch.next_deadline(settings.stage_timeout, settings.late_timeout, settings.remote_wait)
            if over is not None:
                times.append(max(over, self.ctx.timed_at + _LOOK_AGAIN))
        return min(times) if times else None


def _send_at(batch: OutgoingBatch, turn: bool) -> int | None:
    """When the batch has something to send, if the pacers allow it (ns). ``turn``: it may send new data."""
    return 0 if turn and batch.batch_sender.sendable() else batch.batch_sender.next_deadline()


def _announcing(data_follows: bool) -> Urgency:
    return Wake.ANNOUNCEMENT.urgency if data_follows else Wake.FRAME.urgency
