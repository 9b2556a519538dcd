"""Keeps a receiver from committing a pointer before the changes that it follows (decision 121)."""

from __future__ import annotations

from collections.abc import Sequence, Set

from l2sync.base.display_path import display_path
from l2sync.frames import Feature
from l2sync.modtree import Entry, Kind, TreePath, ancestors, link_targets
from l2sync.modtree.opened_directory import opens
from l2sync.modtree.order import must_follow
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.node.base.context import Context

from .incoming_batch import IncomingBatch

CATCHING_UP = "it follows older changes, which this host is fetching"
"""The reason for which an entry is deferred. It is no fault, so the origin does not log it."""
_MAX_DIRECTORIES = 10_000


def without_early_pointers(ctx: Context, batch: IncomingBatch, entries: Sequence[Entry]) -> Sequence[Entry]:
    """The entries without the pointers and deletions that have come too early. Those are added to ``batch.put_off``.

    A deletion may remove the target of a link whose new version this node has missed.
    """
    state = batch.shared.caught_up
    peer = ctx.cluster.cluster_state.sessions.get(batch.key[0])
    if peer is None or batch.shared.sends_only or state.with_peer(peer, batch.number):
        return entries
    if peer.pinged and not ctx.supports(peer, Feature.CATCH_UP):
        return entries
    listed = PackedEntries.of(entries)
    has_pointers = any(entry.is_pointer for entry in listed.exceptions)
    removes = (mine is not None and not mine.deleted for mine in map(batch.shared.tree.get, listed.deleted_paths()))
    if not (has_pointers or peer.session in state.deferred or any(removes)):
        return entries
    directories, known = state.directories, len(state.directories)
    added = list[TreePath]()
    for entry in sorted(entries, key=lambda one: one.path):
        if must_follow(entry) or not directories.isdisjoint(ancestors(entry.path)):
            batch.put_off[entry.path] = CATCHING_UP
            if entry.path not in directories and _precedes_content(batch, entry):
                directories.add(entry.path)
                added.append(entry.path)
    directories.difference_update(added[_MAX_DIRECTORIES - known :])
    if len(taken := [entry for entry in entries if entry.path not in batch.put_off]) < len(entries):
        state.defer(peer, batch.number if has_pointers else 0, ctx.now)
    return taken


def _precedes_content(batch: IncomingBatch, entry: Entry) -> bool:
    """Whether an entry is a directory that is new here, or keeps out somebody whom ours lets in."""
    if entry.kind is not Kind.DIR:
        return False
    mine = batch.shared.tree.get(entry.path)
    return mine is None or mine.kind is not Kind.DIR or opens(entry, mine)


def without_dangling_links(batch: IncomingBatch, entries: Sequence[Entry], withheld: Set[TreePath]) -> Sequence[Entry]:
    """The entries without links to places where new files could not be put. Those are added to ``batch.put_off``.

    Files at or below a path that is ``withheld`` don't count: `OpeningGate` decides on links, as it may wait for them.
    """
    shared = batch.shared
    if not batch.has_pointers or not (batch.failed or shared.path_failures.failing):
        return entries
    coming = {entry.path for entry in entries}
    failed = (path for path in (*batch.failed, *shared.path_failures.failing) if path not in coming)
    if withheld:
        failed = (path for path in failed if withheld.isdisjoint((path, *ancestors(path))))
    missing = [path for path in failed if (mine := shared.tree.get(path)) is None or mine.deleted]
    missing = [path for path in missing if not shared.ignored.rules.covers(path, Kind.FILE)]  # it will never come
    incomplete = {place: path for path in missing for place in (path, *ancestors(path)) if place}
    for entry in entries if incomplete else ():
        for target in link_targets(entry.path, entry.target) if entry.kind is Kind.LINK else ():
            if (path := incomplete.get(TreePath(target))) is not None and path != entry.path:
                batch.put_off[entry.path] = f"its target lacks {display_path(path)}"
    return [entry for entry in entries if entry.path not in batch.put_off]
