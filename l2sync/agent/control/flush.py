"""Carries out `l2sync flush`: waits until the other nodes have what was written here."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence

import structlog
import trio

from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.tree_watch import TreeWatch
from l2sync.node import api
from l2sync.node.queries.partial_hosts import partial_notes
from l2sync.schema.requests import FlushQuery
from l2sync.schema.status import AttendanceInfo, TreeInfo

from .agent_status import AgentStatus
from .health import absences, away, hosts_having, of_all, unshared_text
from .path_names import Refusal

_AGAIN_S = 0.25
_FEW = 10_000
"""A flush checks every path by stat if the tree has at most so many, because the kernel doesn't report every write."""


async def flush(
    query: FlushQuery,
    names: Collection[str],
    driver: Driver,
    watches: Mapping[str, TreeWatch],
    agent_status: AgentStatus,
) -> str:
    """Wait until all online nodes have what was written to the trees of these names; returns the result in words.

    Raises Refusal if the time is over before, a user has paused one of the trees, or no other host has one.
    """
    missing = ""
    with trio.move_on_after(float("inf") if query.timeout_s is None else query.timeout_s):
        if paused := [one for one in agent_status.trees() if one.name in names and one.paused_until is not None]:
            raise Refusal("failed", [f"{one.name}: {one.paused_reason}" for one in paused])
        for name in names:
            await _see_all(watches[name], name, False)
        for tree in agent_status.trees():  # only now is their size known
            if tree.name in names and tree.entries <= _FEW and not watches[tree.name].blind:
                await _see_all(watches[tree.name], tree.name, True)
        while True:
            while driver.reader.link_down is not None:  # noqa: ASYNC110
                # While the link is down no peer is online, so the flush would succeed and mean nothing.
                await trio.sleep(_AGAIN_S)
            _, answer = await driver.ask(lambda number: api.FlushRequest(number, query.tree))
            if not answer.ok:
                raise Refusal("failed", answer.detail.split("\n"))
            status = agent_status.take()
            who = status.attendance
            missing = away(who, time.time())
            if not query.everybody or (who.here and not who.away):
                flushed = _flushed([one for one in status.trees if one.name in names], who)
                partial = (one.name for one in status.trees if one.name in names and one.partial_hosts)
                parts = (note for name in partial for note in partial_notes(driver.node.ctx, driver.node.trees[name]))
                return "; ".join([flushed, *parts, *driver.node.waiting_paths(query.tree)])
            missing = missing or who.alone_cause or "no other host is known"
            await trio.sleep(_AGAIN_S)
    trees = agent_status.trees()
    owed = [text for one in trees if one.name in names and (text := agent_status.owed(one)) is not None]
    hindrances = [text for text in (driver.reader.link_down, driver.effect_runner.stuck, missing, *owed) if text]
    lacking = hindrances + driver.node.lacking(query.tree)
    raise Refusal("timeout", lacking or "not every online node has confirmed yet that it has everything")


async def _see_all(watch: TreeWatch, name: str, unreported: bool) -> None:
    # If the tree is paused, this waits: the pause may end before the request's time-out.
    while True:
        try:
            await watch.see_all(unreported)
            return
        except Exception as error:
            structlog.get_logger().debug("flush_waits", tree=name, reason=str(error))
            await trio.sleep(_AGAIN_S)


def _flushed(trees: Sequence[TreeInfo], who: AttendanceInfo) -> str:
    """The result of a flush in words: how many hosts have all changes, and why the others don't.

    Raises Refusal if no other host has one of the trees.
    """
    if unshared := [unshared_text(tree, who) for tree in trees if tree.unshared]:
        remedy = "a tree is synced only with hosts that have it too: run l2sync tree add there"
        raise Refusal("failed", [*unshared, remedy])
    hosts = hosts_having(trees, who)
    where = f"{of_all(hosts, who)} {'has' if hosts == 1 else 'have'} all changes"
    alone = ": ".join(filter(None, ["no other node is online", who.alone_cause]))
    return "; ".join([where if who.here else alone, *absences(trees, who, time.time())])
