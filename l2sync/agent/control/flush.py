"""Carries out `l2sync flush`: waits until the other nodes have what was written here."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping

import structlog
import trio

from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.tree_watch import TreeWatch
from l2sync.node import api
from l2sync.schema.requests import FlushQuery
from l2sync.schema.wording import count

from .agent_status import AgentStatus
from .health import away
from .path_names import Refusal

_AGAIN_S = 0.25
_FEW = 10_000
"""A flush scans the whole tree if it has at most so many entries, because the kernel doesn't report every write.

That takes about 0.1 s."""


async def flush(
    query: FlushQuery,
    names: Collection[str],
    driver: Driver,
    watches: Mapping[str, TreeWatch],
    agent_status: AgentStatus,
) -> str:
    """Wait until all online nodes have what was written to the trees of these names; returns the result in words.

    Raises Refusal if the time is over before, or a user has paused one of the trees.
    """
    missing = ""
    with trio.move_on_after(float("inf") if query.timeout_s is None else query.timeout_s):
        trees = agent_status.trees()
        small = {one.name for one in trees if one.entries <= _FEW and one.state != "scanning"}
        if paused := [one for one in trees if one.name in names and one.paused_until is not None]:
            raise Refusal("failed", "\n".join(f"{one.name}: {one.paused_reason}" for one in paused))
        for name in names:
            await _see_all(watches[name], name, name in small)
        while True:
            while driver.reader.link_down is not None:  # noqa: ASYNC110
                # While the link is down no peer is online, so the flush would succeed and mean nothing.
                await trio.sleep(_AGAIN_S)
            _, answer = await driver.ask(lambda number: api.FlushRequest(number, query.tree))
            if not answer.ok:
                raise Refusal("failed", answer.detail)
            who = agent_status.take().attendance
            missing = away(who, time.time())
            if not query.everybody or (who.here and not who.away):
                return "; ".join([_flushed(who.here, who.others, missing), *driver.node.waiting_paths(query.tree)])
            missing = missing or "no other node was ever online"
            await trio.sleep(_AGAIN_S)
    trees = agent_status.trees()
    owed = [text for one in trees if one.name in names and (text := agent_status.owed(one)) is not None]
    hindrances = [text for text in (driver.reader.link_down, driver.effect_runner.stuck, missing, *owed) if text]
    lacking = hindrances + driver.node.lacking(query.tree)
    raise Refusal("timeout", "\n".join(lacking) or "not every online node has confirmed yet that it has everything")


async def _see_all(watch: TreeWatch, name: str, small: bool) -> None:
    # If the tree is paused, this waits: the pause may end before the request's time-out.
    while True:
        try:
            await watch.see_all(unreported=small)
            return
        except Exception as error:
            structlog.get_logger().debug("flush_waits", tree=name, reason=str(error))
            await trio.sleep(_AGAIN_S)


def _flushed(here: int, others: int, missing: str) -> str:
    """The result of a flush in words: how many nodes have all changes, and which are away."""
    where = (
        f"{here} of {count(others, 'other node')} {'has' if here == 1 else 'have'} all changes"
        if here
        else "no other node is online"
    )
    return f"{where}; {missing}" if missing else where
