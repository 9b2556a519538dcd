"""Removes conflict copies that are no longer needed (decision 86).

- A copy is removed when its content has equalled that of the file for a while. This doesn't hold if the file is the
  very version that had lost: a host that is away may have the newer version that won, and rely on the copy.
- A small copy is removed some time after its file was deleted. So pid files and lock files, which come and go on
  several hosts, leave no heap of copies. A larger copy may be all that is left of somebody's work, and stays.
- The copies of a file that came and went in quick succession are removed seconds after it (see `short_lived`).
- Each is removed only if it belongs to the owner of the file. So no user can have another's file removed.

Every node does this by itself while its tree is in sync. All nodes come to the same deletion, as they had come to the
same copy. What a user has written, changed, restored or merely named like a copy stays (see `is_copy`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from l2sync.base.deadlines import earliest
from l2sync.modtree import Entry, TreePath, cleared, copy_of, is_copy
from l2sync.node.api import Commit
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context
from l2sync.node.batches.merge_plan import make_plan
from l2sync.node.tree.conflict_copies import is_orphan, standing_beside
from l2sync.node.tree.shared_tree import SharedTree

_AT_ONCE = 1000
"""The most conflict copies that are checked at a time: two trees that meet may have one for each file."""


@dataclass(slots=True)
class _Looks:
    """The checks of one tree. ``repeats``: copies with the content of their file, and since when (ns)."""

    next_at: int = 0
    repeats: dict[TreePath, int] = field(default_factory=dict)


class CopyCleanup(Component):
    """Removes conflict copies that are no longer needed.

    ``calm`` tells whether a tree is the same on all online nodes, with no change on its way.
    """

    def __init__(self, context: Context, calm: Callable[[SharedTree], bool]) -> None:
        self.ctx, self._calm = context, calm
        self._looks = {name: _Looks() for name in context.trees}

    def handle_timer(self, now: int) -> None:
        """Check the conflict copies of the trees whose time has come."""
        for shared in self.ctx.trees.values():
            self._clear_leftovers(shared, now)
            self._check(shared, now)

    def _clear_leftovers(self, shared: SharedTree, now: int) -> None:
        """Remove the copies of short-lived files that have stayed deleted."""
        due = self._leftovers_due(shared)
        if due is not None and due <= now and self._may(shared):
            leftovers = shared.short_lived.take_leftovers(now - self._linger)
            self._clear(shared, list(self._known(shared, sorted(shared.tree.conflicts.intersection(leftovers)))))

    def _leftovers_due(self, shared: SharedTree) -> int | None:
        since = shared.short_lived.quiet_since
        return None if since is None else since + self._linger

    @property
    def _linger(self) -> int:
        """ns for which a short-lived file must stay deleted: 5 s."""
        return self.ctx.settings.copies_each // 12

    def _check(self, shared: SharedTree, now: int) -> None:
        looks, copies = self._looks[shared.name], shared.tree.conflicts
        if not copies:
            looks.repeats.clear()
            shared.orphans.clear()
            return
        if now < looks.next_at or not self._may(shared):
            return
        looks.next_at = now + self.ctx.settings.copies_each
        some = copies if len(copies) <= _AT_ONCE else {*self.ctx.rng.sample(sorted(copies), _AT_ONCE), *looks.repeats}
        going = [copy for copy in self._known(shared, some) if self._is_over(shared, looks, copy, now)]
        for seen in (looks.repeats, shared.orphans):
            for path in [path for path in seen if path not in copies]:
                del seen[path]
        self._clear(shared, going)

    def _clear(self, shared: SharedTree, going: list[Entry]) -> None:
        if going:
            # As a merge, so that a deleted directory goes with the last copy in it.
            targets = tuple(make_plan(shared.tree, map(cleared, going)).as_targets())
            self.ctx.emit(Commit(shared.name, (self.ctx.cluster.session, 0), targets))
            self.ctx.notify("copies_cleared", tree=shared.name, count=len(going))

    def next_deadline(self) -> int | None:
        """When to check again (ns); None if there is nothing to check."""
        due = None
        for shared in self.ctx.trees.values():
            if shared.tree.conflicts and shared.paused is None and not shared.receives_only:
                due = earliest((due, self._looks[shared.name].next_at, self._leftovers_due(shared)))
        return None if due is None else max(due, self.ctx.timed_at + self.ctx.settings.copies_each // 60)

    def _may(self, shared: SharedTree) -> bool:
        if shared.paused is not None or shared.receives_only or shared.stale_rejoin is not None:
            return False
        return shared.holds.deletions is None and self._calm(shared)

    def _known(self, shared: SharedTree, paths: Iterable[TreePath]) -> Iterable[Entry]:
        return (copy for path in paths if (copy := shared.tree.get(path)) and is_copy(copy))

    def _is_over(self, shared: SharedTree, looks: _Looks, copy: Entry, now: int) -> bool:
        """Whether this copy has been unneeded for long enough."""
        standing = standing_beside(shared.tree, copy.path)
        if standing is None and is_orphan(shared.tree, copy):
            shared.orphans.setdefault(copy.path, now)
        if standing is None or not _repeats(copy, standing):
            looks.repeats.pop(copy.path, None)
        elif now - looks.repeats.setdefault(copy.path, now) >= self.ctx.settings.copies_each:
            return True
        orphaned = shared.orphans.get(copy.path)
        return orphaned is not None and now - orphaned >= self.ctx.settings.copies_orphaned


def _repeats(copy: Entry, standing: Entry) -> bool:
    """Whether a copy equals its file, and a version that replaces the file would leave a copy of it again."""
    return standing.uid == copy.uid and standing.same_content(copy) and copy_of(standing).dot != copy.dot
