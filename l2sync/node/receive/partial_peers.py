"""The rules for batches from peers that have only a part of a tree (decision 150)."""

from __future__ import annotations

from collections.abc import Callable

from l2sync.modtree import Entry, Kind, TreePath
from l2sync.modtree.opened_directory import as_directory, opens
from l2sync.modtree.order import must_follow
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.replicas import lineage
from l2sync.node.base.context import Context, TreeFlag, TreeReadiness, readiness
from l2sync.node.tree.shared_tree import SharedTree


def blind_replacements(ctx: Context, shared: SharedTree, entries: PackedEntries) -> frozenset[TreePath]:
    """The entries' paths that are directories with content which the author excludes, and will never hear of."""
    listed = entries.unpacking_at(set(shared.tree.with_children(entries.paths))).exceptions
    if not (files := [entry for entry in listed if entry.kind not in (Kind.DIR, Kind.TOMBSTONE)]):
        return frozenset()
    authors = {peer.name: peer for peer, _ in ctx.sharing(shared) if not shared.parts.is_covered_by(peer)}
    files = [file for file in files if file.host in authors]
    return frozenset(file.path for file in files if any(shared.parts.hidden_from(authors[file.host], file.path)))


def relay_filter(ctx: Context, shared: SharedTree, session: int) -> Callable[[Entry], bool] | None:
    """A test for the entries from a partial host that are left to their writer. None: the session is no such host.

    A pointer or deletion may follow changes that the host excludes, and an opening removals there (decision 121).
    Their writer has those, and sends them if it is online.
    """
    origin = ctx.cluster.cluster_state.sessions.get(session)
    if origin is None or shared.parts.is_covered_by(origin) or not (writers := _whole_writers(ctx, shared)):
        return None

    def is_left_to_writer(entry: Entry) -> bool:
        mine = shared.tree.get(entry.path)
        # A renamed directory stays, since the batch's files may rely on its permissions.
        is_ordered = must_follow(entry) and entry.kind is not Kind.DIR and lineage(entry.dot[0]) in writers
        if is_ordered and (mine is None or mine.dot != entry.dot):  # else only the vector is new
            return True
        if mine is None or not opens(mine, as_directory(entry)):
            return False
        later = {lineage(replica) for replica, count in entry.version.dots if count > mine.version.counter(replica)}
        return bool(later & writers) and any(shared.parts.hidden_from(origin, entry.path))

    return is_left_to_writer


def _whole_writers(ctx: Context, shared: SharedTree) -> set[int]:
    """The lineages of the online peers that have all of this node's part, and will send what they have written."""
    return {
        lineage(state.replica)
        for peer, state in ctx.sharing(shared)
        if shared.parts.is_covered_by(peer)
        and readiness(state) in (TreeReadiness.READY, TreeReadiness.SCANNING)
        and not state.state & TreeFlag.RECEIVES
    }
