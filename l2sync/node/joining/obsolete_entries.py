"""Moves aside what a joining tree has found, and the cluster has deleted (decision 72)."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from l2sync.modtree import Entry, Kind, Resolution, as_written
from l2sync.modtree.attribute_clock import writes
from l2sync.modtree.entry import host_of
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.packed_merge import SUPERSEDING, Relation, merge_concurrent
from l2sync.modtree.restriction_marks import restriction_marks
from l2sync.modtree.tree import packed_at
from l2sync.native.batch_loops import highest_counters, inspect_small
from l2sync.node.api import SetAside
from l2sync.node.base.context import Context
from l2sync.node.tree.merge_plan import MergeRule
from l2sync.node.tree.shared_tree import SharedTree

from .first_merge import is_obsolete, merge_deferring
from .late_deletions import is_revoked, merge_stamped, stamped


def set_obsolete_aside(ctx: Context, shared: SharedTree, entries: Iterable[Entry], now: int) -> None:
    """Move to `.l2sync/aside` what these entries, which are about to be committed, make obsolete.

    The paths leave the index without a deletion, so the cluster's entries are taken as they are.
    """
    gone = [path for theirs in superseding_entries(shared, entries) for path in shared.tree.paths(theirs.path)]
    if not gone:
        return
    digests = shared.remove(gone)
    ctx.emit(SetAside(shared.name, digests, look=False))
    ctx.notify("found_obsolete", "warning", tree=shared.name, count=len(digests))
    if shared.stale_rejoin is not None:
        shared.stale_rejoin.extras.difference_update(digests)
    shared.changed_at = now


def superseding_entries(shared: SharedTree, entries: Iterable[Entry]) -> list[Entry]:
    """Those of another node's entries for which what stands at their paths goes aside."""
    is_new = not shared.receives_only and (shared.first_merge is not None or _has_lost_state(shared))
    listed = PackedEntries.of(entries)
    if not (is_new or True in listed.deleted or any(as_written(entry).deleted for entry in listed.exceptions)):
        return []
    deleted = listed.packed().deleted_paths()
    authors = zip(deleted, inspect_small(packed_at(shared.tree, deleted))[3], strict=True)
    found = {path for path, author in authors if author is None or host_of(author) != author}
    known = listed.unpacking_at(found).exceptions  # the others meet nothing, or a file that they can't make obsolete
    candidates = known if is_new else (entry for entry in known if as_written(entry).deleted)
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
        return all(entry.deleted or is_found_here(shared, entry) for entry in shared.tree.entries(mine.path))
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
        if mine is None or not is_found_here(shared, mine) or theirs.deleted:
            return merge_stamped(mine, theirs)
        if theirs.found and not mine.same_state(theirs):  # an equal one keeps its dot, which a deletion may include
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
