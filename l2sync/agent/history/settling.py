"""Waits until the changes that a scan has found have versions."""

from __future__ import annotations

import trio

from l2sync.node.convergence.restore_commits import obstacle
from l2sync.node.tree.shared_tree import SharedTree

_POLL_S = 0.02


async def has_settled(shared: SharedTree, timeout_s: float) -> bool:
    """False if there still are changes without versions after that time, which would get them by themselves."""
    with trio.move_on_after(timeout_s):
        while (shared.found or shared.local_only.known) and obstacle(shared) is None:  # noqa: ASYNC110
            await trio.sleep(_POLL_S)
        return True
    return False
