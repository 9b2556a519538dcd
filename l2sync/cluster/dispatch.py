"""Passes each frame, and each message of a stream, to the components of the cluster machine that take its kind."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from l2sync.frames import (
    FRAME_KINDS,
    NOID,
    STREAMED,
    Ack,
    Base,
    Die,
    Header,
    Hello,
    Kind,
    LocalError,
    Message,
    Owner,
    Ping,
    Register,
    Registration,
    Rej,
    RemoteError,
    Roll,
    Welcome,
    parse_message,
)

from .base.component import Component
from .base.events import Delivered, Released
from .base.peer import Peer, PeerState
from .base.route_modes import UNCOUNTED
from .base.state import ClusterState
from .delivery.messenger import Messenger
from .delivery.stream_reports import report_in
from .lock.lock_manager import LockManager
from .membership.join import Membership
from .membership.registrar import Registrar
from .paths.audibility import Audibility
from .paths.reachability import Reachability

CLUSTER_KINDS = frozenset(kind for kind in STREAMED if FRAME_KINDS[kind].owner is Owner.CLUSTER)
_ANY_DESTINATION = frozenset(kind for kind, row in FRAME_KINDS.items() if row.any_destination)


class FrameDispatcher:
    """Takes the frames that are neither data nor for another package. A bad one is counted, and raises nothing."""

    def __init__(
        self,
        cluster_state: ClusterState,
        messenger: Messenger,
        membership: Membership,
        registrar: Registrar,
        lock_manager: LockManager,
        reachability: Reachability,
        audibility: Audibility,
        components: Iterable[Component],
    ) -> None:
        self.cluster_state = cluster_state
        self.messenger = messenger
        self.membership = membership
        self.registrar = registrar
        self.lock_manager = lock_manager
        self.reachability = reachability
        self.audibility = audibility
        self._receivers: dict[type[Message], list[Component]] = {}
        for component in components:
            for message in component.messages:
                self._receivers.setdefault(message, []).append(component)
        self._joining: dict[type[Message], Callable[[Header, Any, int, bytes | None], None]] = {
            Hello: registrar.hello,
            Welcome: membership.welcome,
            Register: registrar.register,
            Rej: self._rej,
            Die: self._die,
            Roll: self._roll,
            Ack: self._ack,
        }
        """What is taken of nodes that this one has not met, too, with the address that it came from."""

    # --- frames -----------------------------------------------------------------------------------

    def receive(self, header: Header, body: bytes, now: int, source: bytes | None) -> None:
        """Handle one authenticated frame."""
        # A welcome or ack may be addressed to an id that this node has not taken yet: it names our session inside.
        ours = header.dst in (NOID, self.cluster_state.id) or header.kind in _ANY_DESTINATION
        if header.session == self.cluster_state.session or not ours:
            return
        try:
            self._receive(header, body, now, source)
        except (RemoteError, LocalError) as error:
            reason = getattr(error, "reason", "message")
            self.cluster_state.counters[f"bad_{reason}"] += 1
            if (peer := self.cluster_state.sessions.get(header.session)) is not None:
                self.cluster_state.report_violation(peer, f"{reason} {Kind(header.kind).name.lower()}")
        self.lock_manager.check()

    def _receive(self, header: Header, body: bytes, now: int, source: bytes | None) -> None:
        kind = Kind(header.kind)
        message = FRAME_KINDS[kind].message
        peer = self.cluster_state.sessions.get(header.session)
        if peer is not None and not self._admit(peer, header, body, now, source):
            return
        if peer is None:
            self.membership.overhear(header.session)
        if message in self._joining:
            self._joining[message](header, message.parse(body), now, source)
        elif peer is None or peer.state is not PeerState.ONLINE:
            self.unplaced(peer, header, now, source)
            if peer is not None and message is Ping:
                self.audibility.pinged(peer, Ping.parse(body), now)
        elif kind in STREAMED:
            self._streamed(peer, header, body, now)
        elif message in self._receivers:
            parsed = message.parse(body)
            if isinstance(parsed, Ping) and self._handle_rollback(peer, header, parsed, now):
                return
            for component in self._receivers[message]:
                component.receive(peer, parsed, header, now)

    def _handle_rollback(self, peer: Peer, header: Header, ping: Ping, now: int) -> bool:
        """If a ping shows that the memory of either node was rolled back, end that node's session, and return True."""
        report = report_in(ping.trees, self.cluster_state.session)
        if _has_fallen_back(peer, header, ping.stream):
            self.registrar.stream_fell_back(peer, now, None if report is None else report.nonce)
        elif report is None:
            return False
        elif report.is_ahead(peer, self.cluster_state.broadcast_next):
            reason = f"{peer.name!r} has received messages that this host has no record of sending"
            self.cluster_state.begin_anew(f"{reason}: was this host restored from a snapshot of its memory?")
        elif header.serial == peer.replay.highest and self.messenger.has_forgotten(peer, report):
            self.registrar.stream_fell_back(peer, now, report.nonce)
        else:
            return False
        return True

    def _admit(self, peer: Peer, header: Header, body: bytes, now: int, source: bytes | None) -> bool:
        """Take note of a known session's frame. Returns False if this serial was seen before."""
        if not peer.replay.admit(header.serial):
            self.cluster_state.counters["replayed"] += 1
            if peer.replay.leaps(header.serial):
                self.cluster_state.report_violation(peer, "serial")
            elif peer.state is PeerState.OFFLINE:
                self.registrar.behind(peer, header, body, now, source)
            return False
        self.reachability.count(peer, header, now)
        if peer.state is not PeerState.OFFLINE or header.kind == Kind.REGISTER:
            peer.seen(now)
        from_bridge = header.crossed and not header.handed_on and peer.far
        if source and (peer.address is None or header.dst != NOID or header.kind in UNCOUNTED or from_bridge):
            # A broadcast frame may come from a relay's address instead of the peer's. A bridge stands for the peer, and
            # another host may have become the bridge.
            peer.came_from(source)
        return True

    def unplaced(self, peer: Peer | None, header: Header, now: int, address: bytes | None) -> None:
        """Challenge the sender of a frame whose session belongs to no online peer, unless we are registering with it.

        So no pair stays half registered, whatever has ended its handshake.
        """
        abandoned = peer is not None and peer.state is PeerState.REGISTERING and not self.membership.doubts(peer)
        if peer is None or peer.state is PeerState.OFFLINE or abandoned:
            self.cluster_state.counters["unplaced"] += 1
            self.registrar.challenge(header, now, address)

    def _rej(self, header: Header, rej: Rej, now: int, source: bytes | None) -> None:
        self.membership.rej(rej, now)

    def _die(self, header: Header, die: Die, now: int, source: bytes | None) -> None:
        self.membership.die(die, now)

    def _ack(self, header: Header, ack: Ack, now: int, source: bytes | None) -> None:
        if ack.session != self.cluster_state.session:
            return
        self.membership.registered(header, ack.registration, now, source)
        peer = self.cluster_state.sessions.get(header.session)
        if peer is None:
            return
        if _has_fallen_back(peer, header, ack.stream):
            self.registrar.stream_fell_back(peer, now)
            return
        self.lock_manager.hear_stream(peer, ack.stream)
        # The answer to a register was sent before the two had met, so its view isn't valid for the pair.
        self.lock_manager.hear_view(peer, header.serial, ack.view if ack.registration is None else None, ack.stream)
        if any(pending.to is None for pending in self.messenger.acknowledged(peer, ack, now)):
            self.lock_manager.answered(peer)

    def _roll(self, header: Header, roll: Roll, now: int, source: bytes | None) -> None:
        answer = next(((b, echo) for b, echo in roll.enrolled if self.cluster_state.nonces.proves(echo, now)), None)
        if answer is not None:
            self.membership.registered(header, Registration(*answer), now, source)
        peer = self.cluster_state.sessions.get(header.session)
        if peer is not None:
            self.lock_manager.hear_stream(peer, roll.stream)

    # --- streams ----------------------------------------------------------------------------------

    def _streamed(self, peer: Peer, header: Header, body: bytes, now: int) -> None:
        if self.membership.doubts(peer):
            # The peer may have forgotten our locks. If we acked its lock request now, it could be granted a lock that
            # we hold. So nothing is acked before the peer knows our locks again (decision 15).
            self.cluster_state.counters["doubted"] += 1
            return
        mark = len(self.cluster_state.events)
        self.messenger.accept(peer, header, body, now)
        self.deliver(peer, mark, now)
        self.lock_manager.dirty = True

    def deliver(self, peer: Peer, mark: int, now: int) -> None:
        """Handle the cluster's own messages among the events since ``mark``; the others stay for the node.

        If one of them takes the peer offline, as its own ban does, those after it are dropped.
        """
        for event in self.cluster_state.take_events(mark):
            if isinstance(event, Delivered) and peer.state is not PeerState.ONLINE:
                continue  # an earlier message has ended its session, and nothing would undo this one
            if not isinstance(event, Delivered) or event.kind not in CLUSTER_KINDS:
                self.cluster_state.report(event)
                continue
            try:
                message = parse_message(event.kind, event.body)
                if isinstance(message, Base):
                    self._rebase(peer, message.base, now)
                for component in self._receivers.get(type(message), ()):
                    component.deliver(peer, message, now)
            except RemoteError as error:
                self.cluster_state.counters[f"bad_{error.reason}"] += 1
                self.cluster_state.report_violation(peer, f"{error.reason} {Kind(event.kind).name.lower()}")

    def _rebase(self, peer: Peer, base: int, now: int) -> None:
        """A peer's stream goes on at a later message: a release of a lock may have been among those left out."""
        mark = len(self.cluster_state.events)
        if self.messenger.jump(peer, base):
            self.lock_manager.part(peer, now)
            following = self.cluster_state.take_events(mark)
            for event in (Released(peer.id, peer.session, 0, False), *following):
                self.cluster_state.report(event)
            self.deliver(peer, mark, now)


def _has_fallen_back(peer: Peer, header: Header, stream: int) -> bool:
    """Whether a peer's newest frame says that its broadcast stream is shorter than what was delivered of it."""
    received = peer.broadcast_in
    return header.serial == peer.replay.highest and received is not None and stream < received.expected
