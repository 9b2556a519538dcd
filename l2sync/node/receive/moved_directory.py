"""The commit of a directory that a peer has moved as one unit (decision 167).

The planner sees the entries of its two tops. If anything else concerns it, the batch counts as missed: the catch-up
then brings all its entries as ordinary ones, and in their order.
"""

from __future__ import annotations

from collections.abc import Sequence

from l2sync.modtree import Kind, parent
from l2sync.modtree.moves import Move, derive_move
from l2sync.node.base.context import Context
from l2sync.node.tree.pending_set import Reason, Record, Wait
from l2sync.node.tree.shared_tree import SharedTree

from .planner import Plan
from .retries import make_wait


def planned_move(shared: SharedTree, plan: Plan, tops: Sequence[Record], digest: bytes) -> Move | None:
    """The move of a batch whose new entries are ``tops``, if it can be committed as one unit now."""
    if len(tops) != 2 or plan.ready.keys() != set(tops) or not shared.takes_units:
        return None
    new, gone = (record.entry for record in tops)
    above = (shared.tree.get(parent(entry.path)) for entry in (new, gone))
    if not all(entry is not None and entry.kind is Kind.DIR and not entry.lingers for entry in above):
        return None
    move = derive_move(shared.tree, new, gone, digest)
    return move if move is not None and plan.admits_move(move) else None


def split_move(ctx: Context, shared: SharedTree, tops: Sequence[Record]) -> None:
    """Have the origin send the entries of a move. Those of its ``tops`` wait for the others."""
    ctx.counters["moves_split"] += 1
    shared.caught_up.missed(ctx.now)
    make_wait(ctx, shared, {record: Wait(Reason.CATCH_UP) for record in tops if record in shared.pending})
