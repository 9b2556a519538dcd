"""The rules for batches from peers that have only a part of a tree (decision 150)."""

from __future__ import annotations

from collections.abc import Iterator

from l2sync.cluster import Peer
from l2sync.modtree import Kind, TreePath, child_path, covers
from l2sync.modtree.opened_directory import opens
from l2sync.modtree.order import must_follow
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.replicas import lineage
from l2sync.node.base.context import Context, TreeFlag, TreeReadiness, readiness
from l2sync.node.tree.shared_tree import SharedTree

from .closed_ancestors import as_directory
from .incoming_batch import IncomingBatch
from .pointer_filter import CATCHING_UP


def blind_replacements(ctx: Context, shared: SharedTree, entries: PackedEntries) -> frozenset[TreePath]:
    """The entries' paths that are directories with content which the author excludes, and will never hear of."""
    authors = {peer.name: peer for peer, _ in ctx.sharing(shared) if not shared.parts.is_covered_by(peer)}
    if not authors:
        return frozenset()
    listed = entries.unpacking_at(set(shared.tree.with_children(entries.paths))).exceptions
    files = (one for one in listed if one.kind not in (Kind.DIR, Kind.TOMBSTONE) and one.host in authors)
    return frozenset(file.path for file in files if any(hidden_from(shared, authors[file.host], file.path)))


def without_relayed_pointers(ctx: Context, batch: IncomingBatch, entries: PackedEntries) -> PackedEntries:
    """Leave the pointers and deletions that a partial origin relays to their author, if that is online (decision 121).

    They may follow changes that the origin excludes. What is left out is added to ``batch.put_off``.
    """
    shared, origin = batch.shared, ctx.cluster.cluster_state.sessions.get(batch.key[0])
    if origin is None or shared.parts.is_covered_by(origin):
        return entries
    authors = _whole_writers(ctx, shared)
    for entry in entries.unpacking_at(set(entries.deleted_paths())).exceptions if authors else ():
        # A directory stays, since the batch's files may rely on its permissions.
        if must_follow(entry) and entry.kind is not Kind.DIR and lineage(entry.dot[0]) in authors:
            mine = shared.tree.get(entry.path)
            if mine is None or mine.dot != entry.dot:  # else only the vector is new, which the author may never get
                batch.put_off[entry.path] = CATCHING_UP
    return entries.without(batch.put_off)


def without_relayed_openings(ctx: Context, batch: IncomingBatch, entries: PackedEntries) -> PackedEntries:
    """Leave an opening to its writer, if that is online, and the batch's origin excludes some of the content.

    The writer may have removed some of that first. What is left out is added to ``batch.put_off``.
    """
    shared, origin = batch.shared, ctx.cluster.cluster_state.sessions.get(batch.key[0])
    if origin is None or shared.parts.is_covered_by(origin):
        return entries
    writers = _whole_writers(ctx, shared)
    for entry in entries.exceptions:
        mine = shared.tree.get(entry.path) if entry.kind in (Kind.DIR, Kind.TOMBSTONE) else None
        if mine is None or not opens(mine, as_directory(entry)) or not any(hidden_from(shared, origin, entry.path)):
            continue
        later = {lineage(replica) for replica, count in entry.version.dots if count > mine.version.counter(replica)}
        if later & writers:
            is_closing = opens(as_directory(entry), mine)  # then its new content relies on it
            waiting = (path for path in entries.paths if covers(entry.path, path)) if is_closing else (entry.path,)
            batch.put_off.update(dict.fromkeys(waiting, CATCHING_UP))
    return entries.without(batch.put_off)


def _whole_writers(ctx: Context, shared: SharedTree) -> set[int]:
    """The lineages of the online peers that have all of this node's part, and will send what they have written."""
    return {
        lineage(state.replica)
        for peer, state in ctx.sharing(shared)
        if shared.parts.is_covered_by(peer)
        and readiness(state) in (TreeReadiness.READY, TreeReadiness.SCANNING)
        and not state.state & TreeFlag.RECEIVES
    }


def hidden_from(shared: SharedTree, peer: Peer, directory: TreePath) -> Iterator[TreePath]:
    """The topmost paths below a directory that exist here, and that a peer excludes."""
    exclude = shared.parts.excluded_by(peer)
    waiting = [directory] if exclude else []
    while waiting:
        names = list(shared.tree.undeleted_children(place := waiting.pop()))
        children = [child_path(place, child) for child in names]
        hidden = list(filter(exclude, children)) if exclude.among(place, names) else []
        yield from hidden
        waiting += shared.tree.with_children(set(children).difference(hidden))
