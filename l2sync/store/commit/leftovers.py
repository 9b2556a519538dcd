"""The removed directories that stay. One lingers for its ignored files, so its deletion is applied (decision 161)."""

from __future__ import annotations

from l2sync.modtree import Kind, Target, TreePath, VersionVector, ancestors, directories_above, lingering
from l2sync.modtree.packed_entries import PackedTargets

from .directories import ONLY_IGNORED
from .outcomes import CommitResult, outcomes_of


def lingering_targets(targets: PackedTargets, result: CommitResult) -> list[Target]:
    """The targets of a second commit, in place of the deletions that ignored files have kept from a first one.

    A directory that is in the way of a file has none: that stays a failure, which asks a person to move them.
    """
    if not (full := {path for path, reason in result.failed.items() if reason == ONLY_IGNORED}):
        return []
    files = {target.entry.path for target in targets if target.entry.kind not in (Kind.DIR, Kind.TOMBSTONE)}
    paths = {path for path in full if files.isdisjoint((path, *ancestors(path)))}
    paths |= directories_above(paths).intersection(result.changed)
    deletions = (target for target in targets if target.entry.deleted and target.entry.path in paths)
    return [Target(lingering(target.entry), target.expected) for target in deletions]


def blocked_directories(targets: PackedTargets, result: CommitResult) -> dict[TreePath, VersionVector]:
    """The directories that a failure at or below them has kept from being deleted or replaced, with their versions."""
    if not result.failed:
        return {}
    places = directories_above(result.failed).union(result.failed)
    removed = (
        target.expected for target in targets if target.entry.path in places and target.entry.kind is not Kind.DIR
    )
    return {entry.path: entry.version for entry in removed if entry is not None and entry.kind is Kind.DIR}


def amended(first: CommitResult, targets: list[Target], second: CommitResult) -> CommitResult:
    """The result of a commit, after a second one has tried other targets at some of its paths."""
    paths = {target.entry.path for target in targets}
    changed = [path for path in first.changed if path not in paths] + second.changed
    failed = {path: reason for path, reason in first.failed.items() if path not in paths} | second.failed
    result = CommitResult([*first.applied, *second.applied], changed, failed)
    outcomes_of(result).update((path, outcome) for path, outcome in outcomes_of(first).items() if path not in paths)
    outcomes_of(result).update(outcomes_of(second))
    return result
