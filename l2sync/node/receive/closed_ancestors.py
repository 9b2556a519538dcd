"""The closed directories above a batch's entries. They go with it, so that no file precedes its directory's closing."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from l2sync.frames.ping_extensions import CLOSED_ANCESTORS
from l2sync.modtree import (
    Entry,
    Kind,
    TreePath,
    VersionVector,
    directories_above,
    lingering,
)
from l2sync.modtree.generations import lacks_closing
from l2sync.modtree.opened_directory import is_closed
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.replaced_directory import is_provisional, kept_closed
from l2sync.node.base.context import Context
from l2sync.node.tree.merge_plan import MergePlan, is_news
from l2sync.node.tree.shared_tree import SharedTree

from .incoming_batch import IncomingBatch

_DIR = Kind.DIR


def closed_ancestors(shared: SharedTree, entries: Sequence[Entry]) -> list[Entry]:
    """The closed directories above a batch's living entries that it lacks. Even a pointer goes out of turn.

    One that a joining tree withholds goes without its version, so that it replaces nothing.
    """
    entries = PackedEntries.of(entries)
    above = directories_above(entries.alive().paths)
    found = map(shared.tree.get, sorted(above.difference(one.path for one in entries.exceptions if one.kind is _DIR)))
    closed = (one for one in found if one is not None and is_closed(one) and one.version.dots)
    return [replace(one, version=VersionVector(), dot=(0, 0)) if shared.withholds(one.path) else one for one in closed]


def relied_on(ctx: Context, batch: IncomingBatch, merged: Iterable[Entry]) -> frozenset[TreePath] | None:
    """See `Commit.relied_on`. It is unknown for 0.2.0, and if directories of other batches are merged, too."""
    peer = ctx.cluster.cluster_state.sessions.get(batch.key[0])
    others = {one for one in PackedEntries.of(merged).exceptions if one.kind is _DIR}
    others -= {one for one in batch.relevant.exceptions if one.kind is _DIR}
    if others or peer is None or not ctx.supports(peer, CLOSED_ANCESTORS):
        return None
    get = batch.shared.tree.get
    return frozenset(one.path for one in batch.closed if not one.version.dots or is_news(get(one.path), one))


def as_directory(entry: Entry) -> Entry:
    """A tombstone counts, too: a deleted directory gets its permissions while something in it is alive."""
    return lingering(entry) if entry.deleted else entry


def keep_closed(plan: MergePlan, closed: Iterable[Entry]) -> None:
    """A closed directory of the sender or of this node keeps its rights if it lingers in place of a file."""
    theirs = {one.path: one for one in closed if one.version.dots and not is_provisional(one)}
    for path in theirs.keys() | {path for path, one in plan.targets.items() if one.kind is _DIR and not plan.yields}:
        entry, known, mine = plan.view(path), theirs.get(path), plan.standing(path)
        if known is None or (mine is not None and mine.kind is _DIR and lacks_closing(known, mine)):
            known = mine
        if entry is not None and (kept := kept_closed(entry, known, path in plan.gave_way)) is not None:
            plan.targets[path] = kept
            plan.gave_way.add(path)
