"""What the components of one node share: the cluster, the trees, the effects to carry out, the counters."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from enum import IntEnum, IntFlag
from random import Random

from l2sync.base.time_units import SECOND
from l2sync.cluster import Cluster, LockEntry, Peer, PeerState, SelfState
from l2sync.cluster.base.peer import excludes_of
from l2sync.cluster.lock.lock_table import is_stand_in
from l2sync.frames import (
    ALL_FEATURES,
    Ask,
    Feature,
    Kind,
    LocalError,
    Payload,
    TreeNote,
    TreeState,
    features_in,
    note_in,
    pack_updtree,
)
from l2sync.frames.ping_extensions import PARTIAL_TREES
from l2sync.modtree import TreePath
from l2sync.node.api import Effect, NodeSettings, Notify
from l2sync.node.tree.shared_tree import SharedTree

from .size_limited import portions

_PATIENCE = 30 * SECOND
"""How long (ns) a peer may take to announce its trees. After that, nobody waits for it any more."""
_ASKS_PER_MESSAGE = 1000
_ASK_BYTES = 256 << 10
"""Limit in bytes of the paths that one message asks for."""


class TreeReadiness(IntEnum):
    """The state of a tree at its node, as pings announce it."""

    READY = 0
    PAUSED = 1
    SCANNING = 2
    HELD = 3
    """A user has to decide about the whole tree. All other nodes pause it as well."""


class TreeFlag(IntFlag):
    """Further facts about a tree that pings announce, in the same number as its state."""

    LOST = 0x08
    """The node has lost its index of the tree, and has not been in sync since."""
    RECEIVES = 0x10
    """The tree takes changes and sends none."""
    SENDS = 0x20
    """The tree sends changes and takes none."""
    APART = 0x40
    """The node's files differ from the tree that it announces."""
    KEEPS = 0x80
    """The node holds deletions, while the rest of the tree goes on."""


def readiness(state: TreeState) -> int:
    """The state of a tree at its node, without the flags: a `TreeReadiness`."""
    return state.state & 0x07


def exclusion(peer: Peer, shared: SharedTree) -> TreeNote | None:
    """A peer's note on a tree if it has other options or an unusable part, or is paused by a user; else None."""
    note = note_in(peer.trees, shared.note_tag)
    if note.options == shared.setup.options and can_compare_parts(peer, shared):
        return None if note.paused_until is None else note
    return note if any(state.tree == shared.name_tag for state in peer.trees) else None


def can_compare_parts(peer: Peer, shared: SharedTree) -> bool:
    """False if this node is partial and the peer too old for that, or if the peer's part is one too many."""
    return shared.parts.has_room_for(peer) and (not shared.setup.exclude or PARTIAL_TREES in features_in(peer.trees))


@dataclass(slots=True)
class Context:
    """The shared state of one node. It does nothing by itself."""

    name: str
    cluster: Cluster
    trees: dict[str, SharedTree]
    settings: NodeSettings
    rng: Random
    effects: list[Effect] = field(default_factory=list)
    counters: Counter[str] = field(default_factory=Counter)
    wall: int | None = None
    """The time of day in seconds since 1970, as it was last set; None: never."""
    wall_told: int = 0
    """When the time of day was set (ns)."""
    now: int = 0
    """The time (ns) of the call to the node that is at work."""
    timed_at: int = 0
    """The time (ns) of the last `handle_timer`. Deadlines count from here, so asking for them does not move them."""
    features: Feature = ALL_FEATURES
    """The features that this node announces. Tests set fewer before the start, to stand for an older agent."""
    settings_digest: int = 0
    """What pings say of the agent's shared tree settings, from the next call on; 0: nothing."""
    _acquainted: bool = False
    by_tag: dict[int, SharedTree] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.by_tag = {shared.tag: shared for shared in self.trees.values()}

    def by_name_tag(self, tag: int) -> SharedTree | None:
        """The tree with this `SharedTree.name_tag`; None if there is none."""
        return next((shared for shared in self.trees.values() if shared.name_tag == tag), None)

    def day(self, now: int) -> int | None:
        """The time of day at ``now`` in seconds since 1970; None if it was never set."""
        return None if self.wall is None else self.wall + max(0, now - self.wall_told) // 1_000_000_000

    def emit(self, effect: Effect) -> None:
        self.effects.append(effect)

    def notify(self, event: str, level: str = "info", **fields: object) -> None:
        self.effects.append(Notify(event, level, fields))

    def send_about(self, shared: SharedTree, payload: Payload, now: int, peer: int | None) -> None:
        """Send a message about a tree that belongs to no batch, to one peer or to all (None)."""
        self.cluster.send(Kind.UPDTREE, pack_updtree(shared.tag, 0, payload), now, peer)

    def ask_for(self, shared: SharedTree, items: Iterable[tuple[TreePath, bool]], now: int, peer: int) -> None:
        """Ask a peer for the entries of paths. True beside a path: also for all below it."""
        for run in portions(items, lambda item: len(item[0]), _ASKS_PER_MESSAGE, _ASK_BYTES):
            self.send_about(shared, Ask(run), now, peer)

    def report_violation(self, session: int, kind: int, error: Exception) -> None:
        """Count a message that no correct node sends, and note which session sent it."""
        reason = getattr(error, "reason", "message")
        self.counters[f"bad_{reason}"] += 1
        if not isinstance(error, LocalError):
            self.cluster.report_violation(session, f"{reason} {Kind(kind).name.lower()}")

    def name_of(self, peer: int) -> str:
        known = self.cluster.peers.get(peer)
        return known.name if known is not None else f"node {peer}"

    def holder(self, lock: LockEntry) -> str:
        """The name of the node that holds or wants this lock."""
        if is_stand_in(lock):
            return "an offline node"
        if (known := self.cluster.cluster_state.sessions.get(lock.session)) is None:
            return self.name if lock.session == self.cluster.session else self.name_of(lock.node)
        return known.name

    def online(self) -> Iterator[Peer]:
        return (peer for peer in self.cluster.peers.values() if peer.state is PeerState.ONLINE)

    def supports(self, peer: Peer, feature: Feature) -> bool:
        """Whether a peer announces a feature. False before its first ping, and if it is offline."""
        return feature in features_in(peer.trees)

    def acquainted(self) -> bool:
        """Whether all nodes that were online when this one joined have announced their trees.

        Until then one of them might be the original that this node is a copy of.
        """
        if not self._acquainted and self.cluster.membership.state is SelfState.MEMBER:
            self._acquainted = any(self.online()) and not self.awaits_trees()
        return self._acquainted

    def awaits_trees(self) -> bool:
        """Whether a peer came online lately and has yet to announce its trees. A correct one does so once a second."""
        for peer in self.cluster.peers.values():
            if not peer.pinged and peer.state is PeerState.ONLINE and self.now - peer.met_at < _PATIENCE:
                return True
        return False

    def knows_company(self) -> bool:
        """Whether this node has joined, and all online peers have announced their trees."""
        return self.cluster.membership.state is SelfState.MEMBER and all(peer.pinged for peer in self.online())

    def sharing(self, shared: SharedTree) -> Iterator[tuple[Peer, TreeState]]:
        """The online peers that have this tree, each with the state that it last announced. See `exclusion`."""
        tag, online, is_partial = shared.tag, PeerState.ONLINE, bool(shared.setup.exclude.text)
        for peer in self.cluster.peers.values():
            if peer.state is online and (not (is_partial or excludes_of(peer)) or can_compare_parts(peer, shared)):
                for state in peer.trees:
                    if state.tree == tag and (not readiness(state) or exclusion(peer, shared) is None):
                        yield peer, state

    def is_syncing_with(self, shared: SharedTree, session: int) -> bool:
        """Whether a session is online, and syncs a tree with this node or has yet to announce its trees."""
        if (peer := next((peer for peer in self.online() if peer.session == session), None)) is None:
            return False
        return not peer.pinged or any(other is peer for other, _ in self.sharing(shared))

    def comparable(self, shared: SharedTree) -> Iterator[tuple[Peer, TreeState]]:
        """As `sharing`, for those who compare digests or counts: see `PeerParts.comparable`."""
        return ((peer, shared.parts.comparable(peer, state)) for peer, state in self.sharing(shared))

    def absent(self) -> set[str]:
        """The nodes that this one has met, and that are not online."""
        return self.cluster.cluster_state.registry.keys() - {self.name, *(peer.name for peer in self.online())}

    def trees_of(self, peer: Peer) -> Iterator[tuple[SharedTree, TreeState]]:
        """The trees of this node that a peer has announced, each with its state there."""
        return ((self.by_tag[state.tree], state) for state in peer.trees if state.tree in self.by_tag)

    def left_out(self, shared: SharedTree) -> list[tuple[Peer, TreeState]]:
        """The online peers that `sharing` leaves out, each with its state of this tree."""
        peers = (peer for peer in self.online() if exclusion(peer, shared) is not None)
        return [(peer, state) for peer in peers for state in peer.trees if state.tree == shared.name_tag]

    def in_step(self, shared: SharedTree) -> bool:
        """Whether every online node that has this tree announces the digest that this node has."""
        return all(state.digest == shared.digest for _, state in self.comparable(shared))
