"""Decides whether a directory that was moved here can be sent as one unit (decision 167)."""

from __future__ import annotations

from l2sync.cluster import LockEntry
from l2sync.frames.ping_extensions import MOVES
from l2sync.modtree import covers
from l2sync.modtree.moves import Move
from l2sync.modtree.paths import TreePath
from l2sync.node.base.context import Context
from l2sync.node.tree.shared_tree import SharedTree


def split_unusual_moves(ctx: Context, shared: SharedTree) -> None:
    """Queue the entries of those unsent moves one by one that a receiver could not take as a unit."""
    pointers = shared.unsent.pointers
    for move, _ in list(pointers.moves.values()):
        if not (pointers.is_intact(move, shared.tree) and _is_understood(ctx, shared, move)):
            pointers.split(move)


def _is_understood(ctx: Context, shared: SharedTree, move: Move) -> bool:
    peers = [peer for peer, _ in ctx.sharing(shared)]
    if not all(ctx.supports(peer, MOVES) and not shared.parts.excluded_by(peer) for peer in peers):
        return False
    locks = ctx.cluster.lock_manager.users(shared.name_tag)
    return shared.unsent.pointers.replay is None and not any(_divides(lock, move) for lock in locks)


def _divides(lock: LockEntry, move: Move) -> bool:
    """Whether a user's lock covers a part of a move."""
    tops = move.source, move.target
    overlaps = any(covers(top, TreePath(path)) or lock.covers((top,)) for top in tops for path in lock.paths)
    return overlaps and not lock.covers(tops)
