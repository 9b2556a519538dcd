"""Carries out `l2sync pause` and `l2sync resume`."""

from __future__ import annotations

import math
import time

import trio

from l2sync.agent.runtime.tree_watch import TreeWatch
from l2sync.base.pause_text import pause_text
from l2sync.schema.status import TreeInfo
from l2sync.store import Paused

from .path_names import Refusal


async def pause(watch: TreeWatch, for_s: int) -> str:
    """Pause a tree for so many seconds (0: until it is resumed). Returns the result in words. Raises Refusal."""
    name, until = watch.tree_executor.name, math.ceil(time.time() + for_s) if for_s else 0
    await _set(watch, until)
    return f"{name}: {pause_text(name, until)}"


async def resume(watch: TreeWatch, tree: TreeInfo) -> str:
    """End a user's pause of a tree. Returns the result in words. Raises Refusal."""
    if watch.tree_executor.store.paused_until is None:
        hints = [one.text for one in tree.excluded if one.paused]
        hints += [f"it is {tree.state}: {tree.paused_reason}"] if tree.paused_reason else []
        raise Refusal("not_held", "; ".join([f"no user has paused {tree.name} on this host", *hints]))
    await _set(watch, None)
    reason = watch.tree_executor.jobs.paused_reason
    return f"{tree.name}: resumed" + (f", but it cannot be synced yet: {reason}" if reason else "")


async def _set(watch: TreeWatch, until: int | None) -> None:
    executor = watch.tree_executor
    try:
        # In the tree's thread, so that all earlier work on the tree has ended.
        await executor.worker.run(lambda: executor.store.pause(until))
    except Paused as error:
        raise Refusal("failed", f"{executor.name}: {error}") from None
    if executor.in_use.is_set():
        with trio.CancelScope(shield=True):  # a client that leaves must not leave a resumed tree unwatched
            await watch.check_health()
