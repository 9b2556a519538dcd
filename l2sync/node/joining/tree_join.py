"""Decides whether a new tree joins a cluster's or is the first, and when its first merge is over (decision 72)."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace

from l2sync.base.deadlines import earliest
from l2sync.base.time_units import SECOND
from l2sync.cluster import Peer
from l2sync.frames import TreeState
from l2sync.frames.ping_extensions import is_joining
from l2sync.modtree import Kind, TreePath, ancestors
from l2sync.modtree.merge import is_copy
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.rights_version import was_confined
from l2sync.node.api import Committed, DiskEvent, JoinMark, Observed, Persist, RememberJoin
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context, TreeReadiness, readiness
from l2sync.node.base.per_tree import PerTree
from l2sync.node.peers.digest_announcer import DigestAnnouncer
from l2sync.node.tree.shared_tree import SharedTree

from .first_merge import FirstMerge
from .late_deletions import stamped
from .obsolete_entries import is_found_here

_CHECK_INTERVAL = SECOND
"""How often (ns) a first merge is checked for progress."""
_MAX_ASKED = 3000
"""The most uncompared paths whose entries are requested after an interval without progress."""


@dataclass(slots=True)
class _Progress:
    """``left``: the number of uncompared paths at the last check. ``check_at``: the time of the next one (ns)."""

    left: int = 0
    check_at: int = 0
    saved: bool = False
    """Whether the mark was saved in this session."""


class TreeJoin(Component):
    """Runs the first merge of each joining tree. ``under_way`` tells whether any component is busy with a tree.

    Anti-entropy does the comparing, by messages that all releases answer.
    Invariant: the `JoinMark` is durable before the first found version is, and until all of them are compared.
    """

    def __init__(
        self, context: Context, digest_announcer: DigestAnnouncer, under_way: Callable[[SharedTree], bool]
    ) -> None:
        self.ctx = context
        self._digest_announcer = digest_announcer
        self._under_way = under_way
        self._progress = PerTree(lambda _: _Progress())

    def classify(self, shared: SharedTree) -> bool:
        """Decide what a tree with an empty index is, by the nodes that are online. Returns whether its files are found.

        They are written only if nothing suggests that the cluster has the tree already.
        """
        if shared.has_lost_state:
            self._end(shared)  # a user decides on what only this node has (decision 18)
            return True
        states = [state for _, state in self._members(shared)] + self._excluded(shared)
        # The counts of partial trees say nothing of the paths that they exclude.
        is_partial = any(not shared.parts.is_alike(peer) for peer, _ in self._members(shared))
        if is_partial or any(state.entries > 1 for state in states):
            self._mark(shared, JoinMark.EXPECTED)
            return True
        if self._is_cut_off():
            self._mark(shared, JoinMark.POSSIBLE)
            return True
        self._end(shared)
        return bool(self.ctx.absent())

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """A commit has merged paths. Before the first scan's results are used, the mark is saved."""
        if (first_merge := shared.first_merge) is None:
            return
        if isinstance(event, Committed):
            applied = PackedEntries.of(event.applied)
            # What only this node has waits to be confined. A file that it has only confined has met no member's yet.
            found = [entry for entry in applied.exceptions if is_found_here(shared, entry)]
            own = (*filter(is_copy, applied.exceptions), *(entry for entry in found if entry.kind is not Kind.DIR))
            enclosed = {entry.path for entry in own if first_merge.is_enclosed(entry.path)}
            confined = {entry.path for entry in found if was_confined(entry, None)}
            first_merge.withhold(enclosed)
            applied = applied.without(enclosed | confined)
            alive = applied.alive()
            hosts = zip(alive.paths, alive.hosts(), strict=True)
            merged = [path for path, host in hosts if host == self.ctx.name or shared.withholds(path)]
            first_merge.compared(applied.paths)
            shared.offer(merged, now)  # the members lack these versions and conflict copies
        elif isinstance(event, Observed) and shared.setup.join is not None:
            self._mark(shared, shared.setup.join)

    def lacked(self, peer: int, shared: SharedTree, paths: Iterable[TreePath]) -> None:
        """A peer has no entry at these paths. It answers for all members that announce the same digest."""
        if shared.first_merge is None or self.ctx.awaits_trees():
            return
        members = self._members(shared)
        groups = {member.session: (state.digest, shared.parts.excluded_by(member).text) for member, state in members}
        group = next(
            (groups[member.session] for member, state in members if member.id == peer and _is_ready(state)), None
        )
        if group is not None:
            alike = frozenset(session for session in groups if groups[session] == group)
            for holders, some in self._by_holders(shared, paths).items():
                self._stamp(shared, shared.first_merge.lacked(some, alike, holders))

    def _by_holders(self, shared: SharedTree, paths: Iterable[TreePath]) -> dict[frozenset[int], list[TreePath]]:
        """The paths, by the sessions of the members that have to answer for them."""
        # A paused member may stay so for days. One that scans will answer soon.
        awaited = (TreeReadiness.READY, TreeReadiness.SCANNING)
        members = (member for member, state in self._members(shared) if readiness(state) in awaited)
        return shared.parts.by_holders(members, paths)

    def _equals_a_member(self, shared: SharedTree) -> bool:
        """Whether a member has the same entries at all paths that this node has."""
        ready = (
            state for peer, state in self._members(shared) if _is_ready(state) and shared.parts.is_covered_by(peer)
        )
        return any(state.digest == shared.digest for state in ready)

    def _compare_with_parts(self, shared: SharedTree, first_merge: FirstMerge) -> None:
        """Settle the paths that a partial member has just as they are here, and those that all members exclude."""
        partial = [(peer, state) for peer, state in self._members(shared) if not shared.parts.is_covered_by(peer)]
        for peer, state in partial:
            if _is_ready(state) and state.digest == shared.digest:
                exclude = shared.parts.excluded_by(peer)
                first_merge.compared([path for path in first_merge.uncompared or () if not exclude(path)])
        if partial and not self.ctx.awaits_trees():
            nobody = frozenset[int]()
            paths = self._by_holders(shared, first_merge.uncompared or ()).get(nobody, [])
            self._stamp(shared, first_merge.lacked(paths, nobody, nobody))

    def _stamp(self, shared: SharedTree, paths: list[TreePath]) -> None:
        """Stamp the entries that are about to be sent, since a member that is away may have deleted their paths."""
        found = (entry for entry in map(shared.tree.get, paths) if entry and is_found_here(shared, entry))
        entries = tuple(stamped(entry, self.ctx.day(self.ctx.now)) for entry in found)
        for entry in entries:
            shared.tree.put(entry)
        if entries:
            shared.changed_at = self.ctx.now
            if shared.replication_log is not None:
                shared.replication_log.append(entries)
            self.ctx.emit(Persist(shared.name, entries, shared.counter, silent=True))

    def found_late(self, shared: SharedTree, paths: list[TreePath]) -> None:
        """These paths are about to get their first versions. They could not be read when the others were compared."""
        if (first_merge := shared.first_merge) is not None and first_merge.uncompared is not None:
            first_merge.uncompared.update(paths)
            if not shared.joining:
                self._save(shared)

    def give_up(self, shared: SharedTree) -> bool:
        """A user says that no member will come. Returns whether the tree was waiting for one."""
        if not shared.awaits_members:
            return False
        self._end(shared)
        self.ctx.notify("join_given_up", "warning", tree=shared.name)
        return True

    def settle(self, now: int) -> None:
        """Begin and end first merges."""
        for shared in self.ctx.trees.values():
            if shared.first_merge is not None and shared.scanned:
                self._advance(shared, shared.first_merge, now)

    def _advance(self, shared: SharedTree, first_merge: FirstMerge, now: int) -> None:
        members = self._members(shared)
        ready = [state for _, state in members if _is_ready(state)]
        first_merge.waiting = not ready
        if not ready:
            unshared = not members and not self._excluded(shared) and self.ctx.knows_company()
            if first_merge.mark is JoinMark.POSSIBLE and unshared and not self._is_cut_off():
                self._end(shared)
            return
        if shared.paused is not None:
            return
        if first_merge.uncompared is None:
            self._mark(shared, JoinMark.EXPECTED)
            self._progress[shared].check_at = now + _CHECK_INTERVAL
            if shared.sends_only:
                first_merge.uncompared = set()  # it takes nothing, so a comparison would change nothing
            else:
                first_merge.begin(shared.tree)
        if first_merge.uncompared and not shared.joining and self._equals_a_member(shared):
            first_merge.uncompared = set()
        if not first_merge.uncompared and (shared.joining or not shared.unread):
            self._joined(shared, first_merge)

    def handle_timer(self, now: int) -> None:
        """Help on the first merges that have made no progress."""
        for shared in self.ctx.trees.values():
            first_merge, progress = shared.first_merge, self._progress[shared]
            if first_merge is None or not _is_comparing(shared) or now < progress.check_at:
                continue
            left = len(first_merge.uncompared or ())
            # The last ready member may have timed out in this very call, before `settle` has noticed it.
            ready = [(peer, state) for peer, state in self._members(shared) if _is_ready(state)]
            if ready:
                self._compare_with_parts(shared, first_merge)
            if self._equals_a_member(shared):
                first_merge.uncompared = set()
            elif ready and left == progress.left and not self._under_way(shared):
                self._unblock(shared, first_merge, [peer for peer, _ in ready], now)
            progress.left, progress.check_at = left, now + _CHECK_INTERVAL

    def _unblock(self, shared: SharedTree, first_merge: FirstMerge, ready: list[Peer], now: int) -> None:
        """Deal with the paths that anti-entropy doesn't settle: those that are gone, fail, or are equal already."""
        failing, left = shared.pending.faults(), sorted(first_merge.uncompared or ())
        first_merge.compared(path for path in left if path not in shared.tree)
        if failing:
            left = [
                path for path in left if path not in failing and not any(a in failing for a in ancestors(path) if a)
            ]
        if not left:
            self._joined(shared, first_merge)
            return
        peer = self.ctx.rng.choice(ready)
        asked = left if len(left) <= _MAX_ASKED else self.ctx.rng.sample(left, _MAX_ASKED)
        self.ctx.ask_for(shared, ((path, False) for path in asked), now, peer.id)

    def next_deadline(self) -> int | None:
        """When a first merge is checked next (ns); None if none is under way."""
        trees = [shared for shared in self.ctx.trees.values() if shared.first_merge is not None]
        if not trees or self.ctx.awaits_trees():  # that may take long, and the node's own pings wake it meanwhile
            return None
        return earliest(self._progress[shared].check_at for shared in trees if _is_comparing(shared))

    def _members(self, shared: SharedTree) -> list[tuple[Peer, TreeState]]:
        """The online peers that sync the tree, and are not joining it."""
        return [(peer, state) for peer, state in self.ctx.comparable(shared) if not is_joining(peer.trees, shared.name)]

    def _excluded(self, shared: SharedTree) -> list[TreeState]:
        """The states of the tree on members that have paused it, or have other options."""
        return [state for peer, state in self.ctx.left_out(shared) if not is_joining(peer.trees, shared.name)]

    def _is_cut_off(self) -> bool:
        """Whether this node has met others, and hears none now."""
        return not any(self.ctx.online()) and bool(self.ctx.absent())

    def _mark(self, shared: SharedTree, mark: JoinMark) -> None:
        """Save why a tree is joining, if it is."""
        first_merge, progress = shared.first_merge, self._progress[shared]
        if first_merge is not None and shared.joining and not (progress.saved and shared.setup.join is mark):
            first_merge.mark, progress.saved = mark, True
            self._save(shared)

    def _joined(self, shared: SharedTree, first_merge: FirstMerge) -> None:
        """All paths are compared, except for those that can't be read or updated here. They stay withheld."""
        if shared.joining:
            self.ctx.notify("tree_joined", tree=shared.name)
        if first_merge.uncompared or shared.unread:
            first_merge.mark = None
            self._save(shared)
            self._digest_announcer.changed()
        else:
            self._end(shared)

    def _end(self, shared: SharedTree) -> None:
        """From now on the tree is synced as any other."""
        shared.first_merge = None
        if shared.setup.join is not None or shared.setup.join_record is not None:
            self._save(shared)
        self._digest_announcer.changed()

    def _save(self, shared: SharedTree) -> None:
        """Make the state of a tree's first merge durable."""
        first_merge = shared.first_merge
        mark, record = (None, None) if first_merge is None else (first_merge.mark, first_merge.record(shared.unread))
        shared.setup = replace(shared.setup, join=mark, join_record=record)
        self.ctx.emit(RememberJoin(shared.name, mark, shared.setup.last_in_sync_s, record))


def _is_ready(state: TreeState) -> bool:
    return readiness(state) == TreeReadiness.READY


def _is_comparing(shared: SharedTree) -> bool:
    first_merge = shared.first_merge
    return first_merge is not None and shared.joining and not first_merge.waiting and shared.paused is None
