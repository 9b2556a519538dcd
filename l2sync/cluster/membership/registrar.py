"""Answers nodes that join: it challenges them, and takes them in once they have registered with this node."""

from __future__ import annotations

from l2sync.cluster.base.peer import Peer, PeerState
from l2sync.cluster.base.state import ClusterState
from l2sync.cluster.delivery.messenger import Messenger
from l2sync.frames import NOID, Header, Hello, Kind, Register, Rej, RejReason

from .admission import Admission
from .join import Membership


class Registrar:
    """Lets other nodes become members, and decides who keeps an id that two nodes want.

    Invariant: only a session that has echoed a valid nonce of this node, and so is alive, becomes a peer here.
    """

    def __init__(self, cluster_state: ClusterState, messenger: Messenger, membership: Membership) -> None:
        self.cluster_state = cluster_state
        self._messenger = messenger
        self._membership = membership
        self._pending_peers = membership.pending_peers
        self._peer_table = membership.peer_table
        self._admission = Admission(cluster_state)

    def hello(self, header: Header, message: Hello, now: int, address: bytes | None) -> None:
        """Handle a hello: a node is new, or returns."""
        if self.cluster_state.over(header, now) or header.session == self.cluster_state.session:
            return
        if self._admission.banned(header, message.name, message.nonce, now, self._membership.active):
            return
        # A hello with our own name is answered too. It may be a recording of ours, or a second host: `register` tells.
        candidate = self._pending_peers.hear(header.session, message.name, message.nonce, address, now)
        if self._membership.active:
            self._pending_peers.queue(candidate, now)

    def challenge(self, header: Header, now: int, address: bytes | None) -> None:
        """Ask the sender of a frame with an unknown session to register with this node."""
        ours = header.session == self.cluster_state.session
        if ours or not self._membership.active or self.cluster_state.over(header, now):
            return
        candidate = self._pending_peers.hear(header.session, "", b"", address, now)
        if now - candidate.welcomed >= self.cluster_state.settings.challenge_interval:
            self._pending_peers.queue(candidate, now)

    def register(self, header: Header, message: Register, now: int, address: bytes | None) -> None:
        """Handle a register: a node takes an id, and proves by an echo of our nonce that it is alive."""
        if not self._membership.active or self.cluster_state.over(header, now) or header.src == NOID:
            return
        if self._admission.banned(header, message.name, message.nonce, now, self._membership.active):
            return
        if self._proven(message, now) is None:
            known = self.cluster_state.sessions.get(header.session)
            # The echo may be of an old nonce, as when a peer changes its id. A challenge gives it a new one.
            if known is None or any(echo.session == self.cluster_state.session for echo in message.echoes):
                self._pending_peers.hear(header.session, message.name, message.nonce, address, now)
                self.challenge(header, now, address)
            return
        if message.name == self.cluster_state.name:
            self._refuse_name(header, message.nonce, now, address)
            return
        if self._may_take(header, message, now, address):
            self._take_in(header, message, now, address)

    def _take_in(self, header: Header, message: Register, now: int, address: bytes | None) -> None:
        """Make the sender an online peer, and answer its register."""
        peer = self._peer_table.enter(header, message.name, message.nonce, now, address)
        if peer is None:
            return
        peer.nonce = message.nonce
        self._pending_peers.placed(header.session)
        if peer.id != header.src:
            self._peer_table.rename(peer, header.src, now)
        if peer.state is not PeerState.ONLINE:
            self._membership.liveness.online(peer, message.base, now)
        peer.acks.owe_registration()
        if len(self._pending_peers) + len(self.cluster_state.sessions) > self.cluster_state.settings.crowd:
            self._membership.registration_batch.add(peer, now, self._pending_peers.newcomers)
        else:
            self._messenger.owe_ack(peer, header.serial, Kind.REGISTER, now)

    def _refuse_name(self, header: Header, echo: bytes, now: int, address: bytes | None) -> None:
        """Refuse a node with our name. If both have just begun to join, the one with the lower session stays."""
        settled = now - self._membership.joining_since > self.cluster_state.settings.settled
        if settled or self.cluster_state.session < header.session:
            self._admission.taken(header, echo, now, address)

    def _proven(self, message: Register, now: int) -> int | None:
        """When the nonce was drawn that this register echoes (ns); None if it echoes no valid nonce of ours."""
        for echo in message.echoes:
            if (
                echo.session == self.cluster_state.session
                and (drawn := self.cluster_state.nonces.drawn(echo.nonce, now)) is not None
            ):
                return drawn
        return None

    def behind(self, peer: Peer, header: Header, body: bytes, now: int, address: bytes | None) -> None:
        """Handle an offline peer's frame with an old serial: a recording, or a host restored from a snapshot.

        If the sender echoes a nonce that is newer than the peer's last frame, it is no recording. Then its host was
        restored from a snapshot of its memory, or is a second copy, and is told so.
        """
        nonces = self.cluster_state.nonces
        if header.kind == Kind.REGISTER:
            message = Register.parse(body)
            drawn = self._proven(message, now)
            if drawn is not None and drawn > peer.last_seen:
                self._admission.behind(peer, message.nonce, now)
            return
        newest = nonces.drawn(nonces.tell(now), now)
        interval = self.cluster_state.settings.behind_interval
        if newest is not None and newest > peer.last_seen and (not peer.behind_at or now - peer.behind_at >= interval):
            peer.behind_at = now
            self.challenge(header, now, address)

    def stream_fell_back(self, peer: Peer, now: int, nonce: bytes | None = None) -> None:
        """A peer's newest frame names an earlier place in a stream: its host was restored from a memory snapshot.

        Its serials have caught up, but its messages would pass for repetitions. If the nonce in the die has expired,
        the peer registers again with a new one. ``nonce``: the peer's current one, if that frame has it.
        """
        self._admission.behind(peer, nonce or peer.nonce, now)
        self._membership.liveness.offline(peer, "its message numbers have gone backwards", now)

    def _may_take(self, header: Header, message: Register, now: int, address: bytes | None) -> bool:
        """Whether a session may take the id that it registers; if two want one id, `_keeps` decides."""
        if header.src == self.cluster_state.id:
            if self._keeps(self.cluster_state.session, self._membership.registering_since, header.session, now):
                self._reject_id(header)
            else:
                self._membership.yield_id(now)
            return False
        holder = self.cluster_state.peers.get(header.src)
        namesake = next((p for p in self.cluster_state.peers.values() if p.name == message.name), None)
        if namesake is not None and namesake.session != header.session and namesake.state is PeerState.ONLINE:
            if not self._peer_table.speaks(namesake, now):
                return True
            self._admission.passed_over(header.session, namesake, now, address)
            return False  # the newcomer will send its register again
        if holder is None or holder.session == header.session or holder.name == message.name:
            return True
        if holder.state is PeerState.ONLINE and self._keeps(holder.session, holder.since, header.session, now):
            self._reject_id(header)
            return False
        if holder.state is PeerState.ONLINE:
            rej = Rej(RejReason.ID_TAKEN, holder.session & 0xFFFFFFFF, header.src, "the id is taken")
            self.cluster_state.emit(Kind.REJ, rej.pack())
        self._peer_table.lose_id(holder, now)
        return True

    def _keeps(self, holder: int, since: int, session: int, now: int) -> bool:
        return now - since > self.cluster_state.settings.settled or holder < session

    def _reject_id(self, header: Header) -> None:
        text = f"id {header.src} is taken"
        self.cluster_state.emit(Kind.REJ, Rej(RejReason.ID_TAKEN, header.session & 0xFFFFFFFF, header.src, text).pack())
