"""Decides which nodes are known to lack nothing of a tree. Equal digests don't show that: both may be behind."""

from __future__ import annotations

from collections.abc import Collection

from l2sync.node.base.context import Context, TreeFlag, TreeReadiness, readiness
from l2sync.node.tree.shared_tree import SharedTree


def up_to_date(ctx: Context, shared: SharedTree, lagging: Collection[str]) -> tuple[str, ...]:
    """The names of those nodes. ``lagging``: the nodes that are known to lack something.

    If the others still differ, nothing tells which of them is ahead, so none is named.
    """
    ready = [(peer.name, state) for peer, state in ctx.comparable(shared) if readiness(state) == TreeReadiness.READY]
    digests = {name: state.digest for name, state in ready if name not in lagging}
    if shared.scanned and shared.paused is None and not shared.joining and ctx.name not in lagging:
        digests[ctx.name] = shared.digest
    # A send-only node differs for good from those that have changes of their own.
    send_only = {name for name, state in ready if state.state & TreeFlag.SENDS}
    send_only |= {ctx.name} if shared.sends_only else set()
    latest = {digest for name, digest in digests.items() if name not in send_only} or set(digests.values())
    return tuple(sorted(name for name, digest in digests.items() if latest == {digest}))
