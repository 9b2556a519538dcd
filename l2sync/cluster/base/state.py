"""State that all parts of the cluster machine share: peers, serials, outgoing frames and events."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from random import Random

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.wakeups import Urgency
from l2sync.frames import NOID, Header, Kind

from .ban_list import BanList
from .events import Event, Outworn, ProtocolViolation, RegistryChanged
from .freshness import Nonces
from .memory_budget import Budget
from .peer import Peer, PeerState
from .route_modes import JOINING, MEASURING, UNCOUNTED, FanOut
from .settings import ClusterSettings
from .stalls import Stalls
from .streams import EpochStream
from .underlay import Underlay


@dataclass(frozen=True, slots=True)
class Retired:
    """A session that seems to have ended. ``at``: when (ns). ``highest``: its highest serial that arrived."""

    at: int
    highest: int
    unicast_in: EpochStream | None = None
    """Its stream to this node. A session that is alive may never notice that it was removed, and continues it."""


@dataclass(frozen=True, slots=True)
class OutFrame:
    """A frame to be encrypted and sent. ``address`` is the MAC address to send to, None for broadcast.

    Successive items with the same serial are one frame that is sent to several addresses.
    """

    kind: int
    dst: int
    serial: int
    body: bytes
    address: bytes | None
    urgency: Urgency = Urgency.AT_ONCE
    """How soon a receiver has to wake for it."""


@dataclass(slots=True)
class SentToAll:
    """Frames and bytes that were sent to all nodes, without those of kinds in `UNCOUNTED`."""

    frames: int = 0
    bytes: int = 0
    pings: int = 0
    """How many of the frames were pings."""
    _near_frames: int = 0
    _near_bytes: int = 0

    def keep_near(self, frames: int, size: int) -> None:
        """So many of the frames, and of the bytes, have not left this segment."""
        self._near_frames += frames
        self._near_bytes += size

    def towards(self, peer: Peer) -> tuple[int, int]:
        """The frames and bytes that should have reached a peer."""
        if peer.far:
            return self.frames - self._near_frames, self.bytes - self._near_bytes
        return self.frames, self.bytes


_MOST_KNOWN = 64
"""The most addresses that a joining frame is sent to one by one, where neither broadcast nor multicast works."""
_MOST_ACCUSED = 256
_MOST_REASONS = 16


@dataclass(slots=True)
class ClusterState:
    """The shared state of one cluster machine.

    ``peers`` holds peers by node id. ``sessions`` holds them by session, offline ones too. ``room`` is the most bytes
    that a frame's body may have now. ``registry`` maps names to node ids. ``retired`` holds sessions that have ended.
    """

    name: str
    session: int
    nonces: Nonces
    room: int
    rng: Random
    settings: ClusterSettings
    registry: dict[str, int]
    id: int = NOID
    lamport: int = 0
    serial: int = 0
    broadcast_next: int = 0
    peers: dict[int, Peer] = field(default_factory=dict)
    sessions: dict[int, Peer] = field(default_factory=dict)
    retired: dict[int, Retired] = field(init=False)
    out: list[OutFrame] = field(default_factory=list)
    events: list[Event] = field(default_factory=list)
    counters: Counter[str] = field(default_factory=Counter)
    violations: dict[str, Counter[str]] = field(default_factory=lambda: BoundedDict(_MOST_ACCUSED))
    """Violations of the protocol, by node name and reason. The counts outlive the nodes' sessions."""
    leapt_at: int | None = None
    unanswered: set[int] = field(default_factory=set)
    """Sessions that have yet to answer our register."""
    bans: BanList = field(default_factory=BanList)
    way: FanOut = FanOut.BROADCAST
    group: bytes | None = None
    """The cluster's multicast address."""
    first_hop: bytes | None = None
    """The address of the first node in our relay chain."""
    view: int = field(init=False)
    """A checksum of the nodes that are online here: the low 32 bits of the XOR of all their sessions and ours.

    Two nodes with the same view have the same nodes online.
    """
    hears: int = 0
    """Bit mask of the node ids that we hear directly."""
    heard: int = 0
    """The low 32 bits of the XOR of the sessions of the nodes in ``hears``."""
    placements: int = 0
    """How often the set of known sessions has changed."""
    budget: Budget = field(init=False)
    """The memory that peers' incomplete messages and batches take here."""
    doubtful: set[int] = field(default_factory=set)
    """Sessions that miss many frames, perhaps because the frames are too large. `PathMtu` probes them."""
    stalls: Stalls = field(default_factory=Stalls)
    trials: int = 0
    sent_to_all: SentToAll = field(default_factory=SentToAll)
    underlay: Underlay = field(default_factory=Underlay)

    def __post_init__(self) -> None:
        self.budget = Budget(self.settings.most_unfinished)
        self.retired = BoundedDict(self.settings.most_sessions)
        self.view = self.session & 0xFFFFFFFF
        # A new ban record must have a later stamp than the old ones, even after all nodes have restarted.
        self.lamport = max(self.lamport, self.bans.latest())

    def report(self, event: Event) -> None:
        """Report an event to the node, after all earlier ones."""
        self.events.append(event)

    def take_events(self, since: int = 0) -> list[Event]:
        """Return the events from this place on, in order, and remove them."""
        taken, self.events[since:] = self.events[since:], []
        return taken

    def queue(self, frame: OutFrame) -> None:
        """Have a frame sent after all earlier ones."""
        self.out.append(frame)

    def take_frames(self) -> list[OutFrame]:
        """Return the frames to be sent, in order, and clear the list."""
        taken, self.out = self.out, []
        return taken

    def tick(self, after: int = 0) -> int:
        """Raise our logical time by one, or to the time that follows ``after`` if that is later. Returns it."""
        self.lamport = max(self.lamport, after) + 1
        return self.lamport

    def report_violation(self, peer: Peer, reason: str) -> None:
        """Count a violation of the protocol against a peer, and report it: the 1st, 2nd, 4th, 8th, then ever fewer.

        The name is no proof: any holder of the cluster's key can send frames in another node's name.
        """
        known = self.violations.get(peer.name)
        if known is None:
            known = self.violations[peer.name] = Counter()
        if reason not in known and len(known) >= _MOST_REASONS:
            reason = "other"
        known[reason] += 1
        self.counters["misbehaving"] += 1
        count = known[reason]
        if count & (count - 1) == 0 and (count < 16 or count.bit_length() % 4 == 1):
            self.report(ProtocolViolation(peer.id, peer.name, reason, count))

    def hear_time(self, peer: Peer, lamport: int, now: int) -> bool:
        """Raise our logical time to a peer's; returns False, and reports a violation, if that is implausibly high."""
        ahead = lamport - self.lamport
        settings = self.settings
        if ahead > settings.lamport_step:
            rested = self.leapt_at is None or now - self.leapt_at >= settings.leap_interval
            if ahead > settings.lamport_leap or not rested:
                self.report_violation(peer, "logical time")
                return False
            self.leapt_at = now
        self.lamport = max(self.lamport, lamport)
        return True

    def next_serial(self) -> int:
        """Take the next serial. No serial is used twice."""
        return self.next_serials(1)

    def next_serials(self, count: int) -> int:
        """Take ``count`` successive serials; returns the first."""
        first = self.serial
        self.serial += count
        return first

    def emit(self, kind: int, body: bytes, to: Peer | None = None, urgency: Urgency = Urgency.AT_ONCE) -> int:
        """Queue a frame to one peer or to all; returns its serial."""
        serial = self.next_serial()
        if to is not None and (to.doubted_at is None or kind in MEASURING):
            alone = to.address if to.relay.reached else to.relay.via
            if alone is not None:
                self.out.append(OutFrame(kind, to.id, serial, body, alone))
                return serial
        if to is None and kind not in UNCOUNTED:
            self.sent(1, len(body))
            self.sent_to_all.pings += kind == Kind.PING
        target = NOID if to is None else to.id
        addresses = self.to_all(certain=to is None and kind not in JOINING)
        if to is not None and to.address is not None and addresses != (None,):
            # We doubt the peer's address. But broadcast may not work here, so we use its address as well.
            addresses = (*addresses, to.address)
        self.out += [OutFrame(kind, target, serial, body, address, urgency) for address in dict.fromkeys(addresses)]
        return serial

    def next_trial(self) -> int:
        """Take a number for the next path probe."""
        self.trials = (self.trials + 1) & 0xFFFFFFFF
        return self.trials

    def sent(self, frames: int, size: int) -> None:
        """Count frames that were sent to all nodes; ``size`` is their total in bytes."""
        self.sent_to_all.frames += frames
        self.sent_to_all.bytes += size

    def to_all(self, certain: bool = True) -> tuple[bytes | None, ...]:
        """The addresses that a frame to all nodes is sent to (None: broadcast).

        ``certain``: the receivers are known to get frames by the current route mode. Otherwise every mode is used.
        """
        if self.group is None or self.way is FanOut.BROADCAST:
            return (None,)
        if certain and self.way is FanOut.CHAIN:
            return (self.first_hop,)
        if certain:
            return (self.group,)
        known = () if self.way is FanOut.MULTICAST else tuple(p.address for p in self.sessions.values() if p.address)
        return (None, self.group, *known[:_MOST_KNOWN])

    def doubt_size(self, sessions: Iterable[int]) -> None:
        """These sessions miss many frames, which may be too large for them."""
        self.doubtful.update(sessions)

    def take_doubtful(self) -> list[Peer]:
        """Return the peers that `doubt_size` named since the last call."""
        taken, self.doubtful = self.doubtful, set()
        return [self.sessions[session] for session in taken if session in self.sessions]

    def doubt(self, peer: Peer, now: int) -> None:
        """Broadcast for a while what is meant for this peer, as frames to its address don't seem to arrive.

        A host that sends frames with the peer's source address can make a switch deliver the peer's frames to it.
        """
        if peer.doubted_at is None:
            self.counters["unicast_doubted"] += 1
        peer.doubted_at = now

    def end_doubt(self, peer: Peer, now: int) -> None:
        """Use the peer's address again, if there was no sign against it for ``doubt_interval``."""
        if peer.doubted_at is not None and now - peer.doubted_at > self.settings.doubt_interval:
            peer.doubted_at = None

    def online(self) -> list[Peer]:
        """The peers that are online."""
        return [peer for peer in self.peers.values() if peer.state is PeerState.ONLINE]

    def place(self, peer: Peer) -> None:
        """Add a peer by its session, which is known from now on."""
        self.sessions[peer.session] = peer
        retired = self.retired.pop(peer.session, None)
        if retired is not None and retired.unicast_in is not None:
            peer.unicast_in = retired.unicast_in
        self.placements += 1

    def retire(self, session: int, now: int) -> None:
        """Remove a session that seems to have ended. If it is alive after all, it has to register again, but later."""
        peer = self.sessions.pop(session, None)
        if peer is not None and peer.unicast_in.held:
            peer.unicast_in.end()
        self.retired[session] = Retired(now, -1) if peer is None else Retired(now, peer.replay.highest, peer.unicast_in)
        self.placements += 1
        self.budget.hold(session, "messages", 0)

    def over(self, header: Header, now: int) -> bool:
        """Whether to ignore a frame because its session has ended.

        Old frames of the session are ignored for good, new ones for ``settings.retired_for``.
        """
        retired = self.retired.get(header.session)
        if retired is None:
            return False
        return header.serial <= retired.highest or now - retired.at < self.settings.retired_for

    def begin_anew(self, reason: str) -> None:
        """Ask for a new session, because another copy of this host may have used this one's serials."""
        self.report(Outworn(reason))

    def forget_id(self, name: str, node: int) -> None:
        """Forget that a name has this id."""
        if self.registry.get(name) == node:
            del self.registry[name]

    def remember(self, name: str, node: int) -> None:
        """Record which id a name has, so that the node gets it again. Names that no peer has are forgotten first."""
        if self.registry.get(name) == node:
            return
        for other, known in list(self.registry.items()):
            if known == node:
                del self.registry[other]
        while len(self.registry) >= self.settings.most_names:
            kept = {self.name, *(peer.name for peer in self.peers.values())}
            unused = next((other for other in self.registry if other not in kept), next(iter(self.registry)))
            del self.registry[unused]
        self.registry[name] = node
        self.report(RegistryChanged())
