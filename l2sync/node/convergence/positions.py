"""Positions: durable proof that a tree has all that some host's tree had at some time (decision 134)."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import TypeVar

from l2sync.base.deadlines import earliest
from l2sync.base.time_units import SECOND
from l2sync.cluster import Event, Peer, PeerOffline, PeerPinged
from l2sync.frames import TreeState
from l2sync.frames.ping_extensions import POSITIONS, epoch_in
from l2sync.frames.updtree import Claim, Positions
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.node.api import AcceptRoot, DiskEvent, Effect, Persist, SetAside, TakenUp
from l2sync.node.api.effects import StorePositions
from l2sync.node.api.events import PositionsStored
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context, TreeFlag, TreeReadiness, readiness
from l2sync.node.peers.digest_announcer import DigestAnnouncer
from l2sync.node.tree.replication_log import ReplicationLog
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.schema.positions import IssuedPosition, TreePositions
from l2sync.schema.workloads import Position

K = TypeVar("K")
MAX_HISTORIES = 256
"""Limit on the positions of one tree. The one that was used least recently is dropped."""
STORE_INTERVAL = SECOND // 2
"""The least time between two writes of a tree's positions (ns)."""
_MAX_SEQUENCE = (1 << 63) - 1
_MAX_CHECKPOINT_AGE = 2 * SECOND
"""If scans are further behind than this (ns), the position that is issued is private."""
_RELAY_DELAY = SECOND
"""A position is passed on once it has been held for this long (ns). While it advances, its issuer alone grants it."""
_GRANT_INTERVAL = 10 * SECOND
"""How soon a grant is repeated that has had no effect (ns)."""
_MAX_DIGESTS = 64


@dataclass(slots=True)
class _PeerPositions:
    """What was exchanged with one peer about one tree. Positions are sequence numbers by history."""

    held: dict[int, int] = field(default_factory=dict)
    announced: dict[int, int] | None = None
    """This node's positions as the peer knows them; None before the first message since it came online."""
    granted: dict[int, int] = field(default_factory=dict)
    granted_at: int = 0
    """When ``granted`` was last emptied (ns)."""
    epoch: int = 0
    """The peer's epoch, for which ``granted`` holds."""


@dataclass(slots=True)
class _OwnPositions:
    """This node's positions of one tree in one epoch. Times are in ns."""

    held: dict[int, int] = field(default_factory=dict)
    """Those that are durable, least recently used first."""
    held_since: dict[int, int] = field(default_factory=dict)
    pending: dict[int, int] = field(default_factory=dict)
    """Those that the tree has reached, and that are not durable yet."""
    history: int | None = None
    """The one that this node issues; None before the first."""
    issued: int = 0
    private: int = 0
    """The latest private position: it covers writes that the index may lack, so equal digests don't prove it."""
    storing: bool = False
    store_at: int = 0
    """The earliest time of the next write."""
    digests: dict[bytes, int] = field(default_factory=dict)
    """Recent digests of the tree, each with the last time at which the tree had it."""

    def reach(self, positions: Mapping[int, int]) -> None:
        for history, sequence in positions.items():
            if sequence > max(self.held.get(history, 0), self.pending.get(history, 0)):
                self.pending[history] = sequence
        _trim(self.pending)

    def public(self, held_before: int) -> dict[int, int]:
        """The positions that the index had reached before this time."""
        return {
            history: sequence
            for history, sequence in self.held.items()
            if self.held_since.get(history, 0) < held_before and (history != self.history or sequence > self.private)
        }


class PositionTracker(Component):
    """Issues, grants, stores and announces the positions of all trees.

    A node issues positions while its lag is measured. It grants one of its positions to a peer that is proven to have
    all that the node had then: by a digest that the node's tree had since, or by the `ReplicationLog`.

    Invariants: a position is announced and reported only once it is durable. A tree that loses anything drops all
    positions and begins a new epoch. A grant names the epoch of its proof, and is void in any other.
    A partial tree holds none.
    """

    def __init__(self, context: Context, digest_announcer: DigestAnnouncer) -> None:
        self.ctx = context
        self._digest_announcer = digest_announcer
        self._own = {name: _OwnPositions(dict(shared.setup.positions)) for name, shared in context.trees.items()}
        self._peers: dict[str, dict[int, _PeerPositions]] = {name: {} for name in context.trees}
        """By tree and session."""
        self._met: dict[str, set[str]] = {name: set() for name, shared in context.trees.items() if shared.unknown}
        self._checked: tuple[list[Effect], int] = [], 0
        """The node's list of effects, and how many of them were checked for losses."""

    # --- queries ----------------------------------------------------------------------------------

    def issue(self, shared: SharedTree, log: ReplicationLog, now: int) -> None:
        """Issue a position for all that was written here, unless the last one still covers that."""
        if not shared.scanned or shared.setup.exclude:
            return
        own = self._own[shared.name]
        if own.history is None:
            own.history = self.ctx.rng.getrandbits(64)
        latest = log.latest()
        is_new = latest is not None and latest.sequence >= own.issued and latest.sequence > own.private
        if latest is not None and is_new and now - latest.until <= _MAX_CHECKPOINT_AGE:
            own.issued = latest.sequence
        else:
            own.issued = own.private = now
            log.skip_to(now)
        own.reach({own.history: own.issued})
        for peer, state in self._capable(shared):
            self._grant(shared, peer, state, now)

    def report(self, tree: str, histories: Collection[str], now: int) -> TreePositions:
        """Who holds positions of these histories, and of this node's own. Those asked for are dropped last."""
        if (shared := self.ctx.trees.get(tree)) is None:
            return TreePositions({self.ctx.name: {}})
        own, peers = self._own[tree], self._peers[tree]
        asked = [history for history in own.held if f"{history:016x}" in histories]
        own.held.update([(history, own.held.pop(history)) for history in asked])
        durable = {self.ctx.name: own.held}
        in_doubt = {self.ctx.name} if _is_in_doubt(shared) else set()
        for peer, state in self._capable(shared):
            durable[peer.name] = peers[peer.session].held if peer.session in peers else {}
            if readiness(state) in (TreeReadiness.SCANNING, TreeReadiness.HELD) or state.state & TreeFlag.KEEPS:
                in_doubt.add(peer.name)
        held = {host: {} if host in in_doubt else _select(has, histories) for host, has in durable.items()}
        log, issued = shared.replication_log, {}
        if log is not None and own.history is not None:
            issued = {host: _issued(own.history, has, log, now) for host, has in durable.items()}
        met = tuple(sorted(self._met[tree])) if tree in self._met else None
        return TreePositions(held, issued, _is_altered(shared), met)

    # --- peers ------------------------------------------------------------------------------------

    def cluster_reported(self, event: Event, now: int) -> None:
        """A peer has announced its digests, or is offline."""
        if isinstance(event, PeerOffline):
            for name, peers in self._peers.items():
                # The session may return, and need not have noticed that messages were dropped.
                if event.session in peers:
                    peers[event.session] = _PeerPositions()
                self._peers[name] = {key: peers[key] for key in peers if key in self.ctx.cluster.cluster_state.sessions}
        elif isinstance(event, PeerPinged) and (peer := self.ctx.cluster.peers.get(event.id)) is not None:
            for shared, state in self.ctx.trees_of(peer):
                if shared.name in self._met and not shared.parts.is_partial(peer):
                    self._met[shared.name].add(peer.name)
                in_use = self._own[shared.name].held or peer.session in self._peers[shared.name]
                if in_use and self.ctx.supports(peer, POSITIONS):
                    self._announce(shared, peer, now)
                    self._grant(shared, peer, state, now)

    def handle_positions(self, session: int, shared: SharedTree, message: Positions, now: int) -> None:
        """A peer announces its positions, or grants some."""
        positions = {history: min(sequence, _MAX_SEQUENCE) for history, sequence in message.positions[:MAX_HISTORIES]}
        if message.claim is Claim.GRANT:
            if message.epoch == shared.epoch and not shared.setup.exclude:
                self._own[shared.name].reach(positions)
        elif (peer := self.ctx.cluster.cluster_state.sessions.get(session)) is not None:
            known = self._peers[shared.name].setdefault(session, _PeerPositions())
            known.held = _trim(known.held | positions) if message.claim is Claim.MORE else positions
            if message.claim is Claim.FIRST:
                known.announced, known.granted = dict(self._own[shared.name].held), {}
                self.ctx.send_about(shared, Positions(Claim.ALL, 0, tuple(known.announced.items())), now, peer.id)

    def _capable(self, shared: SharedTree) -> list[tuple[Peer, TreeState]]:
        """The online peers with this tree that know positions, also where a user has paused it."""
        peers = (peer for peer in self.ctx.online() if self.ctx.supports(peer, POSITIONS))
        return [(peer, state) for peer in peers for state in peer.trees if state.tree == shared.tag]

    def _announce(self, shared: SharedTree, peer: Peer, now: int) -> None:
        held, known = self._own[shared.name].held, self._peers[shared.name].setdefault(peer.session, _PeerPositions())
        before = known.announced
        if held == before:
            return
        if before is not None and before.keys() <= held.keys():
            message = Positions(Claim.MORE, 0, tuple(sorted(held.items() - before.items())))
        else:
            message = Positions(Claim.FIRST if before is None else Claim.ALL, 0, tuple(held.items()))
        self.ctx.send_about(shared, message, now, peer.id)
        known.announced = dict(held)

    def _grant(self, shared: SharedTree, peer: Peer, state: TreeState, now: int) -> None:
        if not shared.scanned or readiness(state) != TreeReadiness.READY or shared.parts.is_partial(peer):
            return
        own, known = self._own[shared.name], self._peers[shared.name].setdefault(peer.session, _PeerPositions())
        epoch = epoch_in(peer.trees, shared.tag)
        if epoch != known.epoch or now - known.granted_at > _GRANT_INTERVAL:
            known.epoch, known.granted, known.granted_at = epoch, {}, now

        def lacking(positions: Mapping[int, int]) -> dict[int, int]:
            has = known.held, known.granted
            return {key: value for key, value in positions.items() if all(value > one.get(key, 0) for one in has)}

        proven, log = dict[int, int](), shared.replication_log
        reached = log.reached(peer.session, epoch) if log is not None else None
        if lacking(own.public(now - _RELAY_DELAY)):  # a digest is costly while the tree changes
            own.digests.pop(shared.digest, None)
            own.digests[shared.digest] = now
            equal_at = _trim(own.digests, _MAX_DIGESTS).get(state.digest, 0)
            proven = own.public(min(now - _RELAY_DELAY, max(equal_at, reached.until if reached else 0)))
        if reached is not None and own.history is not None:
            proven[own.history] = max(proven.get(own.history, 0), reached.sequence)
        if new := lacking(proven):
            known.granted |= new
            self.ctx.send_about(shared, Positions(Claim.GRANT, epoch, tuple(new.items())), now, peer.id)

    # --- the index --------------------------------------------------------------------------------

    def settle(self, now: int) -> None:
        """Drop the positions of trees that lose something, and store those that were reached."""
        effects, (checked, count) = self.ctx.effects, self._checked
        if effects:
            unchecked = effects[count:] if effects is checked else effects
            for name in dict.fromkeys(filter(None, map(_loser, unchecked))):
                self._drop_all(self.ctx.trees[name], now)
            self._checked = effects, len(effects)
        for name, own in self._own.items():
            if own.pending and now >= own.store_at and self._can_store(name):
                own.storing, own.store_at = True, now + STORE_INTERVAL
                kept = {history: sequence for history, sequence in own.held.items() if history not in own.pending}
                self.ctx.emit(StorePositions(name, self.ctx.trees[name].epoch, _trim(kept | own.pending)))

    def handle_timer(self, now: int) -> None:
        """`settle` stores what has waited."""

    def next_deadline(self) -> int | None:
        """When to store what was reached (ns); None if nothing waits."""
        return earliest(own.store_at for name, own in self._own.items() if own.pending and self._can_store(name))

    def _can_store(self, name: str) -> bool:
        shared = self.ctx.trees[name]
        return not self._own[name].storing and shared.scanned and shared.paused is None

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """The index has stored positions, or was read again."""
        own = self._own[shared.name]
        if isinstance(event, TakenUp):
            own.held = dict(event.positions)
        elif isinstance(event, PositionsStored) and event.epoch == shared.epoch:
            own.storing = False
            if event.positions is None:
                return
            since = {key: own.held_since.get(key, 0) for key, _ in own.held.items() & event.positions.items()}
            own.held, own.held_since = dict(event.positions), dict.fromkeys(event.positions, now) | since
            own.pending = {key: value for key, value in own.pending.items() if value > own.held.get(key, 0)}
            for peer, _ in self._capable(shared):
                self._announce(shared, peer, now)

    def forget(self, shared: SharedTree, now: int) -> None:
        """The tree will be what its index has, which may be less than peers have seen."""
        self._begin_epoch(self.ctx.trees[shared.name], shared.epoch, now)

    def _drop_all(self, shared: SharedTree, now: int) -> None:
        before, effects = self._own[shared.name], self.ctx.effects
        self._begin_epoch(shared, shared.epoch, now)
        if before.held or before.storing:
            # A write that the driver has not taken yet would follow the loss, because disk work comes last.
            effects[:] = [one for one in effects if not (isinstance(one, StorePositions) and one.tree == shared.name)]
            self._own[shared.name].storing = True
            self.ctx.emit(StorePositions(shared.name, shared.epoch, {}))

    def _begin_epoch(self, shared: SharedTree, last: int, now: int) -> None:
        shared.epoch, shared.replication_log = (last + 1) & 0xFFFFFFFF, None
        self._own[shared.name] = _OwnPositions()
        self._digest_announcer.changed()
        for peer, _ in self._capable(shared):
            if peer.session in self._peers[shared.name]:
                self._announce(shared, peer, now)


def _loser(effect: Effect) -> str | None:
    """The tree from which an effect takes something without a version that says so; None if it doesn't.

    Whatever component causes a loss, it has to tell the disk by one of these.
    """
    if isinstance(effect, Persist):
        return (
            effect.tree
            if any(not entry.version.dots for entry in PackedEntries.of(effect.entries).exceptions)
            else None
        )
    return effect.tree if isinstance(effect, SetAside | AcceptRoot) else None


def _is_in_doubt(shared: SharedTree) -> bool:
    """Whether the disk may lack what the index has."""
    return not shared.scanned or shared.holds.whole_tree is not None or shared.holds.deletions is not None


def _is_altered(shared: SharedTree) -> bool:
    entries = map(shared.tree.get, shared.local_only.known if shared.receives_only else ())
    return any(one is not None and not one.deleted and not shared.tree.has_children(one.path) for one in entries)


def _select(positions: Mapping[int, int], histories: Collection[str]) -> dict[str, int]:
    return {name: sequence for history, sequence in positions.items() if (name := f"{history:016x}") in histories}


def _issued(history: int, held: Mapping[int, int], log: ReplicationLog, now: int) -> IssuedPosition | None:
    if (sequence := held.get(history)) is None:
        return None
    return IssuedPosition(Position(f"{history:016x}", sequence), max(0, now - log.covered_until(sequence)))


def _trim(items: dict[K, int], limit: int = MAX_HISTORIES) -> dict[K, int]:
    """Delete the first items beyond the limit. Returns the same dict."""
    while len(items) > limit:
        del items[next(iter(items))]
    return items
