"""The stages of a commit.

Conflict copies are durable before the files that they are copies of are replaced. A directory that keeps out other
users than before has its new attributes before anything is put into it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field
from functools import cache

from l2sync.base.commit_outcome import Outcome
from l2sync.modtree import Kind, Target, TreePath, ancestors, directories_above
from l2sync.modtree.moves import MoveTargets
from l2sync.modtree.opened_directory import opens, relies_on, shows, takes_away
from l2sync.modtree.order import must_follow
from l2sync.modtree.packed_entries import NO_ENTRIES, PackedEntries, PackedTargets
from l2sync.node.api import Committed
from l2sync.node.tree.merge_plan import MergePlan


@dataclass(slots=True)
class CommitStages:
    """The targets of one batch that are still to be committed, stage by stage, and the results so far.

    Invariant: a target is left out if one of its conflict copies could not be made. Its version would say that it
    includes the version that lost, which no file would hold then.
    """

    waiting: list[list[Target]]
    conflict_copies: Mapping[TreePath, frozenset[TreePath]]
    """For each path, the conflict copies that must be in place before it may be replaced."""
    gave_way: Set[TreePath] = frozenset()
    """As in `MergePlan`. Other nodes are sent these paths once they are in place."""
    closing: Set[TreePath] = frozenset()
    """The directories that are closed in a stage before their new content."""
    lacking: dict[TreePath, Outcome] = field(default_factory=dict)
    """The targets that are not in place, of those that were tried or left out so far."""
    failed: dict[TreePath, str] = field(default_factory=dict)
    """The error at each of them that has one."""
    applied: int = 0
    doing: PackedTargets = field(default_factory=lambda: PackedTargets(()))
    files: PackedEntries = NO_ENTRIES
    expected: Sequence[bytes | None] = ()
    """Both as in `MergePlan`. There are some only if there is one stage."""
    move: MoveTargets | None = None
    """If set, it is the only stage. The disk commits all of it or nothing."""

    @classmethod
    def of(cls, plan: MergePlan) -> CommitStages:
        """Divide a plan into stages. Mostly there is only one."""
        targets = plan.as_targets()
        if plan.files and (plan.conflict_copies or any(map(_closes_late, targets))):
            plan.unpack()
            targets = plan.as_targets()
        opened_last = _opened_last(targets)
        closing = _closed_first(targets, opened_last)
        if not (plan.conflict_copies or closing):
            return cls([targets], {}, plan.gave_way, files=plan.files, expected=plan.expected)
        by_path = {target.entry.path: target for target in targets}
        copies_of = {
            path: frozenset(copies & by_path.keys()) for path, copies in plan.conflict_copies.items() if path in by_path
        }
        copies = frozenset().union(*copies_of.values())
        above = {a for copy in copies for a in ancestors(copy) if a in by_path and _precedes_copies(by_path[a])}
        above = (above - opened_last) | closing

        @cache
        def height(path: TreePath) -> int:
            before = copies_of.get(path, frozenset()) | above.intersection(ancestors(path))
            return 1 + max(map(height, before), default=-1)

        early = copies | above
        last = 1 + max(map(height, early), default=-1)
        rounds: list[list[Target]] = [[] for _ in range(last + 1)]
        for target in targets:
            path = target.entry.path
            rounds[height(path) if path in early else last].append(target)
        return cls(rounds, copies_of, plan.gave_way, closing)

    def next(self) -> PackedTargets:
        """The targets of the next stage, without those that depend on a target which is not in place."""
        doing, unsettled = list[Target](), directories_above(self.lacking)
        for target in self.waiting.pop(0):
            path = target.entry.path
            if self.lacking and (missing := self.conflict_copies.get(path, frozenset()) & self.lacking.keys()):
                self.lacking[path] = Outcome.FAILED
                reasons = (self.failed[copy] for copy in missing if copy in self.failed)
                why = next(reasons, "something else is at its path")
                self.failed[path] = f"its conflict copy cannot be made: {why}"
            elif path in unsettled and opens(target.expected, target.entry):
                self.lacking[path] = Outcome.SKIPPED
            else:
                doing.append(target)
        self.doing = self.move or PackedTargets(doing, self.files, self.expected)
        return self.doing

    def done(self, event: Committed) -> None:
        """Record the result of a stage."""
        made = set(PackedEntries.of(event.applied).paths)
        self.applied += len(made)
        self.lacking.update((path, event.outcome(path)) for path in self.doing.paths() if path not in made)
        self.failed.update(event.failed)
        if unclosed := {path for path in self.closing if path in self.lacking}:
            self._skip_below(unclosed)

    def _skip_below(self, unclosed: Set[TreePath]) -> None:
        """Leave out what is below directories that were to be closed, and the pointers and deletions that follow it."""
        for stage in self.waiting:
            tops = {target.entry.path for target in stage if must_follow(target.entry)} | unclosed
            paths = (target.entry.path for target in stage)
            skipped = [path for path in paths if not tops.isdisjoint((path, *ancestors(path)))]
            self.lacking.update(dict.fromkeys(skipped, Outcome.SKIPPED))
            stage[:] = [target for target in stage if target.entry.path not in self.lacking]


def _opened_last(targets: list[Target]) -> set[TreePath]:
    """The directories whose opening would show what other targets remove, replace or narrow."""
    opened = (target for target in targets if opens(target.expected, target.entry))
    openings = {target.entry.path: (target.expected, target.entry) for target in opened if target.expected}
    pairs = ((target.expected, target.entry) for target in (targets if openings else ()))
    outdated = (old for old, new in pairs if old is not None and not old.deleted and takes_away(old, new))
    return {path for old in outdated for path in openings.keys() & ancestors(old.path) if shows(*openings[path], old)}


def _closed_first(targets: list[Target], opened_last: Set[TreePath]) -> set[TreePath]:
    """The directories that other targets rely on, and that a commit closes only at its end, if at all.

    A commit narrows a mode at once. But owner, group and ACL change last, and if that fails, the old mode comes back.
    One that is ``opened_last`` can't go first, so the planner leaves its new content to the next commit.
    """
    early = (target for target in targets if _closes_late(target) and target.entry.path not in opened_last)
    closing = {target.entry.path: target.entry for target in early}
    others = (target for target in targets if not opens(target.entry, target.expected)) if closing else ()
    below = ((target, top) for target in others for top in ancestors(target.entry.path) if top in closing)
    return {top for target, top in below if relies_on(closing[top], target.expected, target.entry)}


def _closes_late(target: Target) -> bool:
    return target.entry.kind is Kind.DIR and opens(target.entry, target.expected) and not _only_narrows(target)


def _only_narrows(target: Target) -> bool:
    new, old = target.entry, target.expected
    same = old is not None and (old.uid, old.gid, old.xattrs) == (new.uid, new.gid, new.xattrs)
    return old is not None and same and not new.mode & ~old.mode


def _precedes_copies(target: Target) -> bool:
    """Whether a target must be in place before a conflict copy is made below it.

    That holds for a directory that is new, or may take a permission away. Any other stays in the last stage, so that a
    renamed directory does not get its attributes before older changes are in place.
    """
    new, old = target.entry, target.expected
    if new.kind is not Kind.DIR:
        return False
    if old is None or old.kind is not Kind.DIR or (old.uid, old.gid, old.xattrs) != (new.uid, new.gid, new.xattrs):
        return True
    return bool(old.mode & ~new.mode or (old.mode ^ new.mode) & ~0o777)
