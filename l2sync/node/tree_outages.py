"""Contains errors: an error in the node's work on one tree stops that tree alone (decision 52).

The caller of the node's methods passes on what they raise. The error may have left the tree's state half changed, so
none of that state is used again. The tree is read again from its index, which is whole, and scanned.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from traceback import walk_tb

from l2sync.base.backoff import Backoff
from l2sync.base.deadlines import earliest
from l2sync.frames import Verdict
from l2sync.modtree import ModTree

from .api import Answer, DecideRequest, DiskEvent, ReloadIndex, Request, TakenUp, TreeSetup
from .base.component import Component
from .base.context import Context
from .receive.incoming_batch import IncomingBatch
from .safety.tombstone_gc import TombstoneGc
from .send.outgoing_batch import OutgoingBatch
from .tree.shared_tree import SharedTree

_FORGIVEN = 10
"""After this multiple of the longest wait without an error, the next one starts with the shortest wait again."""


@dataclass(slots=True)
class _Outage:
    """One stopped tree; times in ns. ``retry_at`` is None while the disk reads the index, or if only a user retries."""

    backoff: Backoff[int]
    began: int
    retry_at: int | None


class TreeOutages(Component):
    """Stops the work on a tree after an error, and takes the tree up again after a wait, which doubles each time.

    ``forget`` has all components drop what rests on a tree's state.
    """

    def __init__(self, context: Context, tombstone_gc: TombstoneGc, forget: Callable[[SharedTree, int], None]) -> None:
        self.ctx = context
        self._tombstone_gc = tombstone_gc
        self._forget_tree = forget
        self._tree_outages: dict[str, _Outage] = {}

    def begin(self, error: Exception, now: int, tree: str | None = None) -> bool:
        """Stop the tree that an error concerns. ``tree`` names it if the caller knows it.

        Returns False if the error concerns no single tree, or one that has stopped already. Then the node's state may
        be wrong.
        """
        shared = tree_at_fault(error) if tree is None else self.ctx.trees[tree]
        if shared is None or self.ctx.trees[shared.name] is not shared or shared.outage is not None:
            return False
        settings, before = self.ctx.settings, self._tree_outages.get(shared.name)
        backoff = Backoff(settings.retry_first, settings.retry_most)
        if before is not None and now - before.began < _FORGIVEN * settings.retry_most:
            backoff = before.backoff
        wait = backoff.fail()
        self._tree_outages[shared.name] = _Outage(backoff, now, now + wait)
        reason = str(error) or type(error).__name__
        blank = replace(shared.setup, known=ModTree(), replica=shared.replica, counter=shared.counter, lost=False)
        blank = replace(blank, last_final=shared.write_counter.recorded)
        self._put(shared, replace(blank, outage=f"an internal error, see the log of the agent: {reason}"), now)
        self.ctx.notify("tree_failed", "error", tree=shared.name, again_s=wait // 10**9, reason=reason, exc_info=error)
        return True

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """The disk has read a tree's index again, or has failed to."""
        if not isinstance(event, TakenUp):
            return
        if event.error is not None:
            outage = self._tree_outages[shared.name]
            outage.retry_at = now + outage.backoff.fail()
            return
        # Pointers are sent in the order of their counters, so the counter does not fall.
        counter = max(event.counter, shared.counter) if shared.write_counter.is_own(event.replica) else event.counter
        setup = replace(shared.setup, known=event.known, replica=event.replica, counter=counter, outage=None)
        fresh = self._put(
            shared, replace(setup, last_in_sync_s=event.last_in_sync_s, lost=event.lost, kept=event.kept), now
        )
        self._tombstone_gc.take_up(fresh)
        self.ctx.notify("tree_taken_up", tree=shared.name)

    def submit(self, request: Request, now: int) -> None:
        """If a user approves a tree that has stopped, take it up now."""
        match request:
            case DecideRequest(number, tree, Verdict.APPROVE):
                shared = self.ctx.trees.get(tree)
                if shared is not None and shared.outage is not None:
                    self._retry(tree, now)
                    self.ctx.emit(Answer(number, True, f"{tree}: is being read again"))

    def _retry(self, tree: str, now: int) -> None:
        backoff = Backoff(self.ctx.settings.retry_first, self.ctx.settings.retry_most, failures=1)
        outage = self._tree_outages.setdefault(tree, _Outage(backoff, now, now))
        outage.backoff, outage.retry_at = backoff, now
        self.handle_timer(now)

    def handle_timer(self, now: int) -> None:
        """Take up the trees whose wait is over."""
        for name, outage in self._tree_outages.items():
            if outage.retry_at is not None and outage.retry_at <= now:
                outage.retry_at = None
                self.ctx.emit(ReloadIndex(name))

    def next_deadline(self) -> int | None:
        """When the next tree is to be taken up (ns); None if none waits."""
        return earliest(one.retry_at for one in self._tree_outages.values()) if self._tree_outages else None

    def _put(self, old: SharedTree, setup: TreeSetup, now: int) -> SharedTree:
        """Replace the state of a tree, and end the batches that rest on the old one."""
        fresh = SharedTree(setup, self.ctx.settings, old.draw)
        fresh.holds.duplicate_identity, fresh.holds.by_peers = old.holds.duplicate_identity, old.holds.by_peers
        fresh.on_change = old.on_change
        # before the components forget the old state: an error in one of them must not have the tree stopped again
        self.ctx.trees[old.name] = self.ctx.by_tag[old.tag] = fresh
        self._forget_tree(old, now)
        return fresh


def tree_at_fault(error: Exception) -> SharedTree | None:
    """The tree that an error concerns: the innermost call that had to do with exactly one tree tells (decision 52).

    So no variable has to name the tree at work, which some code path would forget to set.
    """
    frames = [frame for frame, _ in walk_tb(error.__traceback__)]
    for frame in reversed(frames):
        trees = {shared.name: shared for shared in _trees_among(frame.f_locals.values())}
        if len(trees) == 1:
            return next(iter(trees.values()))
    return None


def _trees_among(values: Iterable[object]) -> Iterable[SharedTree]:
    for value in values:
        if isinstance(value, SharedTree):
            yield value
        elif isinstance(value, OutgoingBatch | IncomingBatch):
            yield value.shared
