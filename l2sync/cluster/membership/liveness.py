"""Pings: this node sends its own, and takes peers offline whose pings are missing."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from l2sync.base.deadlines import earliest
from l2sync.cluster.base.events import PeerOffline, PeerOnline, PeerPinged
from l2sync.cluster.base.peer import Peer, PeerState, excludes_of
from l2sync.cluster.base.state import ClusterState
from l2sync.cluster.base.streams import InStream
from l2sync.cluster.delivery.messenger import Messenger
from l2sync.frames import NOID, Bye, Kind, KnownKey, Ping, TreeState
from l2sync.frames.partial_trees import split_patterns

from .pending_peers import PendingPeers

_PING_SOON = 20_000_000
_MOST_KEYS = 16
_MOST_VERSION = 64


class LivenessCallbacks(NamedTuple):
    """What `Liveness` calls in the rest of the cluster."""

    on_meet: Callable[[Peer, int], None]
    """Called for each peer that comes online, or has forgotten us."""
    on_offline: Callable[[Peer, int], None]
    """Called for each peer that goes offline."""
    on_look: Callable[[int], None]
    """Called once in each ping interval, and twice while a peer is silent."""
    vouched: Callable[[Peer], bool]
    """Tells whether other nodes hear a peer that we don't hear."""


class Liveness:
    """Tracks which known peers are online, and pings."""

    def __init__(
        self,
        cluster_state: ClusterState,
        messenger: Messenger,
        pending_peers: PendingPeers,
        callbacks: LivenessCallbacks,
    ) -> None:
        self._callbacks = callbacks
        self.cluster_state = cluster_state
        self.messenger = messenger
        self._pending_peers = pending_peers
        self.trees: tuple[TreeState, ...] = ()
        self.told_trees: tuple[TreeState, ...] | None = None
        """The states of the trees in the last regular ping; None before the first."""
        self.mtu = 0
        self.keys: tuple[KnownKey, ...] = ()
        """The keys that this node has, for its pings."""
        self.version = b""
        """The version of this agent, for its pings."""
        self._told_hears = 0
        self._ping_at: int | None = None
        self._pinged_last = -(1 << 60)
        self._greeting_at = 0
        """When the first ping for the newest peer is due. One that comes before it has met this node is of no use."""
        self._check_at: int | None = None

    def begin(self, now: int) -> None:
        """Begin to check for silent peers, once this node has an id."""
        self._check_at = now + self.cluster_state.settings.ping_interval

    def joined(self, now: int) -> None:
        """Send the first ping of this member. If many nodes are new, it is delayed."""
        crowd = self.cluster_state.settings.crowd
        self._ping_at = now if self._pending_peers.newcomers < crowd else self._ping_soon(now)

    def online(self, peer: Peer, base: int, now: int) -> None:
        """Take a peer online. ``base``: the sequence number where its broadcast stream begins for us."""
        if peer.broadcast_in is None:
            peer.broadcast_in = InStream(base)
        else:  # keep the old stream: the peer won't send again what we have acked
            peer.broadcast_in.jump(base)
        peer.state, peer.met_at, peer.pinged = PeerState.ONLINE, now, False
        peer.seen(now)
        self.cluster_state.view ^= peer.session & 0xFFFFFFFF
        self.messenger.meet(peer)
        self.cluster_state.report(PeerOnline(peer.id))
        self._callbacks.on_meet(peer, now)
        self._ping_at = now if self._ping_at is None else min(self._ping_at, self._ping_soon(now))
        self._greeting_at = self._ping_at

    def _ping_soon(self, now: int) -> int:
        """When to send the next ping after a peer came or went (ns). The delay lets one ping serve several changes."""
        many = len(self.cluster_state.sessions) + self._pending_peers.newcomers
        return max(now, self._pinged_last) + _PING_SOON * (1 + many // self.cluster_state.settings.crowd)

    def offline(self, peer: Peer, reason: str, now: int, orderly: bool = False) -> None:
        """Take a peer offline: await no acks of it, release its locks, and report it. ``orderly``: it said goodbye."""
        if peer.state is not PeerState.ONLINE:
            peer.state = PeerState.OFFLINE
            return
        peer.state = PeerState.OFFLINE
        peer.pinged, peer.trees = False, ()
        self.cluster_state.view ^= peer.session & 0xFFFFFFFF
        self.messenger.forget(peer, now)
        self._callbacks.on_offline(peer, now)
        self.cluster_state.report(PeerOffline(peer.id, peer.session, peer.name, reason, orderly))
        if self._ping_at is not None:  # soon, because locks are granted only when all agree on who is online
            self._ping_at = min(self._ping_at, self._ping_soon(now))

    def ping(self, peer: Peer, message: Ping, now: int) -> None:
        """Handle a ping: it has the peer's MTU, keys and version, and the digests of its trees."""
        self.cluster_state.hear_time(peer, message.lamport, now)
        peer.keys, peer.version = message.keys[:_MOST_KEYS], message.version[:_MOST_VERSION]
        peer.trees, excludes = split_patterns(message.trees)
        peer.pinged, peer.mtu = True, message.mtu
        if excludes and not excludes_of(peer):
            excludes_of(peer).update(excludes)
        if peer.broadcast_in is not None and message.stream > peer.broadcast_in.expected:
            self.messenger.reporter.add(peer, unicast=False)
        self.cluster_state.report(PeerPinged(peer.id))

    def bye(self, peer: Peer, message: Bye, now: int) -> None:
        """Handle a goodbye: the peer goes offline, and its session has ended."""
        self.offline(peer, message.text or "its agent has stopped", now, orderly=True)
        self.cluster_state.retire(peer.session, now)

    def announce(self, trees: tuple[TreeState, ...], now: int) -> None:
        """Set the digests for our pings. If they have changed, ping soon, but only once in ``announce_interval``."""
        if trees != self.trees:
            self.trees = trees
            soon = max(now, self._greeting_at, self._pinged_last + self.cluster_state.settings.announce_interval)
            if self._ping_at is not None:
                self._ping_at = min(self._ping_at, soon)

    def send_ping(self, now: int) -> None:
        """Send a ping to all now, whenever the next one was due."""
        interval = self.cluster_state.settings.ping_interval
        self._pinged_last = now
        self._ping_at = now + interval * 9 // 10 + self.cluster_state.rng.randrange(max(interval // 5, 1))
        if self.cluster_state.id != NOID:
            self.told_trees = self.trees
        self.emit_ping(self.trees + self.messenger.reporter.take(now))

    def emit_ping(self, trees: tuple[TreeState, ...]) -> None:
        """Send a ping with these states of the trees. The time of the next one stays."""
        if self.cluster_state.id != NOID:
            cluster_state, self._told_hears = self.cluster_state, self.cluster_state.hears
            hears = cluster_state.hears.to_bytes((cluster_state.hears.bit_length() + 7) // 8, "little")
            seen = cluster_state.view, cluster_state.heard, hears
            ping = Ping(
                cluster_state.lamport,
                cluster_state.broadcast_next,
                self.mtu,
                trees,
                self.keys,
                *seen,
                self.version,
            )
            self.cluster_state.emit(Kind.PING, ping.pack())

    def _check_peers(self, now: int) -> None:
        interval = self.cluster_state.settings.ping_interval
        # Usually this runs together with our own ping, so that it needs no timer of its own (decision 44).
        silent = any(now - peer.heard_at > interval * 3 // 2 for peer in self.cluster_state.online())
        self._check_at = now + interval // 2 if silent or self._ping_at is None else None
        limit = interval * self.cluster_state.settings.pings_missed
        for peer in list(self.cluster_state.peers.values()):
            silent_for = self.cluster_state.stalls.running_time(peer.last_seen, now)
            if peer.state is PeerState.OFFLINE or silent_for <= limit:
                pass
            elif silent_for > 2 * limit or not self._callbacks.vouched(peer):
                self.offline(peer, f"silent for {limit // 1_000_000} ms", now)
            self.cluster_state.end_doubt(peer, now)
        self._callbacks.on_look(now)
        self._pending_peers.forget(now)

    def handle_timer(self, now: int) -> None:
        """Check for silent peers, and send a ping, if these are due."""
        pings = self._ping_at is not None and self._ping_at <= now
        if pings or (self._check_at is not None and self._check_at <= now):
            self._check_peers(now)
        if pings or (self._ping_at is not None and self.cluster_state.hears != self._told_hears):
            self.send_ping(now)

    def next_deadline(self) -> int | None:
        """When `handle_timer` has to be called next (ns); None if nothing is due."""
        return earliest((self._check_at, self._ping_at))
