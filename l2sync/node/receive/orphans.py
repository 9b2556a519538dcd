"""Orphans: entries that arrive before the directory above them, because this node has missed its batch.

An orphan can't be put in place, but that is no fault of its path. So it is skipped only until its directory comes, and
pointers wait for it like for a missed batch (decision 133).
"""

from __future__ import annotations

from collections.abc import Container, Sequence

from l2sync.modtree import ROOT, Entry, TreePath, parent
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.paths import parents
from l2sync.node.base.probe import digest_in_pieces
from l2sync.node.tree.shared_tree import SharedTree

from .incoming_batch import IncomingBatch

NO_DIRECTORY = "the directory above it has not arrived yet"
"""The reason for which an orphan is skipped. The origin does not log it."""


def without_orphans(batch: IncomingBatch, entries: Sequence[Entry], now: int) -> Sequence[Entry]:
    """The entries without the orphans. Those are added to ``batch.put_off`` and to the tree's failures.

    An entry whose directory has failed here is no orphan: the disk reports its failure.
    """
    shared, failures = batch.shared, batch.shared.path_failures
    entries = PackedEntries.of(entries)
    above = parents(entries.alive().paths)
    above.difference_update((ROOT,), entries.paths, batch.failed)
    absent = {path for path in above if shared.tree.get(path) is None and not _has_failed(shared, path)}
    if not absent:
        return entries
    for entry in sorted(entries, key=lambda entry: entry.path):
        if entry.path != ROOT and not entry.deleted and parent(entry.path) in absent:
            batch.put_off[entry.path] = NO_DIRECTORY
            failures.cannot_place(entry, NO_DIRECTORY, digest_in_pieces(entry), now)
            if shared.tree.get(entry.path) is None:
                absent.add(entry.path)
    return [entry for entry in entries if entry.path not in batch.put_off]


def release_orphans(shared: SharedTree, entries: Sequence[Entry], withheld: Container[TreePath], now: int) -> None:
    """Accept again the orphans whose directories are among these entries.

    Those that don't come along count as missed, so that this node catches up before it commits another pointer. A
    directory that is ``withheld`` for an opening releases none: each catch-up would bring it, and so be begun again,
    while the opening may wait for a pointer.
    """
    failures = shared.path_failures
    orphans = dict[TreePath, list[TreePath]]()
    for path, failure in failures.failing.items():
        if failure.reason == NO_DIRECTORY:
            orphans.setdefault(parent(path), []).append(path)
    if not orphans:
        return
    released = set[TreePath]()
    for entry in sorted((one for one in entries if one.path in orphans), key=lambda one: one.path):
        if entry.path not in withheld and not failures.held_back(entry.path, digest_in_pieces(entry), now):
            for path in orphans.pop(entry.path, ()):
                del failures.failing[path]
                released.add(path)
    if released.difference(entry.path for entry in entries):
        shared.caught_up.missed(now)


def _has_failed(shared: SharedTree, path: TreePath) -> bool:
    failure = shared.path_failures.failing.get(path)
    return failure is not None and failure.reason != NO_DIRECTORY
