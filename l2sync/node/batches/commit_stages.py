"""The stages of a commit: conflict copies are durable before the files that they are copies of are replaced."""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from functools import cache

from l2sync.modtree import Kind, Target, TreePath, ancestors
from l2sync.node.api import Committed

from .merge_plan import MergePlan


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
    changed: set[TreePath] = field(default_factory=set)
    failed: dict[TreePath, str] = field(default_factory=dict)
    lacking: set[TreePath] = field(default_factory=set)
    """Targets of earlier stages that are not in place."""
    applied: int = 0
    doing: tuple[Target, ...] = ()

    @classmethod
    def of(cls, plan: MergePlan) -> CommitStages:
        """Divide a plan into stages. Without conflicts there is only one."""
        targets = plan.as_targets()
        if not plan.conflict_copies:
            return cls([targets], {}, plan.gave_way)
        by_path = {target.entry.path: target for target in targets}
        copies_of = {
            path: frozenset(copies & by_path.keys()) for path, copies in plan.conflict_copies.items() if path in by_path
        }
        copies = frozenset().union(*copies_of.values())
        above = {a for copy in copies for a in ancestors(copy) if a in by_path and _precedes_copies(by_path[a])}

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
        return cls(rounds, copies_of, plan.gave_way)

    def next(self) -> tuple[Target, ...]:
        """The targets of the next stage, without those whose conflict copies are missing."""
        doing = list[Target]()
        for target in self.waiting.pop(0):
            path = target.entry.path
            missing = self.lacking and self.conflict_copies.get(path, frozenset()) & self.lacking
            if missing:
                self.lacking.add(path)
                reasons = (self.failed[copy] for copy in missing if copy in self.failed)
                why = next(reasons, "something else is at its path")
                self.failed[path] = f"its conflict copy cannot be made: {why}"
            else:
                doing.append(target)
        self.doing = tuple(doing)
        return self.doing

    def done(self, event: Committed) -> None:
        """Record the result of a stage."""
        made = {entry.path for entry in event.applied}
        self.applied += len(made)
        self.lacking.update(target.entry.path for target in self.doing if target.entry.path not in made)
        self.changed.update(event.changed)
        self.failed.update(event.failed)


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
