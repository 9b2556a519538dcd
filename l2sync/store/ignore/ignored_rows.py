"""Keeps ignored paths out of the index, and commits away from their files (decision 161)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from l2sync.modtree import Kind, Target, TreePath
from l2sync.modtree.ignore_rules import IgnoreRules
from l2sync.modtree.packed_entries import PackedTargets, is_deletion
from l2sync.store.index.index import Index

_ROWS_AT_ONCE = 10_000


def forget_ignored(index: Index, rules: IgnoreRules, digests: Mapping[TreePath, bytes]) -> dict[TreePath, bytes]:
    """Delete the rows of the ignored ones among these paths, as `Index.forget` does. Returns all others.

    The tree loses nothing by that, so its history and its positions stay. Raises sqlite3.Error.
    """
    others = dict(digests)
    paths = sorted(rules.candidates(list(digests)), reverse=True)  # a crash leaves no row without its directory
    for at in range(0, len(paths), _ROWS_AT_ONCE):
        rows = index.rows(paths[at : at + _ROWS_AT_ONCE])
        ignored = {path: others.pop(path) for path, row in rows.items() if rules.covers(path, row.kind)}
        index.forget(ignored, ignored, silent=True)
    return others


def without_ignored(rules: IgnoreRules, targets: Iterable[Target]) -> tuple[PackedTargets, list[TreePath]]:
    """The targets without those that would change an ignored file, and the paths of those.

    There are some only if the commit was planned before its node had heard of a rule.
    """
    targets = PackedTargets.of(targets)
    if not (candidates := rules.candidates(targets.paths())):
        return targets, []
    packed = zip(targets.files.paths, targets.expected, strict=True)
    kinds = {path: Kind.FILE for path, old in packed if path in candidates and old and not is_deletion(old)}
    known = (target.expected for target in targets.exceptions if target.entry.path in candidates)
    kinds |= {old.path: old.kind for old in known if old is not None and not old.deleted}
    if not (ignored := {path for path, kind in kinds.items() if rules.covers(path, kind)}):
        return targets, []
    return PackedTargets(target for target in targets if target.entry.path not in ignored), sorted(ignored)
