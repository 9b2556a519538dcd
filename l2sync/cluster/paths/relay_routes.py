"""Relays between nodes that don't hear each other (decision 68). The rest of the program sees a full mesh.

Each node lists in its pings the nodes that it hears directly. So all nodes know who hears whom, and compute the same
tree for each sender: first the nodes that hear it, then those that hear one of these. The inner nodes of a tree relay
that sender's frames, unchanged but for a mark, and each serial once. Only frames of online members are relayed.

Nobody can check a member's list. So the work and the frames that it can cause are limited, whatever it contains.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import reduce
from itertools import islice
from operator import xor

from l2sync.base.time_units import MS, SECOND
from l2sync.cluster.base.component import Component
from l2sync.cluster.base.events import HearingChanged
from l2sync.cluster.base.peer import Peer, PeerState
from l2sync.cluster.base.route_modes import FanOut
from l2sync.cluster.base.state import ClusterState
from l2sync.frames import NOID, Header, Kind, Message, Ping

MAX_IDS = 256
"""Only ids below this are listed. Higher ones count as heard. Ids are given from 0 on, so few clusters have any."""
MOST_BETWEEN = 4
"""The most relays for one sender, and so the most extra copies of each of its frames on the segment."""
_REST = MS // 100
"""The wait before the next plan (ns), for each step of the last one. That is about 50 times what the step cost."""
_KNOWN_FOR = SECOND
"""The time (ns) after which every node that can hear a new peer has heard it."""
_EVERY = 200 * MS
_SAID_AFTER = 5 * SECOND
_CAUSES = "check for client isolation, a private VLAN, or a cable that works one way"
_MOST_SAID = 5
Tree = Mapping[int, int]
"""The relay tree of one sender: for the id of the sender and of each relay, a bit mask of the ids that it reaches."""


def bits(mask: int) -> Iterator[int]:
    """The positions of the set bits, in ascending order."""
    while mask:
        low = mask & -mask
        yield low.bit_length() - 1
        mask ^= low


def hearers(everybody: int, deaf: Mapping[int, int]) -> dict[int, int]:
    """For each node, the mask of the ids that hear it. ``everybody``: the mask of all ids. ``deaf``: for each node, the
    mask of the ids that it does not hear.

    The time does not depend on the masks: they become rows of digits, which are then read by column.
    """
    size = everybody.bit_length()
    heard = (everybody & ~deaf.get(node, 0) if everybody >> node & 1 else 0 for node in reversed(range(size)))
    digits = "".join(format(mask, f"0{size}b") for mask in heard)
    return {node: int(digits[size - 1 - node :: size], 2) for node in bits(everybody)}


def spread(source: int, everybody: int, heard_by: Mapping[int, int]) -> tuple[Tree, int]:
    """Compute the relay tree of one sender, with the shortest paths; returns it, and the number of steps that it took.

    Nodes with the same input compute the same tree. It has at most `MOST_BETWEEN` relays. Nodes that would need more
    are left out. So each node is examined at most `MOST_BETWEEN` + 1 times.
    """
    tree: dict[int, int] = {}
    looks = 0
    missing, last = everybody & ~(1 << source), [source]
    while missing and last:
        reached = 0
        while missing and len(tree) <= MOST_BETWEEN:  # the source is in the tree too, but is no relay
            # Take the node that reaches most first, so that few relays are needed.
            reach = [(heard_by[node] & missing).bit_count() for node in last]
            looks += len(last)
            if not (most := max(reach)):
                break
            best = last[reach.index(most)]
            tree[best] = new = heard_by[best] & missing
            reached |= new
            missing &= ~new
        last = list(bits(reached)) if missing else []
    return tree, looks


def trees(everybody: int, heard_by: Mapping[int, int]) -> tuple[dict[int, Tree], int]:
    """Compute the relay trees of all senders; returns them by id, and the number of steps that they took."""
    found = {source: spread(source, everybody, heard_by) for source in bits(everybody)}
    return {source: tree for source, (tree, _) in found.items()}, sum(looks for _, looks in found.values())


class RelayRoutes(Component):
    """Tracks which nodes hear each other, and tells which frames this node has to relay, and where to."""

    messages = (Ping,)

    def __init__(self, cluster_state: ClusterState) -> None:
        self.cluster_state = cluster_state
        self._known = 0
        """Bit mask of the ids that have been online for `_KNOWN_FOR`, and so should be heard by all."""
        self._deaf: dict[int, int] = {}
        """For each node that misses some: a bit mask of the ids that it doesn't hear directly."""
        self._trees: dict[int, Tree] = {}
        self._apart: dict[int, int] = {}
        """By session: since when the ids that it lists belong to other nodes there than here (ns)."""
        self._own = NOID
        self._dirty = False
        self._next_plan = 0
        self._told = ""
        self._said: tuple[str, int] = ("", 0)
        self._logged = ""

    # --- who hears whom ---------------------------------------------------------------------------

    def look(self, now: int) -> None:
        """Update the nodes that this one hears directly. Called once or twice in each ping interval."""
        settings = self.cluster_state.settings
        online = [peer for peer in self.cluster_state.online() if peer.id < MAX_IDS]
        heard = [peer for peer in online if now - peer.direct_at < settings.ping_interval * 2]
        hears = sum(1 << peer.id for peer in heard)
        self.cluster_state.heard = reduce(xor, (peer.session for peer in heard), 0) & 0xFFFFFFFF
        known = sum(1 << peer.id for peer in online if now - peer.met_at >= _KNOWN_FOR)
        known |= 1 << self.cluster_state.id if self.cluster_state.id < MAX_IDS else 0
        if self._deaf and known != self._known:  # the plan covers only the known nodes
            self._dirty = True
        self._known = known
        self.cluster_state.hears = hears
        if self._own != self.cluster_state.id:
            self._own = self.cluster_state.id
            self._deaf.clear()
            self._dirty = True
        self._note(self.cluster_state.id, hears)
        self._say(now)

    def receive(self, peer: Peer, message: Message, header: Header, now: int) -> None:
        """A ping lists the nodes that its sender hears directly."""
        if isinstance(message, Ping):
            self.pinged(peer, message, now)

    def pinged(self, peer: Peer, message: Ping, now: int) -> None:
        """Handle a ping's list of the nodes that the peer hears directly."""
        peer.relay.hears = hears = int.from_bytes(message.hears[: MAX_IDS // 8], "little")
        if message.view == self.cluster_state.view or self._means_the_same(peer, message):
            self._apart.pop(peer.session, None)
        elif now - self._apart.setdefault(peer.session, now) >= _KNOWN_FOR:
            # Two nodes that never heard each other may have the same id. So ignore the list, except for our own id.
            hears &= 1 << self.cluster_state.id
        self._note(peer.id, hears)

    def _means_the_same(self, peer: Peer, message: Ping) -> bool:
        """Whether the ids in a peer's list belong to the same nodes here, as far as this node can tell."""
        heard = 0
        for node in bits(peer.relay.hears):
            known = self.cluster_state.peers.get(node)
            if known is None and node != self.cluster_state.id:
                return True
            heard ^= self.cluster_state.session if known is None else known.session
        return heard & 0xFFFFFFFF == message.heard

    def met(self, peer: Peer, now: int) -> None:
        """Begin anew with a peer."""
        self._changed(peer)

    def left(self, peer: Peer, now: int) -> None:
        """Plan without this peer."""
        peer.relay.hears = 0
        self._changed(peer)

    def _changed(self, peer: Peer) -> None:
        """Reset what is known of a peer that came online or went offline."""
        peer.relay.reached, peer.relay.via, peer.relay.by_us = True, None, False
        self._apart.pop(peer.session, None)
        if self._deaf or self._trees:
            self._deaf.pop(peer.id, None)
            self._dirty = True

    def vouched(self, peer: Peer) -> bool:
        """Whether another online node hears a peer that we don't hear.

        Only those count that we have heard for longer than the peer. When a segment splits, all nodes of the other side
        fall silent at once, and the last words of each say that it hears the others.
        """
        since = peer.last_seen + self.cluster_state.settings.ping_interval * 3 // 2
        others = (other for other in self.cluster_state.online() if other is not peer and other.last_seen >= since)
        return any(other.relay.hears >> peer.id & 1 for other in others)

    def _note(self, node: int, hears: int) -> None:
        # A new node has yet to hear the others, so nothing follows from what it misses.
        deaf = self._known & ~hears & ~(1 << node) if node < MAX_IDS and self._known >> node & 1 else 0
        if self._deaf.get(node, 0) != deaf:
            self._dirty = True
            if deaf:
                self._deaf[node] = deaf
            else:
                del self._deaf[node]

    def told(self) -> str:
        """For the status: which nodes don't hear each other, as of the last plan; "" if all do."""
        return self._told

    def _tell(self, deaf: Mapping[int, int], heard_by: Mapping[int, int]) -> str:
        lines = list(islice(self._lines(deaf, heard_by), _MOST_SAID + 1))
        if not lines:
            return ""
        more = "; and others" if len(lines) > _MOST_SAID else ""
        return f"{'; '.join(sorted(lines[:_MOST_SAID]))}{more} ({self._why()})"

    def _lines(self, deaf: Mapping[int, int], heard_by: Mapping[int, int]) -> Iterator[str]:
        left = dict(deaf)
        for node in left:
            # Each reported pair is removed from both masks, so that it is reported only once.
            while mutual := left[node] & ~heard_by[node]:
                group, common = 1 << node, mutual
                while common:
                    other = (common & -common).bit_length() - 1
                    group |= 1 << other
                    common &= left[other] & ~heard_by[other]
                for one in bits(group):
                    left[one] &= ~group
                yield f"{self._names(bits(group))} do not hear each other"
        for node in left:
            if left[node]:
                yield f"{self._names([node])} does not hear {self._names(bits(left[node]))}"

    def _why(self) -> str:
        between = {parent for source, tree in self._trees.items() for parent in tree if parent != source}
        if not between:
            return _CAUSES
        names = self._names(between)
        return f"{_CAUSES}; meanwhile relayed by {names}"

    def _names(self, nodes: Iterable[int]) -> str:
        known = {
            self.cluster_state.id: self.cluster_state.name,
            **{node: peer.name for node, peer in self.cluster_state.peers.items()},
        }
        names = sorted(known[node] for node in nodes if node in known)
        if len(names) > _MOST_SAID:
            return f"{', '.join(names[:_MOST_SAID])} and {len(names) - _MOST_SAID} more"
        return " and ".join(filter(None, (", ".join(names[:-1]), names[-1] if names else "")))

    def _say(self, now: int) -> None:
        """Report a change for the log, once it has lasted for `_SAID_AFTER`."""
        text = self.told()
        if text != self._said[0]:
            self._said = (text, now)
        elif text != self._logged and now - self._said[1] >= _SAID_AFTER:
            self._logged = text
            self.cluster_state.report(HearingChanged(text))

    # --- relaying ---------------------------------------------------------------------------------

    def handle_timer(self, now: int) -> None:
        """Compute the relay trees anew, if the lists have changed and the last plan is old enough."""
        if self._dirty and now >= self._next_plan:
            self._dirty, self._next_plan = False, now + _EVERY
            self._plan()

    def next_deadline(self) -> int | None:
        """When `handle_timer` has to be called next (ns); None if nothing is due."""
        return self._next_plan if self._dirty else None

    def _plan(self) -> None:
        own, peers = self.cluster_state.id, self.cluster_state.online()
        everybody = self._known & (1 << own | sum(1 << peer.id for peer in peers))
        deaf = {node: unheard for node in bits(everybody) if (unheard := self._deaf.get(node, 0) & everybody)}
        heard_by = hearers(everybody, deaf) if deaf else {}
        self._trees, looks = trees(everybody, heard_by) if deaf else ({}, 0)
        self._next_plan += looks * _REST
        self._told = self._tell(deaf, heard_by)
        for peer in peers:
            peer.relay.by_us = own in self._trees.get(peer.id, {})
            after = self._after(own, peer.id)
            peer.relay.reached = after == peer.id or not self._trees or not everybody >> peer.id & 1
            peer.relay.via = self._address(after)

    def _after(self, source: int, target: int) -> int | None:
        """The id to which this node relays frames from ``source`` to ``target``; None if it doesn't relay them."""
        tree = self._trees.get(source, {})
        while (before := next((node for node, after in tree.items() if after >> target & 1), None)) is not None:
            if before == self.cluster_state.id:
                return target
            target = before
        return None

    def onward(self, header: Header) -> Sequence[bytes | None]:
        """The addresses (None: broadcast) to which an authenticated frame is to be relayed.

        If the frame is for another node, nothing else is done with it here, so its serial is marked as seen.
        """
        sender = self.cluster_state.sessions.get(header.session)
        if sender is None or not self._trees or sender.state is not PeerState.ONLINE:
            return ()
        if header.dst == self.cluster_state.id or not sender.replay.fresh(header.serial):
            return ()
        if header.dst == NOID:
            return self._to_all(sender) if sender.relay.by_us and header.kind != Kind.PROBE else ()
        after = self._after(sender.id, header.dst)
        if after is None:
            return ()
        sender.replay.admit(header.serial)
        return (self._address(after),)

    def _to_all(self, sender: Peer) -> Sequence[bytes | None]:
        after = list(bits(self._trees.get(sender.id, {}).get(self.cluster_state.id, 0)))
        if len(after) == 1 or self.cluster_state.way is FanOut.CHAIN:
            return tuple(map(self._address, after))
        return self.cluster_state.to_all()

    def _address(self, node: int | None) -> bytes | None:
        peer = self.cluster_state.peers.get(node) if node is not None else None
        return peer.address if peer is not None else None
