"""Forgets old deletions, and notices if this node was away for longer than they are remembered (decision 18).

The time of day is in seconds since 1970.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

from l2sync.base.time_units import DAY_S
from l2sync.frames import Verdict
from l2sync.frames.ping_extensions import is_joining
from l2sync.modtree import ModTree, TreePath, ancestors
from l2sync.node.api import DiskEvent, Forget, RecordInSync, SetAside, TreeResumed
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context, TreeFlag, TreeReadiness, readiness
from l2sync.node.base.per_tree import PerTree
from l2sync.node.joining.stale_rejoin import StaleRejoin
from l2sync.node.tree.shared_tree import SharedTree

_LOST = "this host has lost its index of the tree"
_EVERY = 3600
"""Seconds between two records of the time when a tree was last in sync."""
_GAP = 600
"""With more seconds than this between two checks, the host was suspended, or its clock was set."""
_SLACK = 3600
"""Seconds by which clocks may differ. The node whose clock is ahead forgets first, and the others follow."""


@dataclass(slots=True)
class _Memory:
    """One tree, in seconds since 1970: when it was last in sync, and when old tombstones are looked for again."""

    last_in_sync_s: int | None
    forget_at: int = 0
    checked_at: int = 0
    """When it was last checked whether changes are exchanged with another node."""
    exchanged_since: int | None = None
    """Since when they have been at each check; None if they are not."""


class TombstoneGc(Component):
    """Forgets old tombstones, and records when each tree was last in sync."""

    def __init__(self, context: Context) -> None:
        self.ctx = context
        self._memories = PerTree(lambda shared: _Memory(shared.setup.last_in_sync_s))
        for shared in context.trees.values():
            self.take_up(shared)

    def take_up(self, shared: SharedTree) -> None:
        """The tree's index was just read: go on with the stale rejoin that it records."""
        if shared.setup.lost:
            self.lost(shared)
        elif any(path in shared.tree for path in shared.setup.suspect):
            self.resume(shared)

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """The disk can be used again, which may show that the index was lost."""
        if isinstance(event, TreeResumed) and event.lost:
            self.lost(shared)

    def lost(self, shared: SharedTree) -> None:
        """The tree's index was lost: this node can't tell which of its files others have deleted."""
        if not _rejoins_whole(shared):
            self._begin(shared, StaleRejoin(_LOST, lost=True))

    def resume(self, shared: SharedTree) -> None:
        """Files were found at suspect paths, if there are any. Those that only this node has will be held."""
        if shared.stale_rejoin is None and shared.setup.suspect:
            self._begin(shared, StaleRejoin(_LOST, lost=True, scope=shared.setup.suspect))

    def _begin(self, shared: SharedTree, rejoin: StaleRejoin) -> None:
        shared.stale_rejoin = rejoin
        self.ctx.notify("probation", "warning", tree=shared.name, reason=rejoin.why)

    def tell_wall(self, wall: int) -> None:
        """Set the time of day. Call this each minute or so."""
        self.ctx.wall = wall
        for shared in self.ctx.trees.values():
            days, memory = shared.setup.tombstone_days, self._memories[shared]
            self._note_exchange(shared, memory, wall)
            last_in_sync = memory.last_in_sync_s
            if not _rejoins_whole(shared) and last_in_sync is not None and wall - last_in_sync > days * DAY_S:
                gone = (wall - last_in_sync) // DAY_S
                away = f"this host was away for {gone} days, longer than tombstone_days ({days})"
                self._begin(shared, StaleRejoin(away, lost=False))
            if shared.scanned and shared.paused is None and shared.stale_rejoin is None and wall >= memory.forget_at:
                memory.forget_at = wall + DAY_S
                old = [path for path, at in shared.tree.tombstones() if self._is_old(at, days, 0)]
                self._forget(shared, old)

    def _note_exchange(self, shared: SharedTree, memory: _Memory, wall: int) -> None:
        """A node that has exchanged changes with another one for an hour was not away, even if the trees still differ.

        They may differ for months in a path that one node refuses. That is no reason to miss a deletion, unless it is
        the deletion that is refused here.
        """
        goes_on, memory.checked_at = wall - memory.checked_at <= _GAP, wall
        if not goes_on or not self._exchanges(shared):
            memory.exchanged_since = None
        elif memory.exchanged_since is None:
            memory.exchanged_since = wall
        elif memory.last_in_sync_s is not None:
            since = wall - _EVERY
            if memory.exchanged_since <= since and since - memory.last_in_sync_s >= _EVERY:
                self._record(shared, since)

    def _exchanges(self, shared: SharedTree) -> bool:
        """Whether another node that has this tree is online, and this one takes what it deletes."""
        if shared.paused is not None or not shared.scanned or shared.stale_rejoin is not None or shared.joining:
            return False
        ready = any(readiness(state) == TreeReadiness.READY for _, state in self.ctx.sharing(shared))
        return ready and not any(record.error and record.entry.deleted for record in shared.pending)

    def in_step(self, shared: SharedTree) -> None:
        """The tree is the same on every other node that is ready: a stale rejoin ends, and the time is recorded."""
        if shared.joining:
            return  # the others may be joining as well
        if shared.stale_rejoin is not None and self._awaits_rest(shared):
            return
        last, wall = self._memories[shared].last_in_sync_s, self.ctx.wall
        if shared.stale_rejoin is not None:
            self.ctx.notify("probation_over", tree=shared.name, reason="this host has no files that the others lack")
            self._end_rejoin(shared)
        elif shared.setup.suspect and shared.setup.suspect != shared.unread:
            self._end_rejoin(shared)  # paths were read, and had nothing new
        elif wall is not None and (last is None or wall - last >= _EVERY):
            self._record(shared, wall)

    def _awaits_rest(self, shared: SharedTree) -> bool:
        """Whether only partial peers have confirmed the tree, while another node may know more of the rest."""
        states = [readiness(state) for peer, state in self.ctx.sharing(shared) if shared.parts.is_covered_by(peer)]
        is_one_unheard = self.ctx.absent() or self.ctx.left_out(shared) or not self.ctx.knows_company()
        return TreeReadiness.READY not in states and bool(states or is_one_unheard)

    def _end_rejoin(self, shared: SharedTree) -> None:
        """Neither equal digests nor a user's decision say anything of what is unread: that stays suspect."""
        if shared.setup.suspect or (shared.has_lost_state and not self._all_lost(shared)):
            shared.setup = replace(shared.setup, suspect=frozenset(shared.unread))
        shared.stale_rejoin = None
        self._record(shared, self.ctx.wall)

    def _record(self, shared: SharedTree, wall: int | None) -> None:
        self._memories[shared].last_in_sync_s = wall
        self.ctx.emit(RecordInSync(shared.name, wall, shared.setup.suspect))

    def offerable(self, shared: SharedTree, paths: Iterable[TreePath], lacking: set[TreePath]) -> list[TreePath]:
        """Those of the paths that may be sent to a peer which knows nothing of the ``lacking`` ones.

        Of the lacking ones, old tombstones are forgotten here, too. So are those without a version: they only mark what
        should come back from a peer.
        """
        days = shared.setup.tombstone_days
        over, free = list[TreePath](), list[TreePath]()
        for path in paths:
            entry = shared.tree.get(path)
            empty = entry is not None and entry.deleted and not entry.version.dots
            old = entry is not None and self._is_old(entry.deleted_at, days, _SLACK)
            (over if path in lacking and (empty or old) else free).append(path)
        self._forget(shared, over)
        if shared.receives_only:
            shared.offer_last_directories(lacking.intersection(free))
        if shared.stale_rejoin is not None:
            if self._all_lost(shared):
                return shared.stale_rejoin.free(free)
            groups = shared.parts.by_holders((peer for peer, _ in self.ctx.sharing(shared)), free)
            free = []
            for holders, some in groups.items():
                first = self._goes_first(shared, holders)
                free += shared.stale_rejoin.sift(shared.tree, some, lacking, shared.replica, first)
        return free

    def _goes_first(self, shared: SharedTree, holders: frozenset[int]) -> bool:
        """Whether none of a path's holders will send its version first: each is joining, or has lost its state too."""
        joining = {peer.session for peer, _ in self.ctx.sharing(shared) if is_joining(peer.trees, shared.name)}
        lost = {peer.session for peer, state in self.ctx.sharing(shared) if state.state & TreeFlag.LOST}
        is_excluded = any(peer.session not in holders for peer, _ in self.ctx.sharing(shared))
        return bool(joining or is_excluded) and holders <= joining | lost

    def _all_lost(self, shared: SharedTree) -> bool:
        """Whether all nodes here have lost their state. Then nobody knows what was deleted, and they begin anew."""
        if (rejoin := shared.stale_rejoin) is None or not shared.has_lost_state:
            return False
        others = {peer.session: state.state for peer, state in self.ctx.sharing(shared)}
        rejoin.fellows.update(session for session, state in others.items() if state & TreeFlag.LOST)
        if self.ctx.left_out(shared):
            return False  # such a peer may know it
        return bool(others) and others.keys() <= rejoin.fellows and all(peer.pinged for peer in self.ctx.online())

    def _is_old(self, at: int | None, days: int, slack: int) -> bool:
        return self.ctx.wall is not None and at is not None and at > 0 and self.ctx.wall - at > days * DAY_S - slack

    def _forget(self, shared: SharedTree, paths: list[TreePath]) -> None:
        if paths:
            self.ctx.emit(Forget(shared.name, shared.remove(paths)))

    def decide(self, shared: SharedTree, verdict: Verdict, now: int) -> bool:
        """A user decides on entries that only this node has. Returns whether there were any."""
        if shared.stale_rejoin is None or not shared.stale_rejoin.extras:
            return False
        if verdict is Verdict.RESTORE:
            gone = _removable(shared.tree, shared.stale_rejoin.extras)
            shared.stale_rejoin.settle()
            self.ctx.emit(SetAside(shared.name, shared.remove(gone)))
        else:
            extras = shared.stale_rejoin.extras
            self._end_rejoin(shared)
            shared.offer(sorted(extras), now)
        shared.changed_at = now
        return True


def _rejoins_whole(shared: SharedTree) -> bool:
    return shared.stale_rejoin is not None and shared.stale_rejoin.scope is None


def _removable(tree: ModTree, extras: set[TreePath]) -> list[TreePath]:
    """The extras that still exist, without directories that contain anything else."""
    alive = [entry.path for entry in tree.entries() if not entry.deleted]
    needed = {above for path in alive if path not in extras for above in ancestors(path)}
    return [path for path in alive if path in extras and path not in needed]
