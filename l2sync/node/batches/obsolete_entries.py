"""Moves aside what a joining tree has found, and the cluster has deleted (decision 72)."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from l2sync.base.display_path import display_path
from l2sync.modtree import Entry, Kind, Resolution, TreePath, as_written
from l2sync.modtree.entry import host_of
from l2sync.modtree.generations import writes
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.packed_merge import SUPERSEDING, Relation, merge_concurrent
from l2sync.modtree.renames import likeness
from l2sync.modtree.restriction_marks import restriction_marks
from l2sync.modtree.tree import packed_at
from l2sync.native.batch_loops import highest_counters, inspect_entries
from l2sync.node.api import SetAside
from l2sync.node.base.context import Context
from l2sync.node.tree.first_merge import is_obsolete, merge_deferring
from l2sync.node.tree.late_deletions import is_revoked, merge_stamped, stamped
from l2sync.node.tree.shared_tree import SharedTree

from .incoming_batch import IncomingBatch
from .merge_plan import MergeRule
from .pointer_filter import CATCHING_UP

_WAITS = "its deletion waits for the new name"


def without_early_old_names(batch: IncomingBatch, entries: Sequence[Entry]) -> Sequence[Entry]:
    """The entries without those that would move a renamed file's old name aside before its new name is in place.

    A commit removes old names last, but `set_obsolete_aside` precedes it. An entry is added to ``batch.put_off`` if
    this commit may bring the new name, and to ``batch.failed`` if that has failed (decision 127).
    """
    shared = batch.shared
    if not (superseding := _superseding(shared, entries)):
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


def set_obsolete_aside(ctx: Context, shared: SharedTree, entries: Iterable[Entry], now: int) -> None:
    """Move to `.l2sync/aside` what these entries, which are about to be committed, make obsolete.

    The paths leave the index without a deletion, so the cluster's entries are taken as they are.
    """
    gone = [path for theirs in _superseding(shared, entries) for path in shared.tree.paths(theirs.path)]
    if not gone:
        return
    digests = shared.remove(gone)
    ctx.emit(SetAside(shared.name, digests, look=False))
    ctx.notify("found_obsolete", "warning", tree=shared.name, count=len(digests))
    if shared.stale_rejoin is not None:
        shared.stale_rejoin.extras.difference_update(digests)
    shared.changed_at = now


def _superseding(shared: SharedTree, entries: Iterable[Entry]) -> list[Entry]:
    """Those of another node's entries for which what stands at their paths goes aside."""
    is_new = not shared.receives_only and (shared.first_merge is not None or _has_lost_state(shared))
    listed = PackedEntries.of(entries)
    deleted = listed.packed().deleted_paths()
    authors = zip(deleted, inspect_entries(packed_at(shared.tree, deleted))[3], strict=True)
    found = {path for path, author in authors if author is None or host_of(author) != author}
    known = listed.unpacking_at(found).exceptions  # the others meet nothing, or a file that they can't make obsolete
    candidates = known if is_new else (one for one in known if as_written(one).deleted)
    pairs = ((shared.tree.get(theirs.path), theirs) for theirs in candidates)
    return [theirs for mine, theirs in pairs if mine is not None and _goes_aside(shared, mine, theirs)]


def _has_lost_state(shared: SharedTree) -> bool:
    return shared.first_merge is None and shared.stale_rejoin is not None and shared.stale_rejoin.lost


def _goes_aside(shared: SharedTree, mine: Entry, theirs: Entry) -> bool:
    if shared.receives_only:  # it has found nothing itself, but may have the last copy
        return mine.kind is not Kind.DIR and is_revoked(mine, theirs)
    if _defers(shared, mine):
        return is_obsolete(mine, theirs)
    if mine.kind is Kind.DIR and _has_lost_state(shared) and not theirs.found and is_obsolete(mine, theirs):
        return all(one.deleted or is_found_here(shared, one) for one in shared.tree.entries(mine.path))
    # On every host that has it: the finder may be gone, or have lost its state.
    return mine.kind is not Kind.DIR and is_revoked(mine, theirs)


def is_found_here(shared: SharedTree, entry: Entry) -> bool:
    """Whether an entry is of something that exists, and that this node has found."""
    return entry.found and shared.write_counter.is_own(entry.dot[0]) and not as_written(entry).deleted


def merge_rule(shared: SharedTree, wall: int | None = None) -> MergeRule:
    """How an entry of this tree, if there is one, is merged with another node's. ``wall``: seconds since 1970."""

    def first_merge(mine: Entry | None, theirs: Entry) -> Resolution:
        if mine is None or mine.dot == theirs.dot or not _defers(shared, mine):
            return merge_stamped(mine, theirs)
        winner, copies = merge_deferring(mine, theirs, shared.tree.has_children(mine.path))
        return Resolution(stamped(winner, wall) if is_found_here(shared, winner) else winner, copies)

    def after_loss(mine: Entry | None, theirs: Entry) -> Resolution:
        if mine is None or not is_found_here(shared, mine) or theirs.found or theirs.deleted:
            return merge_stamped(mine, theirs)
        return merge_deferring(mine, theirs, has_children=False)

    def first_merge_packed(mine: Sequence[bytes], theirs: PackedEntries) -> list[bytes] | None:
        is_own = shared.write_counter.is_own
        if not all(map(is_own, highest_counters(mine))) or any(map(is_own, highest_counters(theirs.items))):
            return None
        return merge_concurrent(mine, theirs, set(filter(shared.withholds, theirs.paths)))

    if _has_lost_state(shared):
        return MergeRule(after_loss, unpacks=frozenset((Relation.CONCURRENT,)))
    if shared.first_merge is None or shared.receives_only:
        return MergeRule(merge_stamped)
    return MergeRule(first_merge, first_merge_packed, SUPERSEDING - {Relation.MERGED})


def _defers(shared: SharedTree, mine: Entry) -> bool:
    """Whether an entry counts as found: it is withheld, and includes no write of the cluster.

    After a restart all paths are withheld again, so only the version tells what the first merge has brought.
    """
    if shared.first_merge is None or not shared.withholds(mine.path):
        return False
    is_own, inherited = shared.write_counter.is_own, shared.first_merge.inherited
    others = (replica for replica, counter in writes(mine.version) if counter > inherited.get(replica, 0))
    return all(is_own(replica) or replica in restriction_marks(mine) for replica in others)
