"""A peer as this node knows it. Each of its fields is written by one module: the others call a method."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum, auto

from l2sync.base.replay_window import ReplayWindow
from l2sync.frames import KnownKey, TreeState

from .serials import RangeSet, RoundTrip
from .streams import EpochStream, InStream

NEVER = -(1 << 60)
"""A time (ns) long before all others."""


class PeerState(Enum):
    """The state of a peer. REGISTERING: it has proved to be alive, but the two have not finished registering."""

    REGISTERING = auto()
    ONLINE = auto()
    OFFLINE = auto()


@dataclass(slots=True)
class OwedAcks:
    """What this node has received of a peer and not acked."""

    serials: RangeSet = field(default_factory=RangeSet)
    due_at: int | None = None
    """When the next ack is due (ns); None if nothing is to be acked."""
    oldest_at: int = 0
    """When the oldest of these frames arrived (ns)."""
    registration: bool = False
    """Whether the peer waits for the answer to its register."""
    repeats: int = 0
    """Fragments in a row that it sent again although we had received them."""
    repeated_at: int = 0
    """When that series began (ns)."""

    def owe(self, serial: int, now: int, due: int) -> None:
        """A frame has come that is to be acked by ``due`` (ns)."""
        self.serials.add(serial)
        if self.due_at is None:
            self.oldest_at, self.due_at = now, due
        self.due_at = min(self.due_at, due)

    def hurry(self, now: int) -> None:
        """If an ack is due, it is due now."""
        if self.due_at is not None:
            self.due_at = min(self.due_at, now)

    def owe_registration(self) -> None:
        """The peer waits for the answer to its register."""
        self.registration = True

    def registered(self) -> None:
        """Its register was answered."""
        self.registration = False

    def settle(self) -> None:
        """Everything was acked, or nothing has to be any more."""
        self.serials, self.due_at, self.registration = RangeSet(), None, False


@dataclass(slots=True)
class Relaying:
    """Who relays frames of a peer, and frames to it. `RelayChain` writes the successors, `RelayRoutes` the rest."""

    after: int | None = None
    """The id of the node that we pass its broadcast frames on to, in a relay chain."""
    bulk_after: int | None = None
    """The same for its bulk data alone."""
    hears: int = 0
    """Bit mask of the node ids that it hears directly."""
    reached: bool = True
    """Whether it hears us directly."""
    via: bytes | None = None
    """If it doesn't: the address of the relay for frames to it, if one is known."""
    by_us: bool = False
    """Whether this node relays its broadcast frames, because some nodes don't hear it."""


@dataclass(slots=True, eq=False)
class Peer:
    """Another node in one of its sessions. Times are in ns. ``trees`` holds the digests of its last ping.

    ``since`` is when it took its id. ``address`` is its Ethernet address.
    """

    id: int
    name: str
    session: int
    nonce: bytes
    roundtrip: RoundTrip
    state: PeerState = PeerState.REGISTERING
    address: bytes | None = None
    since: int = 0
    last_seen: int = 0
    pinged: bool = False
    told: int = 0
    """The next sequence number of its broadcast stream, as its acks state it."""
    mtu: int = 0
    _excludes: dict[int, bytes] = field(default_factory=dict, init=False)
    trees: tuple[TreeState, ...] = ()
    keys: tuple[KnownKey, ...] = ()
    """The keys that it knows. It encrypts with the first one."""
    version: bytes = b""
    """The version of its agent, as its pings state it."""
    replay: ReplayWindow = field(default_factory=ReplayWindow)
    broadcast_in: InStream | None = None
    unicast_in: EpochStream = field(default_factory=EpochStream)
    owed_base: int = 0
    unicast_next: int = 0
    acks: OwedAcks = field(default_factory=OwedAcks)
    doubted_at: int | None = None
    """When we last had a sign that frames to its address don't reach it (ns). Such a peer is sent broadcasts."""

    heard: int = 0
    """The number of its broadcast frames that arrived since it came online."""
    heard_at: int = 0
    trials: dict[int, list[int]] = field(default_factory=dict)
    """For each of its latest path probes: the frames that arrived by each path, and the size of the largest (bytes)."""
    behind_at: int | None = None
    """When it was last challenged because it reuses serials (ns)."""
    met_at: int = 0
    """When it came online (ns)."""
    direct_at: int = NEVER
    """When a frame last came from it directly, without a relay (ns)."""
    far: bool = False
    """Whether a bridge brings its frames, because it is on another segment."""
    near_at: int = NEVER
    """When a frame last came from it without a bridge (ns)."""
    relay: Relaying = field(default_factory=Relaying)
    view: int | None = None
    """The checksum of the nodes that it has online, to be compared with `ClusterState.view`."""
    view_serial: int = -1

    def came_from(self, address: bytes | None) -> None:
        """A frame came from it at this Ethernet address; None if the frame does not tell."""
        self.address = address or self.address

    def came_by(self, bridge: bool, now: int, patience: int) -> None:
        """A frame came from it, by a bridge or without one.

        Anybody on the segment can mark a frame as a bridge does. So a near peer is far only after ``patience`` (ns)
        without a frame that is not marked.
        """
        if not bridge:
            self.near_at, self.far = now, False
        elif now - self.near_at > patience:
            self.far = True

    def seen(self, now: int) -> None:
        """The peer is alive."""
        self.last_seen = now

    @property
    def rtt_ns(self) -> int | None:
        return self.roundtrip.smoothed

    @property
    def streams(self) -> tuple[InStream | EpochStream, ...]:
        """The streams that we receive from it."""
        return (self.unicast_in,) if self.broadcast_in is None else (self.unicast_in, self.broadcast_in)

    @property
    def unfinished(self) -> int:
        """Bytes buffered here for its incomplete messages."""
        return sum(stream.held for stream in self.streams)


def excludes_of(peer: Peer) -> dict[int, bytes]:
    """By tag: the patterns of the trees of which a peer has only a part. They don't change within a session."""
    return peer._excludes  # noqa: SLF001 - a public field would be an exported name
