"""Reliable messages: sent again until every receiver has acked, and delivered once and in order (decision 6)."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from itertools import chain

from l2sync.base.wakeups import Urgency
from l2sync.cluster.base.component import Component
from l2sync.cluster.base.events import Delivered
from l2sync.cluster.base.peer import Peer, PeerState
from l2sync.cluster.base.state import ClusterState
from l2sync.cluster.base.streams import epoch_start
from l2sync.frames import (
    FRAME_KINDS,
    MORE,
    NOID,
    PREFIX_SIZE,
    UNICAST,
    Ack,
    Base,
    Header,
    Kind,
    Registration,
    fragment,
    pack_prefix,
    parse_prefix,
)

from .ack_tracker import AckTracker, OutstandingFragment
from .stream_reports import StreamReport, StreamReporter

_SUSPECT_AFTER = 2
"""After so many unacked transmissions, a fragment may be too large for the path."""
_SURELY_PASSES = 500
"""Fragments up to this size (bytes) pass every path."""
ACKED_AT_ONCE = frozenset(kind for kind, row in FRAME_KINDS.items() if row.acked.urgency is Urgency.AT_ONCE)
"""Acks of all other kinds are delayed, because no sender waits for them."""


class Messenger(Component):
    """The message streams of one node: a broadcast stream to all peers, and a stream to each peer.

    Queues and counts are kept by receiver: the session of one peer, or None for the broadcast stream.
    """

    def __init__(self, cluster_state: ClusterState, on_silent: Callable[[Peer, int], None]) -> None:
        """``on_silent`` is called for each peer that has not acked a message in time."""
        self.cluster_state = cluster_state
        self.tracker = AckTracker()
        self.reporter = StreamReporter(cluster_state)
        self._on_silent = on_silent
        self._queues: dict[int | None, deque[OutstandingFragment]] = {}
        self._flying: dict[int | None, int] = {}
        self._messages = 0
        self._epoch = 0
        """The number of the last stream to one peer alone."""
        self._ack_due: dict[int, Peer] = {}
        self._unfinished: dict[int, Peer] = {}

    # --- out --------------------------------------------------------------------------------------

    def send(self, kind: int, body: bytes, now: int, to: Peer | None, urgency: Urgency = Urgency.AT_ONCE) -> int:
        """Queue a message on the stream to one peer or to all; returns the message's number.

        The set of peers that have to ack a broadcast is fixed here: all that are online, and all that may have
        accepted our register already, because these expect every message after it. ``urgency``: how soon a receiver
        has to wake for it.
        """
        self._messages += 1
        pieces = fragment(body, self.cluster_state.room - PREFIX_SIZE)
        unacked_by = (
            {to.session}
            if to is not None
            else {p.session for p in self.cluster_state.online()} | self.cluster_state.unanswered
        )
        target = None if to is None else to.session
        for index, piece in enumerate(pieces):
            flags = (0 if to is None else UNICAST) | (MORE if index + 1 < len(pieces) else 0)
            if to is None:
                seq = self.cluster_state.broadcast_next
                self.cluster_state.broadcast_next += 1
            else:
                seq = to.unicast_next
                to.unicast_next += 1
            pending = OutstandingFragment(
                self._messages, kind, seq, pack_prefix(seq, flags) + piece, target, set(unacked_by)
            )
            if unacked_by:
                self._queues.setdefault(target, deque()).append(pending)
        if to is not None and to.session in self._ack_due:
            self._answer(to, now)
        # `_pump` sends what fits in the window. Fragments that have to wait later wake the receiver by themselves.
        self._pump(target, now, urgency)
        return self._messages

    def _pump(self, target: int | None, now: int, urgency: Urgency = Urgency.AT_ONCE) -> None:
        queue = self._queues.get(target)
        while queue and self._flying.get(target, 0) < self.cluster_state.settings.window:
            pending = queue.popleft()
            if pending.unacked_by:
                self._flying[target] = self._flying.get(target, 0) + 1
                self._transmit(pending, now, urgency)

    def _transmit(self, pending: OutstandingFragment, now: int, urgency: Urgency = Urgency.AT_ONCE) -> None:
        receivers = [self.cluster_state.sessions[s] for s in pending.unacked_by if s in self.cluster_state.sessions]
        one = len(receivers) == len(pending.unacked_by) == 1 and (pending.to is not None or pending.tries > 0)
        alone = receivers[0] if one else None
        if alone is not None and self._tells(pending.tries, pending.first_sent, now):
            self.cluster_state.doubt(alone, now)
        serial = self.cluster_state.emit(pending.kind, pending.body, alone, urgency)
        if pending.tries:
            self.cluster_state.counters["retransmissions"] += 1
        if pending.tries >= _SUSPECT_AFTER and len(pending.body) > _SURELY_PASSES:
            self.cluster_state.doubt_size(pending.unacked_by)
        timeout = max((peer.roundtrip.timeout for peer in receivers), default=self.cluster_state.settings.initial_rto)
        self.tracker.sent(pending, serial, now, timeout, self.cluster_state.settings.answer_timeout)

    def _tells(self, repetitions: int, since: int, now: int) -> bool:
        """Whether repetitions since a time (ns) are so many, and span so long, that an address seems not to work."""
        settings = self.cluster_state.settings
        return repetitions >= settings.doubt_after and now - since >= settings.doubt_patience

    def backlog(self) -> int:
        """The number of fragments that wait for room in a stream's window."""
        return sum(map(len, self._queues.values()))

    def waits(self, peer: Peer) -> bool:
        """Whether fragments for this peer alone wait for room in its stream's window."""
        return bool(self._queues.get(peer.session))

    def owes(self, peer: Peer, seq: int) -> bool:
        """Whether a peer has yet to ack a fragment of the broadcast stream up to sequence number ``seq``.

        Until it has, it may have received later fragments without having delivered them.
        """
        waiting = self._queues.get(None, ())
        return any(p.seq <= seq and peer.session in p.unacked_by for p in waiting) or self.tracker.owes(
            peer.session, seq
        )

    def has_forgotten(self, peer: Peer, report: StreamReport) -> bool:
        """Whether a peer expects a fragment that it has acked. The report must be newer than all its acks."""
        if not report.was_owed(peer, self.cluster_state.broadcast_next):
            return False
        target = peer.session if report.unicast else None
        fragments = chain(self._queues.get(target, ()), (pending for pending, _ in self.tracker.by_serial.values()))
        return not any(p.to == target and p.seq == report.expected and peer.session in p.unacked_by for p in fragments)

    def acknowledged(self, peer: Peer, ack: Ack, now: int) -> list[OutstandingFragment]:
        """Handle a peer's ack; returns the fragments that it acked for the first time."""
        settled, sent_at = self.tracker.acked(peer.session, ack.ranges)
        if sent_at is not None:
            peer.roundtrip.sample(now - sent_at - ack.delay_us * 1000)
        self._landed([p for p in settled if not p.unacked_by], now)
        return settled

    def _landed(self, fragments: list[OutstandingFragment], now: int) -> None:
        targets = set()
        for pending in fragments:
            self._flying[pending.to] = max(0, self._flying.get(pending.to, 0) - 1)
            targets.add(pending.to)
        for target in targets:
            self._pump(target, now)

    def forget(self, peer: Peer, now: int) -> None:
        """Handle a peer's going offline: await no acks of it, send it none, and drop messages to it alone."""
        self.settle(peer.session, now)
        peer.acks.settle()
        self._ack_due.pop(peer.session, None)
        self.reporter.forget(peer)

    def settle(self, session: int, now: int) -> None:
        """Await no more acks of a session, for any message: a part of them would leave gaps in its stream."""
        for pending in self._queues.pop(session, ()):
            pending.unacked_by.clear()
        for queue in self._queues.values():
            for pending in queue:
                pending.unacked_by.discard(session)
        self._landed(self.tracker.left(session), now)
        self._flying.pop(session, None)

    def meet(self, peer: Peer) -> None:
        """Begin a new stream to a peer that comes online, and fix where the broadcast stream begins for it."""
        self._epoch += 1
        peer.unicast_next = epoch_start(self._epoch)
        queued = [p.seq for p in self._queues.get(None, ()) if peer.session in p.unacked_by]
        flying = [p.seq for p, _ in self.tracker.by_serial.values() if p.to is None and peer.session in p.unacked_by]
        peer.owed_base = min(queued + flying, default=self.cluster_state.broadcast_next)

    def tell_base(self, peer: Peer, now: int) -> None:
        """Tell a peer where the broadcast stream begins for it.

        Our register named an earlier sequence number, or we have dropped messages for it since. Without this it would
        wait for messages that are not sent again.
        """
        if peer.owed_base:
            self.send(Kind.BASE, Base(peer.owed_base).pack(), now, peer)

    # --- in ---------------------------------------------------------------------------------------

    def jump(self, peer: Peer, base: int) -> bool:
        """Receive a peer's broadcast stream from sequence number ``base`` on; returns whether messages were skipped."""
        if peer.broadcast_in is None or not peer.broadcast_in.jump(base):
            return False
        self.advance(peer)
        return True

    def met(self, peer: Peer, now: int) -> None:
        """Deliver what came of the peer's stream before the two had met."""
        self.advance(peer)

    def advance(self, peer: Peer) -> None:
        """Deliver the messages of a peer's broadcast stream that are now complete."""
        if peer.broadcast_in is not None:
            for kind, message in peer.broadcast_in.advance():
                self.cluster_state.report(Delivered(peer.id, peer.session, kind, message))
            self._count(peer)

    def accept(self, peer: Peer, header: Header, body: bytes, now: int) -> None:
        """Handle a frame with a fragment: ack it, and deliver the messages that are now complete and in order."""
        prefix, piece = parse_prefix(body)
        stream = peer.unicast_in if prefix.flags & UNICAST else peer.broadcast_in
        if stream is None:
            return
        peer.acks.repeats = peer.acks.repeats + 1 if stream.knows(prefix.seq) else 0
        if peer.acks.repeats <= 1:
            peer.acks.repeated_at = now
        if self._tells(peer.acks.repeats, peer.acks.repeated_at, now):
            # The peer repeats what we have acked, so our acks don't reach it.
            self.cluster_state.doubt(peer, now)
        before, whole_before = stream.expected, not stream.held
        answer, whole = stream.accept(header.kind, prefix.seq, prefix.flags, piece)
        if stream.expected != prefix.seq + 1:
            self.reporter.add(peer, bool(prefix.flags & UNICAST))
        if answer:
            self.owe_ack(peer, header.serial, header.kind, now)
        for kind, message in whole:
            self.cluster_state.report(Delivered(peer.id, peer.session, kind, message))
        if whole_before or stream.expected != before or not stream.held:
            stream.moved = now
        if stream.held or peer.session in self._unfinished:
            self._count(peer)
            self.cluster_state.budget.finish(peer.session, sum(len(message) for _, message in whole), now)

    def _count(self, peer: Peer) -> None:
        """Update the memory that a peer's incomplete messages take."""
        unfinished = peer.unfinished
        self.cluster_state.budget.hold(peer.session, "messages", unfinished)
        if unfinished:
            self._unfinished[peer.session] = peer
        else:
            self._unfinished.pop(peer.session, None)

    def end(self, peer: Peer) -> None:
        """Drop a peer's incomplete messages, and ack nothing more of it until it registers again."""
        for stream in peer.streams:
            stream.end()
        self._count(peer)

    def _end_unfinished(self, now: int) -> None:
        """End streams with a message that stays incomplete: a correct sender has taken us offline long before."""
        for peer in list(self._unfinished.values()):
            if peer.session not in self.cluster_state.sessions:
                del self._unfinished[peer.session]
                continue
            for stream in peer.streams:
                if stream.held and now - stream.moved > self.cluster_state.settings.message_patience:
                    stream.end()
                    self.cluster_state.counters["messages_ended"] += 1
            self._count(peer)

    def owe_ack(self, peer: Peer, serial: int, kind: int, now: int) -> None:
        """Note that a frame has to be acked: at once if its sender waits for that, else within the ack delay."""
        peer.acks.owe(serial, now, now if kind in ACKED_AT_ONCE else now + self.cluster_state.settings.ack_delay)
        self._ack_due[peer.session] = peer

    def confirm(self, peer: Peer, now: int) -> None:
        """Ack a peer's register now, together with its other unacked frames."""
        self._ack_due.pop(peer.session, None)
        self._send_ack(peer, now)

    def ack_now(self, peer: Peer, now: int) -> None:
        """Send the delayed ack to this peer at once, because its user waits for it (`Wake.AWAITED_ACK`)."""
        peer.acks.hurry(now)

    def ack_all(self, now: int) -> None:
        """Send all delayed acks now, except those that confirm a register."""
        for peer in [peer for peer in self._ack_due.values() if not peer.acks.registration]:
            self._answer(peer, now)

    def _answer(self, peer: Peer, now: int) -> None:
        """Send a delayed ack now: another frame goes to the peer anyway, so it wakes up once for both."""
        if peer.acks.due_at is not None and self.cluster_state.id != NOID:
            del self._ack_due[peer.session]
            self._send_ack(peer, now)

    def _send_ack(self, peer: Peer, now: int) -> None:
        delay = min((now - peer.acks.oldest_at) // 1000, 0xFFFFFFFF)
        registration = Registration(peer.owed_base, peer.nonce) if peer.acks.registration else None
        ack = Ack(
            peer.session,
            tuple(peer.acks.serials.ranges),
            delay,
            self.cluster_state.broadcast_next,
            self.cluster_state.view,
            registration,
        )
        self.cluster_state.emit(Kind.ACK, ack.pack(), peer)
        peer.acks.settle()

    # --- time -------------------------------------------------------------------------------------

    def handle_timer(self, now: int) -> None:
        """Send the acks and retransmissions that are due, and report the peers that have not acked for too long."""
        if self.cluster_state.id != NOID:
            for session, peer in list(self._ack_due.items()):
                if peer.acks.due_at is not None and peer.acks.due_at <= now:
                    self._send_ack(peer, now)
                    del self._ack_due[session]
        self._end_unfinished(now)
        lost: dict[int, Peer] = {}
        for pending in self.tracker.due(now):
            waited = self.cluster_state.stalls.running_time(pending.first_sent, now)
            if waited >= self.cluster_state.settings.answer_timeout:
                for session in list(pending.unacked_by):
                    silent = self.cluster_state.sessions.get(session)
                    if silent is not None and silent.state is PeerState.ONLINE:
                        lost[session] = silent
                    else:
                        self._landed(self.tracker.left(session), now)
            if pending.unacked_by:
                self._transmit(pending, now)
        for peer in lost.values():
            self._on_silent(peer, now)

    def next_deadline(self) -> int | None:
        """When `handle_timer` has to be called next (ns); None if nothing is due."""
        due = self.tracker.next_deadline()
        if self.cluster_state.id != NOID:
            for peer in self._ack_due.values():
                if peer.acks.due_at is not None and (due is None or peer.acks.due_at < due):
                    due = peer.acks.due_at
        return due
