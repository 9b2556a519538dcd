"""Rebases changes of rights on the writes that scans have recorded since a commit was planned."""

from __future__ import annotations

from l2sync.modtree import Target, expand, unpack_entry
from l2sync.modtree.merge import sets_only_rights, with_applied_rights
from l2sync.modtree.packed_entries import PackedTargets
from l2sync.store.index.index import Index


def rebased(targets: PackedTargets, index: Index) -> PackedTargets:
    """The portable targets, with each change of rights merged into the index's version. Raises sqlite3.Error.

    Both commute. Without this, the scans of a busy log or directory could overtake each commit.
    """
    rows = index.rows(target.entry.path for target in targets.exceptions if sets_only_rights(target))
    if not rows:
        return targets
    exceptions = list(targets.exceptions)
    for at, target in enumerate(exceptions):
        if (row := rows.get(target.entry.path)) is not None:
            known = unpack_entry(expand(row.packed), sound=True)[0]
            if not target.entry.version.covers(known.version) and (merged := with_applied_rights(known, target.entry)):
                exceptions[at] = Target(merged, known)
    return PackedTargets(exceptions, targets.files, targets.expected)
