"""The table of peers: which session holds which node id."""

from __future__ import annotations

from collections import Counter

from l2sync.base.replay_window import ReplayWindow
from l2sync.cluster.base.peer import NEVER, Peer, PeerState
from l2sync.cluster.base.serials import RoundTrip
from l2sync.cluster.base.state import ClusterState
from l2sync.frames import NOID, Header

from .liveness import Liveness
from .new_name_limit import NewNameLimit
from .pending_peers import PendingPeers


class PeerTable:
    """Adds peers to the table, and gives them ids. No new peer ever replaces one that is alive."""

    def __init__(self, cluster_state: ClusterState, pending_peers: PendingPeers, liveness: Liveness) -> None:
        self.cluster_state = cluster_state
        self._pending_peers = pending_peers
        self._liveness = liveness
        self.new_names = NewNameLimit(cluster_state.settings)

    def enter(self, header: Header, name: str, nonce: bytes, now: int, address: bytes | None) -> Peer | None:
        """Add a session that has echoed our nonce; returns its peer, or None if it isn't admitted.

        It isn't if its id or its name belongs to another live peer, or if a limit is reached.
        """
        if name == self.cluster_state.name:
            return None
        known = self.cluster_state.sessions.get(header.session)
        if known is not None:
            known.came_from(address)
            return known
        holder = self.cluster_state.peers.get(header.src)
        if holder is not None and holder.name != name and holder.state is PeerState.ONLINE:
            return None
        namesakes = [peer for peer in self.cluster_state.sessions.values() if peer.name == name]
        if any(self.speaks(peer, now) for peer in namesakes):
            return None
        # All nodes of other segments come from the address of one bridge. For them only the limits in total hold.
        own = None if header.crossed and address == self._bridge(address) else address
        if self._crowded(own, name):
            return None
        if name not in self.cluster_state.registry and not self.new_names.admits(own, now):
            self.cluster_state.counters["names_refused"] += 1
            return None
        for peer in namesakes:
            self._liveness.offline(peer, "its agent has restarted", now)
            self.cluster_state.retire(peer.session, now)
            self._free_id(peer)
        if holder is not None and holder.name != name:
            self.lose_id(holder, now)
        return self._add(header, name, nonce, now, address) if self._has_room(now) else None

    def needs_another_id(self, node: int, name: str) -> bool:
        """Whether an online peer has this id, and none has this name."""
        online = self.cluster_state.online()
        return any(peer.id == node for peer in online) and all(peer.name != name for peer in online)

    def _add(self, header: Header, name: str, nonce: bytes, now: int, address: bytes | None) -> Peer:
        peer = Peer(
            header.src,
            name,
            header.session,
            nonce,
            RoundTrip(self.cluster_state.settings),
            address=address,
            since=now,
            last_seen=now,
            direct_at=NEVER if header.handed_on else now,
            replay=ReplayWindow(header.serial),
            far=header.crossed,
            near_at=NEVER if header.crossed else now,
        )
        self.cluster_state.place(peer)
        self.cluster_state.peers[peer.id] = peer
        self.cluster_state.remember(name, peer.id)
        self._pending_peers.placed(header.session)
        return peer

    def speaks(self, peer: Peer, now: int) -> bool:
        """Whether a peer was heard so recently that no other session may take over its name."""
        return (
            peer.state is PeerState.ONLINE
            and now - peer.last_seen <= self.cluster_state.settings.ping_interval * 3 // 2
        )

    def _bridge(self, address: bytes | None) -> bytes | None:
        """The address that brings most of the far nodes; ``address`` while there are none."""
        brought = Counter(peer.address for peer in self.cluster_state.online() if peer.far)
        return max(brought, key=lambda one: brought[one], default=address)

    def _crowded(self, address: bytes | None, name: str) -> bool:
        """Whether an Ethernet address already has the most online peers that it may have."""
        if address is None:
            return False
        is_bridge = address == self._bridge(None)
        near = [
            peer
            for peer in self.cluster_state.online()
            if peer.address == address and peer.name != name and not (peer.far and is_bridge)
        ]
        if len(near) < self.cluster_state.settings.most_names_per_address:
            return False
        self.cluster_state.report_violation(near[0], "too many names")
        return True

    def _has_room(self, now: int) -> bool:
        """Make room for one more session if the table is full: remove the peer that has been offline longest.

        Returns False if all peers are online.
        """
        settings, sessions = self.cluster_state.settings, self.cluster_state.sessions
        if len(sessions) < settings.most_peers:
            return True
        gone = [peer for peer in sessions.values() if peer.state is PeerState.OFFLINE]
        if not gone:
            self.cluster_state.counters["peers_refused"] += 1
            return False
        oldest = min(gone, key=lambda peer: peer.last_seen)
        self.dismiss(oldest, now)
        return True

    def dismiss(self, peer: Peer, now: int) -> None:
        """Remove an offline peer from the table."""
        self.cluster_state.retire(peer.session, now)
        self._free_id(peer)

    def follow(self, peer: Peer, node: int, now: int) -> bool:
        """Give a peer the id that it sends with; returns False if an online peer holds that id."""
        if peer.id == node:
            return True
        holder = self.cluster_state.peers.get(node)
        if holder is not None and holder.state is PeerState.ONLINE:
            return False
        if holder is not None:
            self.lose_id(holder, now)
        self.rename(peer, node, now)
        return True

    def lose_id(self, peer: Peer, now: int) -> None:
        """Take a peer's id away, because another holds it. Its session stays known: it may go on under a new id."""
        self._liveness.offline(peer, "it is joining the cluster again", now)
        self._free_id(peer)
        peer.id = NOID

    def _free_id(self, peer: Peer) -> None:
        if self.cluster_state.peers.get(peer.id) is peer:
            del self.cluster_state.peers[peer.id]

    def rename(self, peer: Peer, node: int, now: int) -> None:
        """Give a peer another id. It goes offline, and has to come online again under the new one."""
        self._liveness.offline(peer, "it has joined again with another id", now)
        self._free_id(peer)
        peer.id, peer.since = node, now
        self.cluster_state.peers[node] = peer
        self.cluster_state.remember(peer.name, node)
