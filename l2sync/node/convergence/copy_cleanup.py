"""Removes conflict copies that equal their file, and those beyond `max_conflicts` (decision 86).

- A copy is removed when its content and owner have equalled those of the file for a while, and the tree is in sync.
  This doesn't hold if the file is the very version that had lost: a host that is away may have the newer version that
  won, and rely on the copy.
- A path's oldest copies are removed at once if it has too many: while hosts keep writing it, its tree is never in sync.

Every node does this by itself. All nodes come to the same deletion, as they had come to the same copy. What a user has
written, changed, restored or merely named like a copy stays (see `is_copy`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import islice

from l2sync.base.deadlines import earliest
from l2sync.modtree import Entry, TreePath, cleared, copy_of, is_copy
from l2sync.node.api import Commit
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context
from l2sync.node.tree.conflict_copies import standing_beside
from l2sync.node.tree.merge_plan import make_plan
from l2sync.node.tree.shared_tree import SharedTree

_AT_ONCE = 1000
"""The most conflict copies that are checked at a time: two trees that meet may have one for each file."""


@dataclass(slots=True)
class _Looks:
    """The checks of one tree. ``repeats``: copies with the content of their file, and since when (ns)."""

    next_at: int = 0
    repeats: dict[TreePath, int] = field(default_factory=dict)
    limited_at: int = -1
    """When `max_conflicts` was last applied (ns)."""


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
            looks = self._looks[shared.name]
            if not shared.tree.conflicts:
                looks.repeats.clear()
            elif not self._may(shared):
                continue
            elif (due := self._limit_due(shared)) is not None and due <= now:
                looks.limited_at = now
                self._clear(shared, list(islice(self._surplus(shared, now), _AT_ONCE)))
            elif now >= looks.next_at and self._calm(shared):
                self._clear_repeats(shared, looks, now)

    def next_deadline(self) -> int | None:
        """When to check again (ns); None if there is nothing to check."""
        due = None
        for shared in self.ctx.trees.values():
            if shared.tree.conflicts and shared.paused is None and not shared.receives_only:
                due = earliest((due, self._looks[shared.name].next_at, self._limit_due(shared)))
        return None if due is None else max(due, self.ctx.timed_at + self._interval)

    @property
    def _interval(self) -> int:
        """The least time between two checks (ns): a second."""
        return self.ctx.settings.copies_each // 60

    def _may(self, shared: SharedTree) -> bool:
        if shared.paused is not None or shared.receives_only or shared.stale_rejoin is not None:
            return False
        return shared.holds.deletions is None

    def _limit_due(self, shared: SharedTree) -> int | None:
        limit, limited_at = shared.setup.max_conflicts, self._looks[shared.name].limited_at
        if limit is None or len(shared.tree.conflicts) <= limit or not shared.scanned or shared.joining:
            return None
        is_current = shared.crowded_paths.is_current(shared.tree, shared.changed_at) and shared.changed_at < limited_at
        return limited_at + (self.ctx.settings.copies_each if is_current else self._interval)

    def _surplus(self, shared: SharedTree, now: int) -> Iterable[Entry]:
        """The copies beyond `max_conflicts`. Each owner's count separately, so that no user pushes out another's."""
        limit = shared.setup.max_conflicts
        assert limit is not None
        for paths in shared.crowded(now).values():
            by_owner: dict[int, list[Entry]] = {}
            for copy in self._known(shared, paths):
                by_owner.setdefault(copy.uid, []).append(copy)
            for copies in by_owner.values():
                yield from sorted(copies, key=lambda one: (one.mtime_ns, one.path))[:-limit]

    def _clear_repeats(self, shared: SharedTree, looks: _Looks, now: int) -> None:
        copies = shared.tree.conflicts
        looks.next_at = now + self.ctx.settings.copies_each
        some = copies if len(copies) <= _AT_ONCE else {*self.ctx.rng.sample(sorted(copies), _AT_ONCE), *looks.repeats}
        going = [copy for copy in self._known(shared, some) if self._is_over(shared, looks, copy, now)]
        for path in [path for path in looks.repeats if path not in copies]:
            del looks.repeats[path]
        self._clear(shared, going)

    def _clear(self, shared: SharedTree, going: list[Entry]) -> None:
        if going:
            # As a merge, so that a deleted directory goes with the last copy in it.
            targets = tuple(make_plan(shared.tree, map(cleared, going)).as_targets())
            self.ctx.emit(Commit(shared.name, (self.ctx.cluster.session, 0), targets))
            self.ctx.notify("copies_cleared", tree=shared.name, count=len(going))

    def _known(self, shared: SharedTree, paths: Iterable[TreePath]) -> Iterable[Entry]:
        return (copy for path in paths if (copy := shared.tree.get(path)) and not copy.deleted and is_copy(copy))

    def _is_over(self, shared: SharedTree, looks: _Looks, copy: Entry, now: int) -> bool:
        """Whether this copy has equalled its file for long enough."""
        standing = standing_beside(shared.tree, copy.path)
        if standing is None or not _repeats(copy, standing):
            looks.repeats.pop(copy.path, None)
            return False
        return now - looks.repeats.setdefault(copy.path, now) >= self.ctx.settings.copies_each


def _repeats(copy: Entry, standing: Entry) -> bool:
    """Whether a copy equals its file, and a version that replaces the file would leave a copy of it again."""
    return standing.uid == copy.uid and standing.same_content(copy) and copy_of(standing).dot != copy.dot
