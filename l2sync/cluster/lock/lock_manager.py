"""Locks on paths: requested, acked, granted and released (decision 15; the model is docs/model/locks.pml)."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from l2sync.base.wakeups import Urgency
from l2sync.cluster.base.component import Component
from l2sync.cluster.base.events import Granted, Released
from l2sync.cluster.base.peer import Peer, PeerState
from l2sync.cluster.base.state import ClusterState
from l2sync.cluster.delivery.messenger import Messenger
from l2sync.frames import (
    NOID,
    Header,
    Kind,
    LocalError,
    Lock,
    Message,
    Ping,
    Purpose,
    Rej,
    RejReason,
    Unlockall,
)

from .lock_table import HELD, LockEntry, LockState, LockTable, is_stand_in, is_waiting
from .stand_ins import StandIns

_EXCUSED = 10
"""A peer's request may wait this many times ``claim_patience`` while nodes disagree on who is online.

There has to be a limit, because any member can cause such a disagreement."""


class LockManager(Component):
    """Requests locks for this node, grants them, and keeps the table of all nodes' locks.

    A request of this node is granted when every online peer has acked it, their earlier requests are known here, and no
    earlier request overlaps it. All nodes order requests alike, so two nodes never hold overlapping locks.

    ``doubts``: tells whether a peer may have forgotten this node and its locks. ``joined``: tells whether this node is
    a member. Before that, nothing is granted. ``expects_peers``: tells whether it is about to meet nodes that may hold
    locks. Until then, users' locks wait.
    """

    messages = (Lock, Unlockall, Ping)

    def __init__(
        self,
        cluster_state: ClusterState,
        messenger: Messenger,
        doubts: Callable[[Peer], bool],
        joined: Callable[[], bool],
        expects_peers: Callable[[], bool],
    ) -> None:
        self.cluster_state = cluster_state
        self.messenger = messenger
        self.table = LockTable()
        self._stand_ins = StandIns(cluster_state, messenger, self.table)
        self.dirty = False
        """Whether something has happened that may let a request be granted."""
        self.tell_at: int | None = None
        """When all own locks and requests are sent again (ns). Until then nothing is granted."""
        self.unagreed = False
        """Whether a request of ours waits only until all nodes agree on who is online."""
        self._doubts, self._joined, self._expects_peers = doubts, joined, expects_peers
        self._postponed = False
        """Whether a user's request waits for ``expects_peers``."""
        self._apart_since: int | None = None
        self._parted = False
        """Whether nodes have disagreed on who is online for so long that batches are granted locks all the same."""
        self._made = 0
        self._expire_at = 0
        self._unannounced: list[LockEntry] = []
        """The locks that users of this node have just been granted. Peers have yet to learn that."""
        self._view_barriers: dict[int, int] = {}
        """By online session: the sequence number that its broadcast stream had reached when its view changed."""

    def lock(
        self, tree: int, paths: Iterable[bytes], purpose: int, now: int, urgency: Urgency = Urgency.AT_ONCE
    ) -> int:
        """Request a lock on paths; returns the request's number. `Granted` follows when the lock is held.

        Raises LocalError if users hold or await so many locks here that peers might reject one more.
        """
        paths = tuple(sorted(set(paths)))
        if purpose == Purpose.USER and not self.table.spare(self.cluster_state.session, paths):
            raise LocalError("too many paths are locked or waited for here; end some of the locks")
        if purpose == Purpose.BATCH and not self.table.fits(self.cluster_state.session, paths):
            paths = (b"",)  # the whole tree: a lock that peers reject would never be granted
        self._made += 1
        state, time = self.cluster_state, self.cluster_state.tick()
        entry = LockEntry(state.session, self._made, state.id, time, tree, purpose, paths)
        if purpose == Purpose.BATCH and self._under_own_lock(entry):
            entry.lamport = HELD
        self.table.add(entry)
        self._tell(entry, now, urgency)
        self.dirty = True
        self.check()
        return entry.number

    def unlock(self, number: int, commit: bool, now: int) -> None:
        """Release a lock of this node, or withdraw its request."""
        if self.table.release(self.cluster_state.session, number):
            self.messenger.send(Kind.UNLOCKALL, Unlockall(number, commit).pack(), now, None)
        self.dirty = True
        self.check()

    def _under_own_lock(self, entry: LockEntry) -> bool:
        """Whether a user of this node holds a lock on all paths of a request, so that the node has them already."""
        return any(
            held.granted and held.purpose == Purpose.USER and held.tree == entry.tree and held.covers(entry.paths)
            for held in self.own()
        )

    def users(self, tree: int) -> list[LockEntry]:
        """The users' locks and requests of all nodes in one tree, in their order."""
        return sorted((c for c in self.table if c.purpose == Purpose.USER and c.tree == tree), key=lambda c: c.stamp)

    def sent_by_peers(self, tree: int) -> dict[bytes, tuple[int, int]]:
        """The paths that other nodes' batches lock or request in one tree, each with the key of the first such lock."""
        others = (one for one in self.table if one.tree == tree and one.session != self.cluster_state.session)
        latest_first = sorted((one for one in others if one.purpose == Purpose.BATCH), key=lambda c: c.stamp)[::-1]
        return {path: one.key for one in latest_first for path in one.paths}

    def held_up(self, number: int) -> LockEntry | None:
        """The user's lock that a batch of this node waits for, if there is one."""
        entry = self.table.get(self.cluster_state.session, number)
        before = self.table.earlier(entry) if entry is not None and not entry.granted else None
        return before if before is not None and before.purpose == Purpose.USER else None

    def _tell(self, entry: LockEntry, now: int, urgency: Urgency = Urgency.AT_ONCE) -> None:
        """Send a lock or a request to all. Time `HELD` marks a lock that is held, also for nodes that are new."""
        lamport = HELD if entry.granted else entry.lamport
        lock = Lock(entry.number, lamport, entry.tree, Purpose(entry.purpose), entry.paths)
        self.messenger.send(Kind.LOCK, lock.pack(), now, None, urgency)
        if not entry.granted and entry.lamport != HELD:
            entry.waiting = {peer.session for peer in self.cluster_state.online()}
            entry.ack_barrier.clear()
            entry.stalled_acks.clear()
            entry.last = self.cluster_state.broadcast_next - 1

    def answered(self, peer: Peer) -> None:
        """Note which requests a peer has acked, after it has acked more of our broadcast stream.

        The ack counts only when we have the peer's own stream up to where it stood then: see `check`. ``peer.told`` is
        at least that far.
        """
        if self.tell_at is not None or self._doubts(peer):
            return
        for entry in self.own():
            waited = not entry.granted and peer.session in entry.waiting and peer.session not in entry.ack_barrier
            if waited and not self.messenger.owes(peer, entry.last):
                entry.ack_barrier[peer.session] = peer.told
                self.dirty = True

    def own(self) -> list[LockEntry]:
        """The locks and requests of this node, without its stand-ins."""
        session = self.cluster_state.session
        return [entry for entry in self.table if entry.session == session and not is_stand_in(entry)]

    def receive(self, peer: Peer, message: Message, header: Header, now: int) -> None:
        """A ping says whom its sender has online."""
        if isinstance(message, Ping):
            self.hear_view(peer, header.serial, message.view, message.stream)

    def deliver(self, peer: Peer, message: Message, now: int) -> None:
        """Handle a peer's lock request or release."""
        match message:
            case Unlockall(number, commit):
                self.table.release(peer.session, number)
                self._count(peer.session)
                self.cluster_state.report(Released(peer.id, peer.session, number, commit))
            case Lock():
                self._requested(peer, message, now)

    def _requested(self, peer: Peer, lock: Lock, now: int) -> None:
        if not self.cluster_state.hear_time(peer, lock.lamport, now):
            return
        self.cluster_state.tick()
        if lock.purpose == Purpose.USER:
            # A user waits for this ack. A batch doesn't: the messages about its staging bring the ack soon enough.
            self.messenger.ack_now(peer, now)
        entry = LockEntry(peer.session, lock.number, peer.id, lock.lamport, lock.tree, lock.purpose, lock.paths)
        known = self.table.get(*entry.key)
        if known is not None:
            known.lamport = min(known.lamport, entry.lamport)
            if known.state is LockState.OUTLIVING:
                known.enter(LockState.REQUESTED)
            return
        entry.last_progress_ns = entry.first_in_line_ns = now
        if not self.table.add(entry):
            self.cluster_state.report_violation(peer, "too many locks")
            return
        self._count(peer.session)
        before = self.table.earlier(entry)
        if before is not None and before.session == self.cluster_state.session:
            self.messenger.ack_now(peer, now)
            text = f"{self.cluster_state.name} holds this lock, or has requested it earlier"
            self.cluster_state.emit(Kind.REJ, Rej(RejReason.LOCKED, lock.number, NOID, text).pack(), peer)

    def check(self) -> None:
        """Grant each own request that every online peer has acked, whose ack barriers are reached, and that no earlier
        request overlaps.

        All nodes must also agree on who is online (see `dissenting`). Locks under a user's own lock are exempt, and so
        are batches after ``claim_patience``.
        """
        if not self.dirty or not self._joined():
            return
        self.dirty = self.unagreed = self._postponed = False
        for entry in self.own():
            if entry.granted or self.tell_at is not None:
                continue
            for session in list(entry.waiting):
                peer = self.cluster_state.sessions.get(session)
                if peer is None or peer.state is not PeerState.ONLINE:
                    entry.waiting.discard(session)
                elif session in entry.ack_barrier and peer.broadcast_in is not None:
                    heard = peer.broadcast_in.expected >= entry.ack_barrier[session]
                    entry.waiting -= {session} if heard else set()
            if entry.waiting or self.table.earlier(entry) is not None:
                continue
            passes = entry.lamport == HELD or (self._parted and entry.purpose != Purpose.USER)
            if not passes and self.dissenting():
                self.unagreed = True
                continue
            if entry.purpose == Purpose.USER and self._expects_peers():
                self._postponed = True
                continue
            entry.enter(LockState.GRANTED)
            self.cluster_state.report(Granted(entry.number))
            if entry.purpose == Purpose.USER:
                self._unannounced.append(entry)

    def hear_stream(self, peer: Peer, following: int) -> None:
        """Note how far a peer's broadcast stream goes, as it says: ``following`` is its next sequence number."""
        peer.told = max(peer.told, following)

    def hear_view(self, peer: Peer, serial: int, view: int | None, stream: int = 0) -> None:
        """Note a peer's view of who is online. An older frame may arrive later, so only the newest serial counts.

        ``stream``: the next sequence number of the peer's broadcast stream when it had this view.
        """
        if serial > peer.view_serial:
            if view != peer.view:
                self.dirty = True
                self._view_barriers[peer.session] = stream
            peer.view, peer.view_serial = view, serial

    def dissenting(self) -> list[Peer]:
        """The online peers whose view of who is online differs from ours, or does not count yet.

        Such a peer may have a node online that we don't know, and that node may hold a lock on our paths. A new view
        counts when all that the peer sent before it is delivered here: that includes its stand-ins for a lost node.
        """
        view, barriers = self.cluster_state.view, self._view_barriers
        return [
            peer
            for peer in self.cluster_state.online()
            if peer.view != view or (peer.broadcast_in and peer.broadcast_in.expected < barriers.get(peer.session, 0))
        ]

    def progress(self, session: int, number: int, now: int) -> None:
        """Note that the batch which needs this lock has made progress, so that the lock does not expire."""
        entry = self.table.get(session, number)
        if entry is not None:
            entry.last_progress_ns = now

    def expire(self, now: int) -> None:
        """End locks of peers that make no progress, once in each ping interval. This node's own stalls don't count."""
        if now < self._expire_at:
            return
        settings, running = self.cluster_state.settings, self.cluster_state.stalls.running_time
        self._expire_at = now + settings.ping_interval
        self._look_who_dissents(now)
        self.dirty |= self._stand_ins.expire(now)
        for entry in list(self.table):
            if entry.session == self.cluster_state.session:
                self._expire_stalled_acks(entry, now)
                continue
            if entry.state is LockState.OUTLIVING:
                if now >= entry.ends_at:
                    self._end(entry)
                continue
            if is_waiting(self.table, entry):
                # It waits for another lock. Its time counts from when it is first in line.
                entry.last_progress_ns = entry.first_in_line_ns = now
                continue
            agreed = self._apart_since is None or self._parted
            if not agreed and running(entry.first_in_line_ns, now) <= _EXCUSED * settings.claim_patience:
                entry.last_progress_ns = now  # its node can't be granted it either while nodes disagree
            idle = running(entry.last_progress_ns, now) > settings.claim_patience and entry.purpose != Purpose.USER
            if idle or running(entry.first_in_line_ns, now) > settings.claim_most:
                holder = self.cluster_state.sessions.get(entry.session)
                if holder is not None:
                    self.cluster_state.report_violation(holder, "lock held without end")
                self._end(entry)

    def _end(self, entry: LockEntry) -> None:
        self.table.release(entry.session, entry.number)
        self._count(entry.session)
        self.cluster_state.report(Released(entry.node, entry.session, entry.number, False))
        self.dirty = True

    def _announce_grants(self, now: int) -> None:
        """Tell all peers which locks users of this node have got."""
        granted, self._unannounced = self._unannounced, []
        for entry in granted:
            if entry.granted:
                self._tell(entry, now)

    def _raise(self, now: int) -> None:
        """Put our batches' requests under a user's new lock before all others: these wait for that lock."""
        for entry in self.own():
            if entry.purpose == Purpose.BATCH and not entry.granted and self._under_own_lock(entry):
                entry.lamport = HELD
                entry.waiting.clear()
                self._tell(entry, now)
                self.dirty = True

    def _look_who_dissents(self, now: int) -> None:
        """Find out whether nodes have disagreed on who is online for longer than ``claim_patience``.

        Users' locks then still wait, but batches go on. Otherwise one faulty member could stop all syncing.
        """
        if not self.dissenting():
            self._apart_since, self._parted = None, False
            return
        self._apart_since = now if self._apart_since is None else self._apart_since
        parted = self._is_overdue(self._apart_since, now)
        self.dirty |= parted and not self._parted
        self._parted = parted

    def _is_overdue(self, since: int, now: int) -> bool:
        return self.cluster_state.stalls.running_time(since, now) > self.cluster_state.settings.claim_patience

    def _expire_stalled_acks(self, entry: LockEntry, now: int) -> None:
        """Give up an ack barrier that a peer never reaches: it named messages that it does not send."""
        if entry.granted:
            return
        for session in entry.waiting & set(entry.ack_barrier):
            peer = self.cluster_state.sessions.get(session)
            if peer is None or peer.broadcast_in is None:
                continue
            place = peer.broadcast_in.expected
            if entry.stalled_acks.get(session, (-1, 0))[0] != place:
                entry.stalled_acks[session] = (place, now)
            elif self._is_overdue(entry.stalled_acks[session][1], now):
                self.cluster_state.report_violation(peer, "lying answer")
                entry.ack_barrier[session] = 0
                peer.told = place  # otherwise it would hold up every later request as well
                self.dirty = True

    def _count(self, session: int) -> None:
        """Update the memory that a peer's locks and requests take."""
        self.cluster_state.budget.hold(session, "locks", self.table.size(session))

    def met(self, peer: Peer, now: int) -> None:
        """Send all own locks and requests again, because a peer is new, or has forgotten us.

        Nothing is granted until they are sent. Earlier acks no longer count: a peer that went offline in between has
        dropped our requests.
        """
        self.tell_at = now
        peer.view = None

    def left(self, peer: Peer, now: int) -> None:
        """End the locks of a peer that went offline. Users' locks get a grace period: their commands may still run.

        That holds for requests too, because the announcement of a grant may have been lost.
        """
        self._view_barriers.pop(peer.session, None)
        if self.cluster_state.bans.banned(peer.name):
            self.table.release(peer.session, 0)
        self.part(peer, now)
        locks = [entry for entry in self.table if entry.session == peer.session and not is_stand_in(entry)]
        for entry in locks:
            entry.ends_at = now + self.cluster_state.settings.claim_outlives  # again, if the peer was back meanwhile
        self._stand_ins.add(locks, now)

    def part(self, peer: Peer, now: int) -> None:
        """End the locks of a peer whose stream breaks off or skips messages: a release may have been among them.

        Users' locks end after the grace period, unless the peer announces them again.
        """
        for entry in [entry for entry in self.table if entry.session == peer.session]:
            if entry.purpose != Purpose.USER:
                self.table.release(*entry.key)
            elif entry.state is not LockState.OUTLIVING:
                entry.enter(LockState.OUTLIVING)
                # A stand-in is a grace period already, and gets no second one.
                since = entry.first_in_line_ns if is_stand_in(entry) else now
                entry.ends_at = since + self.cluster_state.settings.claim_outlives
        self._count(peer.session)
        self.dirty = True

    def next_deadline(self) -> int | None:
        """When `handle_timer` has to be called next (ns); None if nothing is due."""
        return 0 if self._unannounced else self.tell_at

    def handle_timer(self, now: int) -> None:
        """Expire locks, and send own requests again if that is due."""
        self.expire(now)
        self.dirty |= self._postponed
        if self._unannounced:
            self._announce_grants(now)
            self._raise(now)
        if self.tell_at is not None:
            self.tell_at = None
            self._stand_ins.announce_all(now)
            for entry in self.own():
                self._tell(entry, now)
            self.dirty = True
