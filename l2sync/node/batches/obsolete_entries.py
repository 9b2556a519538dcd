"""Moves aside what a joining tree has found, and the cluster has deleted (decision 72)."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from l2sync.modtree import Entry, Resolution, TreePath, merge
from l2sync.node.api import SetAside
from l2sync.node.base.context import Context
from l2sync.node.tree.first_merge import is_obsolete, merge_deferring
from l2sync.node.tree.shared_tree import SharedTree


def set_obsolete_aside(ctx: Context, shared: SharedTree, entries: Iterable[Entry], now: int) -> None:
    """Move to `.l2sync/aside` what these entries, which are about to be committed, make obsolete.

    The paths leave the index without a deletion, so the cluster's entries are taken as they are.
    """
    if shared.first_merge is None or shared.receives_only:
        return
    gone = list[TreePath]()
    for theirs in entries:
        mine = shared.tree.get(theirs.path)
        if mine is not None and _defers(shared, mine) and is_obsolete(mine, theirs):
            gone += shared.tree.paths(mine.path)
    if not gone:
        return
    digests = {path: shared.tree.entry_digest(path) for path in gone}
    ctx.emit(SetAside(shared.name, digests, look=False))
    ctx.notify("found_obsolete", "warning", tree=shared.name, count=len(digests))
    for path in digests:
        shared.tree.remove(path)
        shared.unsent.discard(path)
    shared.changed_at = now


def merge_rule(shared: SharedTree) -> Callable[[Entry | None, Entry], Resolution]:
    """How an entry of this tree, if there is one, is merged with another node's."""

    def first_merge(mine: Entry | None, theirs: Entry) -> Resolution:
        if mine is None or not _defers(shared, mine):
            return merge(mine, theirs)
        return merge_deferring(mine, theirs, shared.tree.has_children(mine.path))

    return merge if shared.first_merge is None or shared.receives_only else first_merge


def _defers(shared: SharedTree, mine: Entry) -> bool:
    """Whether an entry counts as found: it is withheld, and includes no write of the cluster.

    After a restart all paths are withheld again, so only the version tells what the first merge has brought.
    """
    if shared.first_merge is None or not shared.withholds(mine.path):
        return False
    is_own, inherited = shared.write_counter.is_own, shared.first_merge.inherited
    return all(is_own(replica) or counter <= inherited.get(replica, 0) for replica, counter in mine.version.dots)
