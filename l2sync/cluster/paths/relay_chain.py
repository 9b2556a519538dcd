"""The relay chain: frames to all go from node to node, where neither broadcast nor multicast works (decision 39).

The sender tells each node which node comes next in its chain. Nodes pass frames on unchanged, as the sender encrypted
them. Each node passes on a serial only once, so that even a wrong chain ends.

A bulk chain carries only the data of batches, through their receivers. It is used where the link copies frames to each
node, where multicast is limited, and to spare a slow host.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from itertools import pairwise

from l2sync.base.time_units import SECOND
from l2sync.cluster.base.component import Component
from l2sync.cluster.base.peer import Peer, PeerState
from l2sync.cluster.base.route_modes import UNCOUNTED, FanOut
from l2sync.cluster.base.state import ClusterState
from l2sync.cluster.delivery.messenger import Messenger
from l2sync.frames import NOID, Chain, Header, Kind, Message
from l2sync.frames.path_probe import BULK_ONLY

from .bulk_chains import BulkChains

_CHECK_MTU = 2 * SECOND
"""How often the path MTU is probed while bulk data flows (ns). `Reachability` doesn't count those frames."""


class RelayChain(Component):
    """The relay chain of this node's frames, and this node's place in the chains of others."""

    messages = (Chain,)

    def __init__(self, cluster_state: ClusterState, messenger: Messenger) -> None:
        self.cluster_state = cluster_state
        self.messenger = messenger
        self.bulk = BulkChains()
        self._check_mtu_at = 0
        self._told: dict[int, int] = {}
        self._way = cluster_state.way
        """The route mode that the chain was last made for."""
        self._current = True
        """Whether the chain was made for the peers that are online now."""

    def order(self) -> list[Peer]:
        """The peers in the order of our chain: by node id, starting after ours.

        So the chains of different senders begin at different nodes, and share the work.
        """
        reachable = [peer for peer in self.cluster_state.online() if peer.address is not None]
        return sorted(reachable, key=lambda peer: (peer.id - self.cluster_state.id) % 0x10000)

    def handle_timer(self, now: int) -> None:
        """Make the chain anew if the route mode or the set of online peers has changed.

        After a change of the route mode, unacked messages are sent again at once: the old one may have lost them.
        """
        changed, self._way = self._way is not self.cluster_state.way, self.cluster_state.way
        if changed:
            self.messenger.tracker.resend_now(now)
        if changed or not self._current:
            self._current = True
            self._update(now)

    def next_deadline(self) -> int | None:
        """When `handle_timer` has to be called next (ns); None if the chain is as it should be."""
        return None if self._way is self.cluster_state.way and self._current else 0

    def _update(self, now: int) -> None:
        """Tell each peer its successor in our chain, if that has changed."""
        in_use = self.cluster_state.way is FanOut.CHAIN
        if not in_use and not self._told:
            return
        order = self.order() if in_use else []
        follows = {peer.session: after.id for peer, after in pairwise(order)}
        self._tell(self.cluster_state.online(), follows, now)
        if not in_use:
            self._told.clear()
        self.cluster_state.first_hop = order[0].address if order else None

    def _tell(self, peers: list[Peer], follows: Mapping[int, int], now: int) -> None:
        for peer in peers:
            after = follows.get(peer.session, NOID)
            if self._told.get(peer.session, NOID) != after:
                self._told[peer.session] = after
                self.messenger.send(Kind.CHAIN, Chain(after).pack(), now, peer)

    def route_bulk(
        self, receivers: Collection[int], wanting: Collection[int], now: int, first: Collection[int] = ()
    ) -> list[list[Peer]]:
        """Set up chains for data to these nodes, and return them; none if the data has to go to all.

        The nodes in ``first`` come before the others.
        """
        peers = sorted(self._by_unicast(receivers), key=lambda peer: peer.id not in first)
        if not (chains := self.bulk.plan(peers, now)):
            return []
        follows = {peer.session: after.id | BULK_ONLY for chain in chains for peer, after in pairwise(chain)}
        self._tell(peers, follows, now)
        self.bulk.on_sent(chains, wanting, now)
        self._check_mtu(peers, now)
        return chains

    def route_copies(self, receivers: Collection[int], now: int) -> list[list[Peer]]:
        """As `route_bulk`, but each node gets a copy of its own, and passes nothing on."""
        peers = self._by_unicast(receivers)
        if not all(peer.relay.reached for peer in peers):
            return []
        self._tell(peers, {}, now)
        self._check_mtu(peers, now)
        return [[peer] for peer in peers]

    def _check_mtu(self, peers: list[Peer], now: int) -> None:
        if now >= self._check_mtu_at:
            self._check_mtu_at = now + _CHECK_MTU
            self.cluster_state.doubt_size(peer.session for peer in peers)

    def _by_unicast(self, receivers: Collection[int]) -> list[Peer]:
        """These nodes in their order; none if bulk chains can't be used for them."""
        peers = [peer for peer in self.order() if peer.id in receivers]
        is_doubted = not self.cluster_state.underlay.is_routed and any(peer.doubted_at is not None for peer in peers)
        return [] if self.cluster_state.way is FanOut.CHAIN or is_doubted else peers

    def met(self, peer: Peer, now: int) -> None:
        """A peer that is online again has forgotten what it was told."""
        self._forget(peer)

    def left(self, peer: Peer, now: int) -> None:
        """Take a peer out of the chain."""
        self._forget(peer)

    def _forget(self, peer: Peer) -> None:
        self._told.pop(peer.session, None)
        self.bulk.forget(peer.id)
        peer.relay.after = peer.relay.bulk_after = None
        self._current = False

    def deliver(self, peer: Peer, message: Message, now: int) -> None:
        """Handle a peer's message that names our successor in its chain."""
        if not isinstance(message, Chain):
            return
        peer.relay.after = peer.relay.bulk_after = None
        if message.next == NOID:
            return
        if (after := message.next & ~BULK_ONLY) == self.cluster_state.id:
            self.cluster_state.report_violation(peer, "chain")
        elif message.next & BULK_ONLY:
            peer.relay.bulk_after = after
        else:
            peer.relay.after = after

    def hand_on(self, header: Header) -> bytes | None:
        """The address to pass an authenticated frame on to; None if it isn't to be passed on, or was before."""
        if header.dst != NOID or header.kind in UNCOUNTED:
            return None
        sender = self.cluster_state.sessions.get(header.session)
        if sender is None or sender.relay.after is None or sender.state is not PeerState.ONLINE:
            return None
        return self.successor(sender, sender.relay.after) if sender.replay.fresh(header.serial) else None

    def successor(self, sender: Peer, node: int | None) -> bytes | None:
        """The address of the node that a sender has named as the next; None if frames can't be passed on to it."""
        after = None if node is None else self.cluster_state.peers.get(node)
        return None if after is None or after is sender or after.state is not PeerState.ONLINE else after.address
