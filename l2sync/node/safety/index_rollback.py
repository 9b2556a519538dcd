"""Finds out that the index of a tree was restored from an older state: peers know later writes of this node."""

from __future__ import annotations

from collections.abc import Iterable

from l2sync.modtree import Entry
from l2sync.node.api import Persist, ReplaceReplicaId
from l2sync.node.base.context import Context
from l2sync.node.tree.shared_tree import SharedTree


def check_rollback(ctx: Context, shared: SharedTree, entries: Iterable[Entry], now: int) -> bool:
    """Check that no peer knows later writes of this replica than this node does (a rolled-back index).

    If one does, the node goes on under a new replica number. Returns False while it can't tell yet: another node
    may be a copy of this one, and have made those writes.
    """
    own = shared.replica
    known = (count for entry in entries for replica, count in entry.version.dots if replica == own)
    if not any(map(shared.write_counter.is_foreign, known)):
        return True
    if not ctx.acquainted():
        return False
    remade = shared.renew_replica(ctx.rng.getrandbits(64), ctx.name, now)
    ctx.emit(ReplaceReplicaId(shared.name, shared.replica, shared.counter))
    if remade:
        ctx.emit(Persist(shared.name, tuple(remade), shared.counter))
    ctx.notify(
        "index_rolled_back",
        "warning",
        tree=shared.name,
        reason="other nodes know writes of this node that its index lacks: was the state restored from a backup?",
    )
    return True
