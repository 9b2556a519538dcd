"""Takes into the tree what the disk has put in place."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache

from l2sync.modtree import Entry, Order, Target, as_written
from l2sync.modtree.codec import packed_dot
from l2sync.modtree.merge import kept_directories, with_applied_rights
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.packed_merge import SUPERSEDING, Relation, compare_with
from l2sync.modtree.rights_version import is_changed_in_place
from l2sync.node.api import Persist, Rescan
from l2sync.node.base.context import Context
from l2sync.node.tree.shared_tree import SharedTree


def adopt(ctx: Context, shared: SharedTree, applied: Iterable[Entry], now: int, is_own: bool = False) -> None:
    """Adopt what the disk has put in place, except for paths that a scan has changed since the plan was made.

    The scan's version rests on what the scan saw, not on the commit (decision 28). It is written to the index
    again, so that index and tree have the same version. So is an adopted entry that replaces one without a version:
    a restore may have written that to the index after the commit. A restore's own commit follows that write.
    """
    taken, since = list[tuple[Entry, Entry | None]](), list[Entry]()
    applied = PackedEntries.of(applied).unpacking_at(shared.local_only.known)
    if True in applied.deleted:
        pairs, is_ours = zip(applied.items, applied.deleted, strict=True), cache(shared.write_counter.is_own)
        mask = [deleted and isinstance(item, bytes) and is_ours(packed_dot(item)[0]) for item, deleted in pairs]
        applied = applied.unpacking(mask)
    simple = SUPERSEDING - {Relation.RIGHTS} if shared.found else SUPERSEDING
    compared = compare_with(shared.tree, applied).unpacking_all_but(Relation.NEW, *simple)
    for entry in compared.entries.exceptions:
        mine = shared.tree.get(entry.path)
        if mine is None or mine.version.compare(entry.version) in (Order.BEFORE, Order.EQUAL):
            taken.append((entry, mine))
            if mine is not None and entry.is_pointer and mine.dot != entry.dot:
                shared.unsent.cancel_relay(entry.path)
        else:
            if (merged := with_applied_rights(mine, entry)) is not None:
                taken.append((merged, mine))
            since.append(merged or mine)
    if shared.found:  # such a result would undo the rights
        reset = {entry.path for entry, mine in taken if mine is not None and is_changed_in_place(mine, entry)}
        if stale := shared.found.discard(reset):
            ctx.emit(Rescan(shared.name, stale))
    writers = set(filter(shared.write_counter.is_own, {entry.dot[0] for entry, _ in taken}))
    own = [entry.path for entry, mine in taken if entry.dot[0] in writers and _is_own_deletion(entry, mine)]
    author = shared.author(ctx.name)
    if again := tuple(entry for entry, mine in taken if mine is not None and not (mine.version.dots or is_own)):
        ctx.emit(Persist(shared.name, again, shared.counter, silent=True))
    if made := tuple(shared.delete_too(path, author) for path in shared.adopt(taken, now, compared.packed())):
        ctx.emit(Persist(shared.name, made, shared.counter, silent=True))
    shared.offer(own, now)
    if since:
        ctx.emit(Persist(shared.name, tuple(since), shared.counter))
        kept = kept_directories(Target(entry, entry) for entry in since)
        ctx.emit(Rescan(shared.name, tuple(entry.path for entry in since), unlisted=kept))


def _is_own_deletion(entry: Entry, mine: Entry | None) -> bool:
    """Whether this write of this node is a deletion that only the disk knew so far, so that no other node has it.

    That is so if a file had come back while its deletion was held. A user's other deletions are in the tree at once.
    """
    replica, counter = entry.dot
    return (mine is None or mine.version.counter(replica) < counter) and as_written(entry).deleted
