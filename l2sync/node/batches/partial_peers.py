"""The rules for batches from and to peers that have only a part of a tree (decision 150)."""

from __future__ import annotations

from l2sync.cluster import Peer
from l2sync.modtree import Entry, Kind, TreePath, as_written, child_path, covers, merge
from l2sync.modtree.opened_directory import opens
from l2sync.modtree.order import must_follow
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.replicas import lineage
from l2sync.node.base.context import Context, TreeFlag, TreeReadiness, readiness
from l2sync.node.tree.shared_tree import SharedTree

from .closed_ancestors import as_directory
from .incoming_batch import IncomingBatch
from .pointer_filter import CATCHING_UP


def without_unwanted(ctx: Context, shared: SharedTree, entries: PackedEntries) -> PackedEntries:
    """The entries without those that this node, or all of its receivers, exclude."""
    if own := shared.setup.exclude:  # the late recovery of a commit may have adopted some
        entries = entries.select([not own(path) for path in entries.paths])
    rules = {shared.parts.excluded_by(peer) for peer, _ in ctx.sharing(shared)}
    if not rules or not all(rules):
        return entries
    return entries.select([not all(exclude(path) for exclude in rules) for path in entries.paths])


def blind_replacements(ctx: Context, shared: SharedTree, entries: PackedEntries) -> frozenset[TreePath]:
    """The entries' paths that are directories with content which the author excludes, and will never hear of."""
    authors = {peer.name: peer for peer, _ in ctx.sharing(shared) if not shared.parts.is_covered_by(peer)}
    if not authors:
        return frozenset()
    listed = entries.unpacking_at(set(shared.tree.with_children(entries.paths))).exceptions
    files = (one for one in listed if one.kind not in (Kind.DIR, Kind.TOMBSTONE) and one.host in authors)
    return frozenset(one.path for one in files if _hides_content(shared, authors[one.host], one.path))


def without_relayed_pointers(ctx: Context, batch: IncomingBatch, entries: PackedEntries) -> PackedEntries:
    """Leave the pointers and deletions that a partial origin relays to their author, if that is online (decision 121).

    They may follow changes that the origin excludes. What is left out is added to ``batch.put_off``.
    """
    shared, origin = batch.shared, ctx.cluster.cluster_state.sessions.get(batch.key[0])
    if origin is None or shared.parts.is_covered_by(origin):
        return entries
    authors = {
        lineage(state.replica)
        for peer, state in ctx.sharing(shared)
        if shared.parts.is_covered_by(peer)
        and readiness(state) in (TreeReadiness.READY, TreeReadiness.SCANNING)
        and not state.state & TreeFlag.RECEIVES
    }
    for entry in entries.unpacking_at(set(entries.deleted_paths())).exceptions if authors else ():
        # A directory stays, since the batch's files may rely on its permissions.
        if must_follow(entry) and entry.kind is not Kind.DIR and lineage(entry.dot[0]) in authors:
            mine = shared.tree.get(entry.path)
            if mine is None or mine.dot != entry.dot:  # else only the vector is new, which the author may never get
                batch.put_off[entry.path] = CATCHING_UP
    return entries.without(batch.put_off)


def without_unverifiable_openings(
    ctx: Context, batch: IncomingBatch, entries: PackedEntries, now: int
) -> PackedEntries:
    """Put off the openings of directories that have content which the batch's origin excludes (decision 135).

    The opener may have removed some of it first, which the origin can't tell. Or a user of the origin has moved the
    directory away and made another, which takes no right to its content. So the opening has to come from a node that
    has the content. What is left out is added to ``batch.put_off``.
    """
    shared, peer = batch.shared, ctx.cluster.cluster_state.sessions.get(batch.key[0])
    if peer is None or shared.parts.is_covered_by(peer):
        return entries
    for entry in entries.exceptions:
        mine = shared.tree.get(entry.path) if entry.kind in (Kind.DIR, Kind.TOMBSTONE) else None
        if mine is None or not _is_opened(shared, mine, entry) or not _hides_content(shared, peer, entry.path):
            continue
        if opens(as_directory(entry), mine):  # it also keeps somebody out, on which its new content relies
            batch.put_off.update((path, CATCHING_UP) for path in entries.paths if covers(entry.path, path))
        reason = batch.put_off[entry.path] = (
            f"it is not opened to more users, because {peer.name} excludes some of its content; "
            "start the host that opened it if that is offline, or else set owner and mode by hand"
        )
        shared.path_failures.cannot_apply(entry.path, reason, b"", now)
    return entries.without(batch.put_off)


def _is_opened(shared: SharedTree, mine: Entry, theirs: Entry) -> bool:
    may_yield = shared.withholds(mine.path) or mine.path in shared.local_only.known
    return opens(mine, as_directory(theirs if may_yield else merge(as_written(mine), as_written(theirs)).winner))


def _hides_content(shared: SharedTree, peer: Peer, directory: TreePath) -> bool:
    """Whether something that a peer excludes exists below a directory."""
    exclude = shared.parts.excluded_by(peer)
    waiting = [directory] if exclude else []
    while waiting:
        names = list(shared.tree.undeleted_children(place := waiting.pop()))
        if exclude.among(place, names):
            return True
        waiting += shared.tree.with_children(child_path(place, child) for child in names)
    return False
