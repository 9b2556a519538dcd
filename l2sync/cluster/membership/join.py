"""Joining the cluster: this node says hello, takes an id, and registers (the model is docs/model/join.pml).

A node keeps the id that belongs to its name. It registers with each peer, and proves by an echoed nonce that it is
alive now. `Registrar` answers the others that do so.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, auto
from itertools import islice

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.deadlines import earliest
from l2sync.base.transitions import Transitions
from l2sync.cluster.base.component import Component
from l2sync.cluster.base.events import Joined, Refused
from l2sync.cluster.base.peer import Peer, PeerState
from l2sync.cluster.base.state import ClusterState
from l2sync.cluster.delivery.messenger import Messenger
from l2sync.frames import (
    NOID,
    Bye,
    Die,
    DieReason,
    Echo,
    Header,
    Hello,
    Kind,
    Message,
    Ping,
    Register,
    Registration,
    Rej,
    RejReason,
    Welcome,
)

from .liveness import Liveness, LivenessCallbacks
from .peer_table import PeerTable
from .pending_peers import PendingPeers
from .registration_batch import RegistrationBatch, filled

_REGISTER_HEAD, _ECHO = 24, 16


class SelfState(Enum):
    """The state of this node in the cluster."""

    IDLE = auto()
    HELLO = auto()
    REGISTERING = auto()
    MEMBER = auto()
    LEFT = auto()
    REFUSED = auto()


MEMBERSHIP = Transitions(
    "Membership of this node",
    {
        SelfState.IDLE: {SelfState.HELLO},
        SelfState.HELLO: {SelfState.REGISTERING, SelfState.REFUSED, SelfState.LEFT},
        SelfState.REGISTERING: {SelfState.MEMBER, SelfState.REFUSED, SelfState.LEFT},
        SelfState.MEMBER: {SelfState.REGISTERING, SelfState.LEFT, SelfState.REFUSED},
        SelfState.LEFT: set(),
        SelfState.REFUSED: set(),
    },
)


class Membership(Component):
    """Makes this node a member.

    Invariant: the state changes only as `MEMBERSHIP` lists. This node is a member once every session that it
    registered with has answered, or was given up.
    """

    messages = (Ping, Bye)

    def __init__(self, cluster_state: ClusterState, messenger: Messenger, callbacks: LivenessCallbacks) -> None:
        self._on_meet = callbacks.on_meet
        self.cluster_state = cluster_state
        self.messenger = messenger
        self.registration_batch = RegistrationBatch(cluster_state)
        self.pending_peers = PendingPeers(cluster_state, self.registration_batch)
        self.liveness = Liveness(cluster_state, messenger, self.pending_peers, callbacks)
        self.peer_table = PeerTable(cluster_state, self.pending_peers, self.liveness)
        self.state = SelfState.IDLE
        self._offered = NOID
        self._taken: set[int] = set()
        self._echoes: dict[int, bytes] = {}
        self._names: dict[int, str] = {}
        self._welcome_serials = BoundedDict[int, int](cluster_state.settings.most_sessions)
        self._tries = 0
        self._hello_at: int | None = None
        self._register_at: int | None = None
        self._told_at: dict[int, int] = {}
        """By unanswered session: when our register last named it (ns)."""
        self.registering_since = 0
        """When this node last began to register (ns)."""
        self._has_settled = False
        self._overheard = BoundedDict[int, None](cluster_state.settings.most_sessions)
        """The sessions of which any frame came before this node had settled."""
        self._awaits_known_nodes = True
        self.joining_since = 0
        """When this node first took an id (ns)."""

    def _go(self, state: SelfState) -> None:
        self.state = MEMBERSHIP.enter(self.state, state)

    @property
    def active(self) -> bool:
        """Whether this node has taken an id, and so may answer others."""
        return self.state in (SelfState.REGISTERING, SelfState.MEMBER)

    def start(self, now: int) -> None:
        """Begin to join: send the first hello."""
        self._go(SelfState.HELLO)
        self._offered = self.cluster_state.registry.get(self.cluster_state.name, NOID)
        self._tries = 0
        self._hello_at = now

    def leave(self, text: str) -> None:
        """Leave the cluster. The goodbye is sent three times, because nobody acks it."""
        if self.active:
            for _ in range(3):
                self.cluster_state.emit(Kind.BYE, Bye(text).pack())
        if self.state not in (SelfState.REFUSED, SelfState.IDLE):
            self._go(SelfState.LEFT)

    def receive(self, peer: Peer, message: Message, header: Header, now: int) -> None:
        """A peer is alive, or leaves."""
        match message:
            case Ping():
                self.liveness.ping(peer, message, now)
            case Bye():
                self.liveness.bye(peer, message, now)

    # --- welcome ----------------------------------------------------------------------------------

    def welcome(self, header: Header, message: Welcome, now: int, address: bytes | None) -> None:
        """Handle a welcome: an answer to our hello, or a challenge to register."""
        if self.cluster_state.over(header, now) or header.src == NOID or self.cluster_state.bans.banned(message.name):
            return
        for newcomer in message.newcomers:
            if newcomer.session != self.cluster_state.session or self._is_replayed(header):
                continue
            # A node with our own name doesn't become a peer. But we register with it, so that it can refuse us.
            if self.cluster_state.nonces.proves(newcomer.echo, now) and message.name != self.cluster_state.name:
                peer = self.peer_table.enter(header, message.name, message.nonce, now, address)
                # We register even with a node whose id another peer has here. It may be in the same position with our
                # id, and then neither would ever learn that its id is taken.
                if peer is None and not self.peer_table.needs_another_id(header.src, message.name):
                    return
            if self.state is SelfState.HELLO:
                self._note_ids(newcomer.id, message.taken)
            if header.session not in self._echoes and not self._has_room():
                return
            self._echoes[header.session], self._names[header.session] = message.nonce, message.name
            if self.active:
                self._register_soon(header.session, now)

    def _is_replayed(self, header: Header) -> bool:
        """Whether a welcome is no newer than the last one of its session, which is no peer and has no replay window.

        Each welcome makes our broadcasts wait for its sender's ack, until ``register_timeout``.
        """
        if header.session in self.cluster_state.sessions:
            return False
        if header.serial <= self._welcome_serials.get(header.session, -1):
            return True
        self._welcome_serials[header.session] = header.serial
        return False

    def _note_ids(self, offered: int, taken: Iterable[tuple[int, int]]) -> None:
        """Note the id that our name had before, and ranges of ids that are in use."""
        if offered != NOID:
            self._offered = offered
        for low, high in taken:
            self._taken.update(range(low, min(high, low + 4096) + 1))

    def _register_soon(self, session: int, now: int) -> None:
        """Register with one more session, together with others that may follow."""
        self.cluster_state.unanswered.add(session)
        self.registering_since = now
        self._told_at.pop(session, None)
        latest = now + self.registration_batch.longest(now, self.pending_peers.newcomers)
        if self._register_at is None or self._register_at > latest:
            self._register_at = now + self.pending_peers.gather(now)

    def _has_room(self) -> bool:
        """Whether the nonce of one more session can be kept. Those that our register has done with make room."""
        most = self.cluster_state.settings.most_peers
        if self.active and len(self._echoes) >= most:
            waited = self.cluster_state.unanswered
            self._echoes = {session: nonce for session, nonce in self._echoes.items() if session in waited}
            self._names = {session: name for session, name in self._names.items() if session in waited}
        return len(self._echoes) < most

    # --- register ---------------------------------------------------------------------------------

    def _choose_id(self) -> int:
        free_of_others = {node for name, node in self.cluster_state.registry.items() if name != self.cluster_state.name}
        taken = self._taken | free_of_others | set(self.cluster_state.peers)
        if (
            self._offered != NOID
            and self._offered not in self.cluster_state.peers
            and self._offered not in free_of_others
        ):
            return self._offered
        wanted = self.pending_peers.rank() + 1
        free = [*islice((node for node in range(NOID) if node not in taken), wanted)]
        # If the ids that others named as taken leave none free, only the ids of known peers count.
        free = free or [node for node in range(NOID) if node not in self.cluster_state.peers]
        return free[min(wanted, len(free)) - 1]

    def _begin_register(self, now: int) -> None:
        self.cluster_state.id = self._choose_id()
        self._go(SelfState.REGISTERING)
        self.cluster_state.unanswered = set(self._echoes)
        self.registering_since = self.joining_since = now
        self.liveness.begin(now)
        self._send_register(now)
        self._settle(now)

    def _send_register(self, now: int) -> None:
        """Send a register that names each session which has yet to answer, unless one has just named it.

        If there is no such session, an empty register is sent, so that everybody learns of this node.
        """
        unanswered, base, nonce = (
            self.cluster_state.unanswered,
            self.cluster_state.broadcast_next,
            self.cluster_state.nonces.tell(now),
        )
        interval = self.cluster_state.settings.register_interval * self.registration_batch.slowness(
            now, len(unanswered)
        )
        self._told_at = {s: at for s, at in self._told_at.items() if s in unanswered and at + interval > now}
        echoes = [Echo(s, n) for s, n in self._echoes.items() if s in unanswered and s not in self._told_at]
        room = self.cluster_state.room - _REGISTER_HEAD - len(self.cluster_state.name.encode())
        for run in filled(echoes, lambda _: _ECHO, room) if echoes or unanswered else [[]]:
            self.cluster_state.emit(Kind.REGISTER, Register(self.cluster_state.name, nonce, base, tuple(run)).pack())
        self._told_at |= dict.fromkeys((echo.session for echo in echoes), now)
        self._register_at = min(self._told_at.values(), default=now) + interval if unanswered else None

    def _settle(self, now: int) -> None:
        if self.state is SelfState.REGISTERING and not self.cluster_state.unanswered:
            self._go(SelfState.MEMBER)
            self.cluster_state.remember(self.cluster_state.name, self.cluster_state.id)
            self.cluster_state.report(Joined(self.cluster_state.id))
            self.liveness.joined(now)

    def yield_id(self, now: int) -> None:
        """Give up our id, because another node keeps it: take the next free one, and register again."""
        self._taken.add(self.cluster_state.id)
        self._offered = NOID
        self.cluster_state.forget_id(self.cluster_state.name, self.cluster_state.id)
        self.cluster_state.id = self._choose_id()
        if self.state is SelfState.MEMBER:
            self._go(SelfState.REGISTERING)
        for session, peer in self.cluster_state.sessions.items():
            self._echoes[session] = peer.nonce
        self.cluster_state.unanswered = set(self._echoes)
        self.registering_since = now
        self._send_register(now)
        self._settle(now)

    def rej(self, message: Rej, now: int) -> None:
        """Handle a refusal: if it says that our new id is taken, take another one."""
        if (
            message.reason is RejReason.ID_TAKEN
            and message.number == self.cluster_state.session & 0xFFFFFFFF
            and message.id == self.cluster_state.id
            and self.active
            and now - self.registering_since < (self.cluster_state.settings.register_timeout)
        ):
            self.yield_id(now)

    def die(self, message: Die, now: int) -> None:
        """Handle a fatal refusal. It counts only if it echoes a recent nonce of ours."""
        if message.session != self.cluster_state.session or not self.cluster_state.nonces.proves(message.echo, now):
            return
        is_new = now - self.joining_since < self.cluster_state.settings.register_timeout
        if message.reason is DieReason.BEHIND:
            self.cluster_state.begin_anew(message.text)
        elif self.state is SelfState.HELLO or (self.active and is_new):
            self._go(SelfState.REFUSED)
            self.cluster_state.report(Refused(message.text))

    def registered(self, header: Header, told: Registration | None, now: int, address: bytes | None) -> None:
        """Handle an answer to our register. It names where the sender's broadcast stream begins for us."""
        if told is None or not self.cluster_state.nonces.proves(told.echo, now) or self.cluster_state.over(header, now):
            return
        if header.dst not in (NOID, self.cluster_state.id):
            return  # it answers a register for an id that we have given up, and doesn't know our new id yet
        peer = self.cluster_state.sessions.get(header.session)
        if peer is None and header.session in self._names:
            nonce = self._echoes[header.session]
            peer = self.peer_table.enter(header, self._names[header.session], nonce, now, address)
        if peer is None or not self.peer_table.follow(peer, header.src, now):
            return
        doubted = self.doubts(peer)
        self.cluster_state.unanswered.discard(header.session)
        if peer.state is not PeerState.ONLINE:
            self.liveness.online(peer, told.base, now)
            self.messenger.tell_base(peer, now)
        elif peer.broadcast_in is not None and peer.broadcast_in.jump(told.base):
            self.liveness.offline(peer, "some of its messages were lost", now)
            self.liveness.online(peer, told.base, now)
            self.messenger.tell_base(peer, now)
        elif doubted:
            self._on_meet(peer, now)
        self._settle(now)

    def doubts(self, peer: Peer) -> bool:
        """Whether a peer may have forgotten this node: it has yet to answer our register."""
        return self.active and peer.session in self.cluster_state.unanswered

    def overhear(self, session: int) -> None:
        """Note a frame of a session that is no peer. Before this node has an id, it can't challenge the sender."""
        if not self._has_settled:
            self._overheard[session] = None

    def expects_peers(self) -> bool:
        """Whether this node has just joined, and may be about to meet nodes that hold locks.

        Nodes that it has heard may have missed its hellos. They count until ``settled``, as anybody can replay a
        frame. Nodes of the registry count for as long as an online peer may be silent.
        """
        state = self.cluster_state
        if not self._has_settled and set(self._overheard) - {peer.session for peer in state.online()}:
            return True
        return self._awaits_known_nodes and not {state.name, *(p.name for p in state.online())} >= state.registry.keys()

    # --- time -------------------------------------------------------------------------------------

    def handle_timer(self, now: int) -> None:
        """Send the hellos, welcomes, registers, answers and pings that are due."""
        if self.state is SelfState.HELLO and self._hello_at is not None and self._hello_at <= now:
            self._say_hello(now)
        if self.pending_peers.due is not None and self.pending_peers.due <= now and self.active:
            self.pending_peers.send_welcomes(now)
        for peer in self.registration_batch.answer(now) if self.active else ():
            self.messenger.confirm(peer, now)
        if self._register_at is not None and self._register_at <= now and self.active:
            if not self.cluster_state.unanswered:
                self._register_at = None
            elif now - self.registering_since > self.cluster_state.settings.register_timeout:
                self._give_up_on_unanswered(now)
            else:
                self._send_register(now)
        if self.active:
            self._end_initial_waits(now)
            self.liveness.handle_timer(now)

    def _end_initial_waits(self, now: int) -> None:
        settings = self.cluster_state.settings
        self._has_settled |= now - self.joining_since > settings.settled
        if self._awaits_known_nodes:
            waited = self.cluster_state.stalls.running_time(self.joining_since, now)
            self._awaits_known_nodes = waited <= settings.ping_interval * settings.pings_missed

    def _give_up_on_unanswered(self, now: int) -> None:
        for session in self.cluster_state.unanswered:
            peer = self.cluster_state.sessions.get(session)
            if peer is not None and peer.state is PeerState.ONLINE:
                self.liveness.offline(peer, "it does not answer this host's request to join", now)
            else:
                self.messenger.settle(session, now)
        self.cluster_state.unanswered.clear()
        self._register_at = None
        self._settle(now)

    def _say_hello(self, now: int) -> None:
        settings = self.cluster_state.settings
        if self._tries >= settings.hello_tries:
            self._hello_at = None
            self._begin_register(now)
            return
        self._tries += 1
        self._hello_at = now + settings.hello_interval + self.cluster_state.rng.randrange(settings.hello_interval // 4)
        if self._echoes and self._tries > 1:
            # Somebody has answered, so no further hello is needed. We wait once more for the others.
            self._tries = settings.hello_tries
            return
        self.cluster_state.emit(Kind.HELLO, Hello(self.cluster_state.name, self.cluster_state.nonces.tell(now)).pack())

    def next_deadline(self) -> int | None:
        """When `handle_timer` has to be called next (ns); None if nothing is due."""
        if not self.active:
            return self._hello_at if self.state is SelfState.HELLO else None
        liveness = self.liveness.next_deadline()
        return earliest((self.pending_peers.due, self.registration_batch.due, self._register_at, liveness))
