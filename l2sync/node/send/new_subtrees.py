"""Decides which batches are the parts of a new subtree, and when that unit ends (decision 168)."""

from __future__ import annotations

from itertools import chain, compress, takewhile

from l2sync.frames.ping_extensions import SUBTREES
from l2sync.modtree import Kind
from l2sync.modtree.packed_entries import NO_ENTRIES, PackedEntries
from l2sync.modtree.subtree_parts import MAX_PARTS, Part
from l2sync.node.api import ScanParts
from l2sync.node.base.context import Context
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.node.tree.unsent_changes import MAX_URGENT


def is_scanning(shared: SharedTree) -> bool:
    """Whether changes are known to exist that are not named as unsent yet."""
    return bool(shared.found or shared.unsent.walk) or shared.scan_parts is not ScanParts.NONE


def unit_ends(shared: SharedTree) -> bool:
    """Whether the last part of a unit is due."""
    subtrees = shared.unsent.subtrees
    if not subtrees or subtrees.is_due or subtrees.next_part.position >= MAX_PARTS:
        return bool(subtrees)
    return not (is_scanning(shared) or _has_more(shared) or any(map(subtrees.holds, subtrees.awaited)))


def ordinary_part(
    ctx: Context, shared: SharedTree, entries: PackedEntries, is_fresh: bool
) -> tuple[PackedEntries, Part | None]:
    """Those of the entries that are sent now, and their part if they are one. The others are unsent again.

    What is outside the new directories goes first, since it is not to wait for them. A catch-up begins no unit, and
    ends none: other receivers would show half of it.
    """
    subtrees = shared.unsent.subtrees
    if not (subtrees or subtrees.unsent):
        return entries, None
    inside = list(subtrees.are_inside(entries.paths))
    if not any(inside):
        subtrees.is_due = bool(subtrees) and len(entries) > MAX_URGENT and not _has_more(shared)
        return entries, None
    if not ((is_fresh or subtrees) and _is_understood(ctx, shared)) or subtrees.is_opened_by(entries):
        if not subtrees:
            return entries, None
        subtrees.is_due, inside = True, [True] * len(entries)
    elif not (subtrees or _has_more(shared) or (is_scanning(shared) and sum(inside) > MAX_URGENT)):
        return entries, None  # one batch has it all
    elif all(inside):
        return entries, subtrees.add_part(entries)
    shared.unsent.named.update(dict.fromkeys(compress(entries.paths, inside), is_fresh))
    return NO_ENTRIES if subtrees.is_due else entries.select([not is_inside for is_inside in inside]), None


def links_of_unit(shared: SharedTree) -> int:
    """How many of the next pointers are links within the unit. Any other pointer follows all of it."""
    group = shared.unsent.pointers.group
    pairs = zip(map(shared.tree.get, group), shared.unsent.subtrees.are_inside(group), strict=True)
    return sum(1 for _ in takewhile(lambda pair: pair[1] and pair[0] and pair[0].kind is Kind.LINK, pairs))


def _has_more(shared: SharedTree) -> bool:
    unsent = shared.unsent
    return any(unsent.subtrees.are_inside(chain(unsent.named, unsent.pointers)))


def _is_understood(ctx: Context, shared: SharedTree) -> bool:
    return shared.takes_units and all(ctx.supports(peer, SUBTREES) for peer, _ in ctx.sharing(shared))
