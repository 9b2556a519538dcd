"""The cluster protocol of one node: frames and time in, frames and events out. It does no I/O and reads no clock."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from random import Random

from l2sync.base.implementers import implementers
from l2sync.base.wakeups import Urgency
from l2sync.frames import FRAME_KINDS, NOID, Header, TreeState

from .base.ban_list import BanList, BanRecord
from .base.component import Component
from .base.events import Event
from .base.freshness import Nonces
from .base.peer import Peer, PeerState
from .base.route_modes import FanOut
from .base.settings import ClusterSettings
from .base.state import ClusterState, OutFrame
from .delivery.messenger import Messenger
from .dispatch import FrameDispatcher
from .lock.lock_manager import LockManager
from .lock.lock_table import LockTable
from .membership.bans import Bans
from .membership.join import Membership, SelfState
from .membership.liveness import LivenessCallbacks
from .membership.registrar import Registrar
from .paths.audibility import Audibility
from .paths.path_mtu import PathMtu
from .paths.reachability import Reachability
from .paths.relay_chain import RelayChain
from .paths.relay_routes import RelayRoutes

_SHOWS_SNAPSHOT = frozenset(kind for kind, row in FRAME_KINDS.items() if row.shows_snapshot)


class Cluster:
    """Membership, message streams, acks and locks of one node. All times are in ns.

    ``room``: the most bytes that a frame's body may have. ``registry``: node ids by name, from the last run.
    ``rng``: spreads answers in time. ``nonce``: the first nonce of this session. ``draw``: returns so many random bytes
    for later nonces; a copy of this process must not get the same ones. Without ``draw``, ``rng`` supplies them.
    ``destination``: the configured route mode for frames to all nodes. ``group``: the cluster's multicast address.

    No frame of a peer raises an exception here: a bad frame is counted in ``counters`` and dropped.
    """

    def __init__(
        self,
        *,
        name: str,
        session: int,
        nonce: bytes,
        room: int,
        registry: Mapping[str, int],
        rng: Random,
        mtu: int = 0,
        settings: ClusterSettings | None = None,
        bans: Iterable[BanRecord] = (),
        destination: FanOut = FanOut.BROADCAST,
        group: bytes | None = None,
        draw: Callable[[int], bytes] | None = None,
    ) -> None:
        chosen = settings or ClusterSettings()
        nonces = Nonces(nonce, draw or rng.randbytes, chosen)
        known = dict(registry)
        self.cluster_state = ClusterState(
            name, session, nonces, room, rng, chosen, known, bans=BanList(bans), way=destination, group=group
        )
        self.messenger = Messenger(self.cluster_state, on_silent=self._silent)
        self.relay_routes = RelayRoutes(self.cluster_state)
        callbacks = LivenessCallbacks(
            on_meet=self._meet, on_offline=self._part, on_look=self._look, vouched=self.relay_routes.vouched
        )
        self.membership = Membership(self.cluster_state, self.messenger, callbacks)
        self.registrar = Registrar(self.cluster_state, self.messenger, self.membership)
        self.liveness = self.membership.liveness
        self.liveness.mtu = mtu
        self.banning = Bans(self.cluster_state, self.messenger, self.membership)
        self.reachability = Reachability(self.cluster_state)
        self.audibility = Audibility(self.cluster_state)
        self.path_mtu = PathMtu(self.cluster_state, mtu)
        self.relay_chain = RelayChain(self.cluster_state, self.messenger)
        self.lock_manager = LockManager(
            self.cluster_state,
            self.messenger,
            self.membership.doubts,
            lambda: self.id != NOID,
            self.membership.expects_peers,
        )
        self._connect()
        self.counters = self.cluster_state.counters
        self._heard: frozenset[int] | None = None
        self._heard_mark = (-1, 0)

    def _connect(self) -> None:
        """Put the components in their order, and create the dispatcher that passes frames to them."""
        self.components: tuple[Component, ...] = (
            self.membership,
            self.lock_manager,
            self.messenger,
            self.reachability,
            self.audibility,
            self.path_mtu,
            self.relay_routes,
            # After all that may change the route mode or take a peer offline: the chain follows both.
            self.relay_chain,
            self.banning,
        )
        self._timed = implementers(self.components, Component.handle_timer)
        """Those that have something to do when time passes."""
        self.dispatcher = FrameDispatcher(
            self.cluster_state,
            self.messenger,
            self.membership,
            self.registrar,
            self.lock_manager,
            self.reachability,
            self.audibility,
            self.components,
        )

    # --- state ------------------------------------------------------------------------------------

    @property
    def id(self) -> int:
        """This node's id; NOID until it has joined."""
        return self.cluster_state.id if self.membership.state is SelfState.MEMBER else NOID

    @property
    def name(self) -> str:
        return self.cluster_state.name

    @property
    def session(self) -> int:
        return self.cluster_state.session

    @property
    def peers(self) -> dict[int, Peer]:
        return self.cluster_state.peers

    def to_hear(self) -> frozenset[int] | None:
        """The sessions whose frames the kernel should let through; None if they are the same as at the last call.

        These are all known peers, and the sessions that have yet to answer our register.
        """
        mark = (self.cluster_state.placements, len(self.cluster_state.unanswered))
        if mark == self._heard_mark and not self.cluster_state.unanswered:
            return None
        self._heard_mark = mark
        heard = frozenset(self.cluster_state.sessions) | self.cluster_state.unanswered
        if heard == self._heard:
            return None
        self._heard = heard
        return heard

    @property
    def lamport(self) -> int:
        return self.cluster_state.lamport

    @property
    def source_id(self) -> int:
        """The id that outgoing frames carry."""
        return self.cluster_state.id

    def remember(self) -> dict[str, int]:
        """Node ids by name, to be passed as ``registry`` at the next start."""
        return dict(self.cluster_state.registry)

    # --- requests ---------------------------------------------------------------------------------

    def start(self, now: int) -> None:
        """Begin to join the cluster."""
        self.membership.start(now)

    def leave(self, text: str, now: int) -> None:
        """Tell all peers that this node leaves."""
        self.membership.leave(text)

    def next_serial(self) -> int:
        """Take the next serial, for a data frame that the caller builds itself."""
        return self.cluster_state.next_serial()

    def announce(self, trees: Iterable[TreeState], now: int) -> None:
        """Set the tree digests that pings carry. If they have changed, the next ping is sent early."""
        self.liveness.announce(tuple(trees), now)

    def send(self, kind: int, body: bytes, now: int, to: int | None = None, urgency: Urgency = Urgency.AT_ONCE) -> int:
        """Send a message reliably, to one node id or to all; returns the message's number.

        A message to a peer that is not online is dropped, and 0 returned. ``urgency``: how soon the receivers have
        to wake for it.
        """
        if to is None:
            return self.messenger.send(kind, body, now, None, urgency)
        peer = self.cluster_state.peers.get(to)
        if peer is None or peer.state is not PeerState.ONLINE:
            return 0
        return self.messenger.send(kind, body, now, peer)

    @property
    def room(self) -> int:
        """The largest body (bytes) that fits into one frame to any peer."""
        return self.cluster_state.room

    def congested(self, to: int) -> bool:
        """Whether messages to this node id wait, because it has not acked enough of those before."""
        peer = self.cluster_state.peers.get(to)
        return peer is not None and self.messenger.waits(peer)

    def send_now(self, kind: int, body: bytes, to: int | None = None) -> None:
        """Send a frame once, without an ack or a retransmission."""
        self.cluster_state.emit(kind, body, self.cluster_state.peers.get(to) if to is not None else None)

    def admit(self, header: Header, now: int) -> Peer | None:
        """The online peer that sent a data frame, or None if it is unknown or the serial was seen before.

        The serial counts as seen afterwards.
        """
        peer = self.cluster_state.sessions.get(header.session)
        if peer is None or peer.state is not PeerState.ONLINE:
            return None
        if not peer.replay.admit(header.serial):
            self.counters["replayed"] += 1
            return None
        self.reachability.count(peer, header, now)
        return peer

    def heard_before(self, header: Header) -> bool:
        """Whether a frame with this header must be a repetition, so that it needn't be decrypted.

        This changes no state, because the header isn't authenticated yet.
        """
        peer = self.cluster_state.sessions.get(header.session)
        if peer is None or peer.replay.fresh(header.serial) or peer.replay.leaps(header.serial):
            return False
        # An offline peer's old serials may show that its host was restored from a snapshot: see `Registrar.behind`.
        return peer.state is not PeerState.OFFLINE or header.kind not in _SHOWS_SNAPSHOT

    def session_peer(self, session: int) -> Peer | None:
        """The online peer with this session, or None. The caller still has to pass each serial to its replay window."""
        peer = self.cluster_state.sessions.get(session)
        return peer if peer is not None and peer.state is PeerState.ONLINE else None

    def echoed(self, header: Header) -> None:
        """Handle a frame that carries our own session.

        If we haven't used its serial yet, another copy of this host sent it, and this node needs a new session.
        """
        if header.serial >= self.cluster_state.serial:
            self.cluster_state.begin_anew("a clone of this host is running")

    def resumed(self, reason: str) -> None:
        """Begin a new session: the clocks show that the host was suspended, or restored from a snapshot."""
        self.cluster_state.begin_anew(reason)

    def unknown_session(self, header: Header, now: int, address: bytes | None) -> None:
        """Challenge the sender of a frame whose session belongs to no online peer."""
        peer = self.cluster_state.sessions.get(header.session)
        if peer is not None and not peer.replay.fresh(header.serial):
            self.registrar.behind(peer, header, b"", now, address)
        else:
            self.dispatcher.unplaced(peer, header, now, address)

    def receive(self, header: Header, body: bytes, now: int, source: bytes | None = None) -> None:
        """Handle one authenticated frame. Data frames go to `admit` instead."""
        self.dispatcher.receive(header, body, now, source)

    # --- bans -------------------------------------------------------------------------------------

    def report_violation(self, session: int, reason: str) -> None:
        """Count a violation of the protocol against the peer with this session."""
        peer = self.cluster_state.sessions.get(session)
        if peer is not None:
            self.cluster_state.report_violation(peer, reason)

    def evict(self, session: int, most: int, now: int) -> None:
        """Drop everything that is buffered for a session, and take its peer offline, because memory is short.

        ``most``: the bytes that a correct peer may need here. More than that is reported as a violation.
        """
        self.counters["debtors_dropped"] += 1
        peer = self.cluster_state.sessions.get(session)
        if peer is None:
            return
        if self.cluster_state.budget.owed(session) > most + self.cluster_state.budget.allowance(session):
            self.cluster_state.report_violation(peer, "holds too much memory")
        self.messenger.end(peer)
        self.liveness.offline(peer, "its messages used too much memory on this host", now)

    def ban(self, name: str, banned: bool, now: int) -> bool:
        """Ban a node by its name, or lift its ban; returns whether that is now the state here.

        Online peers are told at once, the others when they return.
        """
        return self.banning.ban(name, banned, now)

    def obey_bans(self, names: Collection[str], now: int) -> None:
        """Have exactly these nodes banned by settings of the quorum. Its master calls this, also if nothing changed."""
        self.banning.obey(names, now)

    def dismiss(self, name: str, now: int) -> None:
        """Tell all peers that an offline node will not return, so that nobody waits for it."""
        self.banning.dismiss(name, now)

    # --- locks ------------------------------------------------------------------------------------

    @property
    def locks(self) -> LockTable:
        """The locks and lock requests of all nodes that are known here."""
        return self.lock_manager.table

    def lock(
        self, tree: int, paths: Iterable[bytes], purpose: int, now: int, urgency: Urgency = Urgency.AT_ONCE
    ) -> int:
        """Request a lock on paths; returns the request's number. `Granted` follows when the lock is held.

        ``urgency``: how soon the others have to wake for it. Raises LocalError if users hold too many locks here.
        """
        return self.lock_manager.lock(tree, paths, purpose, now, urgency)

    def unlock(self, number: int, commit: bool, now: int) -> None:
        """Release a lock of this node, or withdraw its request."""
        self.lock_manager.unlock(number, commit, now)

    def progress(self, session: int, number: int, now: int) -> None:
        """Note that the batch which needs this lock has made progress, so that the lock does not expire."""
        self.lock_manager.progress(session, number, now)

    # --- meeting and parting ----------------------------------------------------------------------

    def _meet(self, peer: Peer, now: int) -> None:
        """A peer is new, or has forgotten us."""
        mark = len(self.cluster_state.events)
        for component in self.components:
            component.met(peer, now)
        self.dispatcher.deliver(peer, mark, now)

    def _part(self, peer: Peer, now: int) -> None:
        for component in self.components:
            component.left(peer, now)

    def _silent(self, peer: Peer, now: int) -> None:
        self.liveness.offline(peer, "it did not acknowledge a message in time", now)

    def _look(self, now: int) -> None:
        """See who is heard: once in each ping interval, and more often while a peer is silent."""
        if self.audibility.unheard(now):
            for peer in [peer for peer in self.cluster_state.online() if not peer.far]:
                self.liveness.offline(peer, "it receives no frames from this host", now)
        self.reachability.listen(now)
        self.relay_routes.look(now)

    # --- time and results -------------------------------------------------------------------------

    def handle_timer(self, now: int) -> None:
        """Do everything whose time has come."""
        self.cluster_state.stalls.timer_ran(self.liveness.next_deadline(), now)
        for component in self._timed:
            component.handle_timer(now)
        self.lock_manager.check()

    def keep_alive(self, trees: tuple[TreeState, ...] | None, now: int) -> None:
        """Send what keeps peers from taking this node offline: the acks that it owes, and a ping with ``trees``."""
        if self.id != NOID:
            self.messenger.ack_all(now)
            if trees is not None:
                self.liveness.emit_ping(trees)

    def next_deadline(self) -> int | None:
        """When `handle_timer` has to be called next (ns); None if nothing is due."""
        due = None
        for component in self._timed:
            if (at := component.next_deadline()) is not None and (due is None or at < due):
                due = at
        return due

    def take_frames(self) -> list[OutFrame]:
        """Return the frames to be encrypted and sent, in order, and clear the list."""
        return self.cluster_state.take_frames()

    def take_events(self) -> list[Event]:
        """Return the events since the last call, in order, and clear the list."""
        return self.cluster_state.take_events()
