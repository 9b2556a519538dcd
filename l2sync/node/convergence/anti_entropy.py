"""Anti-entropy: if root digests differ for a while, nodes compare their trees and send what the others lack.

The node with the lowest id begins and sends its digests to all. While members differ, a joining node doesn't count for
that. Of each group of nodes with equal trees, the one with the lowest id answers. The others keep silent, since their
answer would be the same.

A partial node begins its own comparisons, with one peer of each group, since each pair shares other paths.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from l2sync.base.deadlines import earliest
from l2sync.base.time_units import SECOND
from l2sync.cluster import Event, PeerPinged
from l2sync.frames import Ask, Digests, Piece, TreeState
from l2sync.frames.ping_extensions import is_joining
from l2sync.modtree import ROOT, InvalidPath, ModTree, TreePath, child_path, tree_path
from l2sync.modtree import Piece as TreePiece
from l2sync.node.api import BatchKey, ScanParts
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context, TreeFlag, TreeReadiness, readiness
from l2sync.node.base.subtree_query import is_query
from l2sync.node.joining.tree_join import TreeJoin
from l2sync.node.receive.incoming_batches import IncomingBatches
from l2sync.node.receive.retries import drop_unwanted
from l2sync.node.safety.tombstone_gc import TombstoneGc
from l2sync.node.send.outgoing_batches import OutgoingBatches
from l2sync.node.tree.shared_tree import SharedTree

_PIECES_PER_MESSAGE = 64
MOST_ASKED = 50_000
"""The most entries that are sent for one path that a peer asks for."""
MANY = 4000
"""No comparison runs while more entries than this wait to be sent: it would find them again and again."""
_WAITING = 64
"""Messages with digests that wait for the end of a batch, for each tree."""
WAITING_BYTES = 32 << 20
"""The memory that they may take, for each tree. A hostile member can send messages of 8 MiB."""
_WAIT_MOST = 30 * SECOND
"""How long (ns) they do. What a peer sent earlier no longer describes its tree."""
_BUSY_PERIOD = 10 * SECOND
"""How often (ns) a tree is compared that keeps changing, and always has work under way."""
_BULK = 8 << 20
"""It is not while more bytes than this are on their way: the comparison would have them sent again."""
_CHANGING_MOST = 5 * SECOND
"""How long (ns) a comparison waits at most for a moment in which nothing of the tree has just changed."""
DEEPER_AT_ONCE = 256
"""Limit of the pieces in answer to one message. If all of a large tree differs, there would else be a piece for each
directory, and few of them would be answered."""


class _Waiting(NamedTuple):
    """Digests that wait for ``batches``, which were incoming at their arrival (ns). Later ones don't prolong that."""

    arrived: int
    peer: int
    message: Digests
    memory: int
    batches: frozenset[BatchKey]


@dataclass(slots=True)
class _Round:
    """The state of one tree's comparisons; times in ns. ``fingerprint``: the digests that differed last."""

    differ_since: int | None = None
    last: int = -(1 << 62)
    wait: int = 0
    fingerprint: tuple[bytes, ...] = ()
    is_theirs: bool = False
    """Whether another node begins the next comparison."""
    looked: tuple[int, bytes] | None = None
    """When the digests of all peers were last looked at, and this node's digest then."""
    differing: set[int] = field(default_factory=set)
    """The peers that had another digest then, and have not announced this node's since."""


class AntiEntropy(Component):
    """Compares this node's trees with those of its peers.

    A comparison goes on beside batches. If it ended at each batch, an entry that a node refuses each time would keep
    the comparison from all that lies deeper (decision 143).
    """

    def __init__(
        self,
        context: Context,
        tombstone_gc: TombstoneGc,
        tree_join: TreeJoin,
        incoming_batches: IncomingBatches,
        outgoing_batches: OutgoingBatches,
        under_way: Callable[[SharedTree], bool],
    ) -> None:
        """``under_way`` tells whether any component is busy with a tree."""
        self.ctx = context
        self.tombstone_gc = tombstone_gc
        self._tree_join = tree_join
        self._incoming_batches = incoming_batches
        self._outgoing_batches = outgoing_batches
        self._under_way = under_way
        self._rounds: dict[str, _Round] = {name: _Round() for name in context.trees}
        self._waiting: dict[str, deque[_Waiting]] = {name: deque() for name in context.trees}

    def _ready(self, shared: SharedTree) -> list[tuple[int, TreeState]]:
        return [(p.id, s) for p, s in self.ctx.comparable(shared) if readiness(s) == TreeReadiness.READY]

    def cluster_reported(self, event: Event, now: int) -> None:
        """A peer has announced its trees: those that differed may be the same now."""
        if isinstance(event, PeerPinged):
            for shared in self.ctx.trees.values():
                if self._rounds[shared.name].differ_since is not None:
                    self._pinged(event.id, shared, now)

    def _pinged(self, number: int, shared: SharedTree, now: int) -> None:
        """After a change all peers ping at once. So pings that are read together share one look at all peers."""
        current, busy = self._rounds[shared.name], self._under_way(shared)
        peer = self.ctx.cluster.peers.get(number)
        if not busy and peer is not None and current.looked is not None and current.looked[0] == now:
            told = [
                shared.parts.comparable(peer, one).digest
                for one in peer.trees
                if one.tree == shared.tag and readiness(one) == TreeReadiness.READY
            ]
            if told == [shared.digest] == [current.looked[1]]:
                shared.peers_in_sync.add(number)
                current.differing.discard(number)
                if current.differing:
                    return
        self.tick(now, busy, shared)

    def handle_timer(self, now: int) -> None:
        """Go on with comparisons, and begin those that are due."""
        for shared in self.ctx.trees.values():
            self.go_on(shared, now)
            self.tick(now, self._under_way(shared), shared)

    def tick(self, now: int, busy: bool, shared: SharedTree) -> None:
        """Begin a comparison if one is due and this node has to begin it. ``busy``: the tree has work under way."""
        if shared.paused is not None or not shared.scanned or self.ctx.cluster.id not in range(0xFFFF):
            return
        current = self._rounds[shared.name]
        if busy:  # the trees probably differ, and a digest would cost too much to make sure
            current.differ_since = now if current.differ_since is None else current.differ_since
            is_due = max(current.differ_since, current.last) <= now - _BUSY_PERIOD < shared.changed_at
            if not is_due or self._has_bulk(shared):
                return
        ready = self._ready(shared)
        own = shared.digest
        digests = tuple(sorted({state.digest for _, state in ready} | {own}))
        if not busy:
            shared.peers_in_sync |= {peer for peer, state in ready if state.digest == own}
            current.looked, current.differing = (now, own), {peer for peer, state in ready if state.digest != own}
        elif len(digests) == 1:  # that proves nothing while changes are on their way
            return
        if len(digests) == 1:
            if ready:
                self.tombstone_gc.in_step(shared)
                drop_unwanted(shared, now)
                shared.unsent.pointers.maybe_missed.clear()
            shared.ignored.in_step()
            current.differ_since, current.wait, current.is_theirs = None, 0, False
            return
        if current.differ_since is None:
            current.differ_since = now
        settings = self.ctx.settings
        if now < self._settled_at(shared, current, current.differ_since):
            return
        partners = self._partners(shared, ready)
        current.is_theirs = not partners
        if digests != current.fingerprint:  # a path that has waited for long must not delay a new difference
            current.wait = min(current.wait, settings.reconcile_every)
        if current.is_theirs or now < current.last + current.wait:
            return
        # The same digests differ again, so something is in the way: compare less and less often.
        same = digests == current.fingerprint and current.wait > 0
        current.wait = min(current.wait * 2, 30 * settings.reconcile_every) if same else settings.reconcile_every
        current.fingerprint, current.last = digests, now
        self.ctx.counters["comparisons"] += 1
        for partner in partners:
            self._send_pieces(shared, [(ROOT, b"")], partner, now)

    def _partners(self, shared: SharedTree, ready: list[tuple[int, TreeState]]) -> Sequence[int | None]:
        """The peers with which this node has to begin a comparison. None stands for all."""
        # A joining tree needs an answer from each group, not only from the node that would begin.
        leads = shared.joining and not shared.awaits_members
        peers, own = self.ctx.cluster.peers, self._own_rank(shared)
        if not shared.setup.exclude:
            whole = [(peer, state) for peer, state in ready if shared.parts.is_alike(peers[peer])]
            differs = any(state.digest != shared.digest for _, state in whole)
            ranks = (_rank(peer, state) for peer, state in self._initiators(shared, whole))
            return [None] if leads or (differs and own <= min(ranks)) else []
        if not leads and not self._speaks_for_group(None, shared):
            return []
        groups = dict[tuple[bytes, bytes], tuple[bool, int]]()
        for peer, state in sorted(ready, key=lambda one: _rank(*one)):
            if state.digest != shared.digest and shared.parts.is_known_to(peers[peer]):
                groups.setdefault((shared.parts.excluded_by(peers[peer]).text, state.digest), _rank(peer, state))
        return [rank[1] for (patterns, _), rank in groups.items() if leads or not patterns or own < rank]

    def _initiators(self, shared: SharedTree, ready: list[tuple[int, TreeState]]) -> list[tuple[int, TreeState]]:
        """The peers that may begin a comparison in this node's place.

        A joining one may not while members differ: it withholds entries, so it can't carry them between the members.
        """
        joining = {peer.id for peer, _ in self.ctx.sharing(shared) if is_joining(peer.trees, shared.name)}
        members = [(peer, state) for peer, state in ready if peer not in joining]
        return members if any(state.digest != shared.digest for _, state in members) else ready

    def _has_bulk(self, shared: SharedTree) -> bool:
        if shared.found or _many(shared) or self._incoming_batches.pending(shared) > MANY:
            return True
        return self._incoming_batches.left(shared) + self._outgoing_batches.left(shared) > _BULK

    def next_deadline(self) -> int | None:
        """When to check again (ns); None if all trees are equal."""
        return earliest(map(self._deadline, self.ctx.trees.values()))

    def _deadline(self, shared: SharedTree) -> int | None:
        if (waiting := self._waiting[shared.name]) and self._is_free(waiting[0]):
            return self.ctx.timed_at + 50_000_000
        current = self._rounds[shared.name]
        if current.differ_since is None or shared.paused is not None or not shared.scanned:
            return None
        if current.is_theirs or self._under_way(shared):
            return None  # That may take hours. Until it ends, the node checks when its own ping wakes it.
        settled = self._settled_at(shared, current, current.differ_since)
        return max(settled, current.last + current.wait, self.ctx.timed_at + 50_000_000)

    def _settled_at(self, shared: SharedTree, current: _Round, differ_since: int) -> int:
        """When a difference is worth a comparison (ns): most come from a change that is on its way.

        The farthest peer is told of a commit, and its new digest comes back, in one round trip. A file that changes all
        the time must not keep trees apart. So the wait has an end.
        """
        farthest = max([peer.rtt_ns or 0 for peer, _ in self.ctx.sharing(shared)], default=0)
        changed = max(differ_since, shared.changed_at, self._outgoing_batches.released_at.get(shared.name, 0))
        settled = changed + self.ctx.settings.reconcile_settle + farthest
        return min(settled, max(differ_since, current.last) + _CHANGING_MOST)

    # --- messages ---------------------------------------------------------------------------------

    def take(self, peer: int, shared: SharedTree, message: Digests, now: int) -> None:
        """A peer has sent digests. If a batch is about to change the tree, they wait for its end.

        Raises InvalidPath.
        """
        if not message.pieces or not self._can_compare(peer, shared):
            return
        if is_query(message):
            self._reply_to_query(peer, shared, message, now)
        elif batches := self._incoming_batches.advancing(shared, now):
            waiting = self._waiting[shared.name]
            waiting.append(_Waiting(now, peer, message, _memory(message), batches))
            while len(waiting) > _WAITING or sum(one.memory for one in waiting) > WAITING_BYTES:
                waiting.popleft()
        else:
            self.digests(peer, shared, message, now)

    def _can_compare(self, number: int, shared: SharedTree) -> bool:
        peer = self.ctx.cluster.peers.get(number)
        return peer is None or (shared.parts.has_room_for(peer) and shared.parts.is_known_to(peer))

    def _view(self, peer: int | None, shared: SharedTree) -> ModTree:
        return shared.parts.view(None if peer is None else self.ctx.cluster.peers.get(peer))

    def _reply_to_query(self, peer: int, shared: SharedTree, message: Digests, now: int) -> None:
        """Send the pieces that a peer needs to open a directory, unless a scan may have more changes in it."""
        if shared.scanned and not shared.found and shared.scan_parts is ScanParts.NONE:
            view = self._view(peer, shared)
            found = (view.differences(to_tree_piece(piece), listed=False) for piece in message.pieces)
            pieces = [
                _without_unsendable(shared, view.piece(*place)) for difference in found for place in difference.deeper
            ]
            self._send(shared, pieces, peer, now)

    def go_on(self, shared: SharedTree, now: int) -> None:
        """Drop digests that have waited too long. Compare those whose batches have ended."""
        waiting = self._waiting[shared.name]
        while waiting and now - waiting[0].arrived > _WAIT_MOST:
            waiting.popleft()
        while waiting and self._is_free(waiting[0]):
            first = waiting.popleft()
            with suppress(InvalidPath):  # only what does not wait is held against a peer
                self.digests(first.peer, shared, first.message, now)

    def _is_free(self, waiting: _Waiting) -> bool:
        return waiting.batches.isdisjoint(self._incoming_batches.batches)

    def digests(self, peer: int, shared: SharedTree, message: Digests, now: int) -> None:
        """A peer has sent digests of parts of its tree. Raises InvalidPath.

        Answer with digests one level deeper, send what the peer lacks, and ask for what this node lacks.
        """
        if shared.paused is not None or not shared.scanned or _many(shared):
            return
        opening = any(not piece.path and not piece.prefix for piece in message.pieces)
        if opening and not self._answers(peer, shared):
            return
        deeper: list[tuple[TreePath, bytes]] = []
        asks: list[tuple[TreePath, bool]] = []
        for piece in message.pieces:
            if _many(shared):
                break
            found = self._view(peer, shared).differences(to_tree_piece(piece))
            deeper += found.deeper
            asks += found.ask if not shared.sends_only else [one for one in found.ask if _due(shared, one[0], now)]
            lacking = set(found.offer).difference(path for path, _ in found.ask)
            self._tree_join.lacked(peer, shared, lacking)
            offer = shared.ignored.sendable(self._takes(shared, peer, found.offer))
            shared.offer(self.tombstone_gc.offerable(shared, offer, lacking), now)
        if exclude := shared.setup.exclude:  # pieces that are sent to all have the whole tree
            asks = [one for one in asks if not exclude(one[0])]
        if deeper:
            # A random choice, so that parts which lead to nothing can't be in the way of others each time.
            some = deeper if len(deeper) <= DEEPER_AT_ONCE else self.ctx.rng.sample(deeper, DEEPER_AT_ONCE)
            self._send_pieces(shared, some, peer, now)
        self.ctx.ask_for(shared, asks, now, peer)

    def ask(self, peer: int, shared: SharedTree, message: Ask, now: int) -> None:
        """A peer asks for entries: send them to all. Raises InvalidPath."""
        for raw, whole in message.items:
            path = tree_path(raw)
            if whole and not _many(shared):
                paths = shared.ignored.sendable(self._view(peer, shared).paths(path, MOST_ASKED))
                self._tree_join.lacked(peer, shared, paths)
                shared.offer(self.tombstone_gc.offerable(shared, paths, set(paths)), now)
            elif not whole and shared.ignored.sendable([path]) and path in shared.tree:
                shared.offer(self.tombstone_gc.offerable(shared, [path], set()), now)

    def _takes(self, shared: SharedTree, peer: int, paths: list[TreePath]) -> list[TreePath]:
        """The paths without those whose present version a send-only peer has refused."""
        flags = (state.state for other, state in self.ctx.sharing(shared) if other.id == peer)
        if not any(flag & TreeFlag.SENDS for flag in flags):
            return paths
        refused = self._outgoing_batches.refused_paths
        return [path for path in paths if not refused.is_current(shared, peer, path)]

    def _answers(self, number: int, shared: SharedTree) -> bool:
        """Whether this node answers a peer that begins a comparison. A partial peer has asked it alone."""
        if (peer := self.ctx.cluster.peers.get(number)) is not None and shared.parts.is_partial(peer):
            return True
        if shared.setup.exclude and (number, shared.digest) in ((one, s.digest) for one, s in self._ready(shared)):
            return False
        return self._speaks_for_group(number, shared)

    def _speaks_for_group(self, peer: int | None, shared: SharedTree) -> bool:
        mine, own = shared.digest, self._own_rank(shared)
        for other, state in self._ready(shared):
            rank = _rank(other, state)
            is_equal = state.digest == mine and shared.parts.is_alike(self.ctx.cluster.peers[other])
            if is_equal and (rank < own or (other == peer and rank[0] <= own[0])):
                return False
        return True

    def _own_rank(self, shared: SharedTree) -> tuple[bool, int]:
        return shared.is_apart, self.ctx.cluster.id

    def _send_pieces(
        self, shared: SharedTree, places: Sequence[tuple[TreePath, bytes]], peer: int | None, now: int
    ) -> None:
        view = self._view(peer, shared)
        self._send(shared, [view.piece(*place) for place in places], peer, now)

    def _send(self, shared: SharedTree, pieces: Sequence[TreePiece], peer: int | None, now: int) -> None:
        for at in range(0, len(pieces), _PIECES_PER_MESSAGE):
            some = tuple(Piece(*piece) for piece in pieces[at : at + _PIECES_PER_MESSAGE])
            self.ctx.send_about(shared, Digests(some), now, peer)


def _without_unsendable(shared: SharedTree, piece: TreePiece) -> TreePiece:
    """A piece with zeros for unreadable files and placeholders, so that no opening waits for them."""
    if not (shared.path_failures.unreadable or shared.ignored.placeholders):
        return piece
    names = []
    for child, digest, subtree in piece.names:
        entry = shared.tree.get(path := child_path(piece.path, child))
        is_withheld = entry is not None and shared.path_failures.withholds(entry)
        is_withheld |= path in shared.ignored.placeholders
        names.append((child, bytes(len(digest)) if is_withheld else digest, subtree))
    return piece._replace(names=tuple(names))


def _rank(peer: int, state: TreeState) -> tuple[bool, int]:
    """The order in which nodes begin. Those that are apart come last: they can't give the content they announce."""
    return bool(state.state & TreeFlag.APART), peer


def _due(shared: SharedTree, path: TreePath, now: int) -> bool:
    """Whether to ask again for a path whose last version could not be put in place."""
    return all(record.wait is None or record.wait.is_due(now) for record in shared.pending.at(path))


def _many(shared: SharedTree) -> bool:
    return len(shared.unsent.named) + len(shared.unsent.pointers) > MANY or bool(shared.unsent.walk)


def _memory(message: Digests) -> int:
    """Roughly the memory that digests take (bytes)."""
    return sum(
        500 + len(piece.path) + 150 * len(piece.buckets) + sum(250 + len(child) for child, _, _ in piece.names)
        for piece in message.pieces
    )


def to_tree_piece(piece: Piece) -> TreePiece:
    """A peer's piece as the tree compares it. Raises InvalidPath."""
    if any(len(child) > 255 or b"/" in child for child, _, _ in piece.names):
        raise InvalidPath("a name that is none")
    return TreePiece(tree_path(piece.path), piece.prefix, piece.total, piece.buckets, piece.names)
