"""Keeps a joining tree from moving a renamed file's old name aside before its new name is in place."""

from __future__ import annotations

from collections.abc import Sequence

from l2sync.base.display_path import display_path
from l2sync.modtree import Entry, Kind, TreePath
from l2sync.modtree.renames import likeness
from l2sync.node.joining.obsolete_entries import superseding_entries
from l2sync.node.tree.shared_tree import SharedTree

from .incoming_batch import IncomingBatch
from .pointer_filter import CATCHING_UP

_WAITS = "its deletion waits for the new name"


def without_early_old_names(batch: IncomingBatch, entries: Sequence[Entry]) -> Sequence[Entry]:
    """The entries without those that would move a renamed file's old name aside before its new name is in place.

    A commit removes old names last, but `set_obsolete_aside` precedes it. An entry is added to ``batch.put_off`` if
    this commit may bring the new name, and to ``batch.failed`` if that has failed (decision 127).
    """
    shared = batch.shared
    if not (superseding := superseding_entries(shared, entries)):
        return entries
    waiting = {one.path for one in superseding}  # they don't wait for each other, since that may be a cycle
    files = (one for one in entries if not one.deleted and one.kind is not Kind.DIR and one.path not in waiting)
    coming = {likeness(one) for one in files if not _stands(shared, one)}
    failed = _failed_by_likeness(batch, {entry.path for entry in entries})
    for theirs in superseding:
        old = {
            likeness(one) for one in shared.tree.entries(theirs.path) if one.kind is not Kind.DIR and not one.deleted
        }
        if (theirs.moved and coming) or not coming.isdisjoint(old):
            batch.put_off[theirs.path] = CATCHING_UP
        elif (new := min((failed[one] for one in old if one in failed), default=None)) is not None:
            batch.failed[theirs.path] = f"{_WAITS} {display_path(new)}"
    return [entry for entry in entries if entry.path not in batch.put_off and entry.path not in batch.failed]


def _failed_by_likeness(batch: IncomingBatch, retried: set[TreePath]) -> dict[int, TreePath]:
    """The paths whose new content could not be put in place, by the `likeness` of that content."""
    failures = [one for one in batch.shared.path_failures.failing.items() if not one[1].reason.startswith(_WAITS)]
    failed = {one: path for path, failure in failures if path not in retried for one in failure.likenesses}
    return failed | {likeness(one): one.path for one in batch.relevant if one.path in batch.failed and not one.deleted}


def _stands(shared: SharedTree, theirs: Entry) -> bool:
    return (mine := shared.tree.get(theirs.path)) is not None and mine.same_content(theirs)
