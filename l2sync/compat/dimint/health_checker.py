"""Notices which foreign nodes have gone, and tells the others who is master then. One overlord of all does it."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Sequence
from functools import partial

import structlog
import trio

from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.schema.dimint_settings import ForeignNode
from l2sync.schema.quorum import LeaseInfo, LeaseQuery, ReleaseLeaseQuery, RenewLeaseQuery

from .messages import encode
from .node_table import NodeTable
from .push import push
from .roles import Nodes, command_for, remove, told
from .zmtp import Message

LOCK = "foreign nodes"
EVERY_S = 2.0
_LOCK_S = 8.0
_IDLE_S = 60.0
_AGAIN_S = 5.0
_MISSED = 3
"""A node has gone if it was not reached so often in a row."""
_REACH_S = 2.0
_AT_ONCE = 20


class NodeHealthChecker:
    """Looks for each node every ``every_s`` seconds, and at least as often as its lock has to be renewed."""

    def __init__(self, agent: TrioClient, table: NodeTable, every_s: float = EVERY_S) -> None:
        self._agent, self._table, self._every_s = agent, table, min(every_s, EVERY_S)
        self._token = 0
        self._next_look = -math.inf
        self._missed: dict[str, int] = {}
        """How often each node was not reached since it was reached last."""
        self._turns = trio.CapacityLimiter(_AT_ONCE)
        self._log = structlog.get_logger()

    async def run(self) -> None:
        """Work until cancelled."""
        try:
            while True:
                try:
                    await self._work()
                except AgentError:  # there may be no quorum now
                    await trio.sleep(_AGAIN_S)
        finally:
            with trio.move_on_after(1, shield=True):
                await self._release()

    async def _work(self) -> None:
        """One round. While there are no nodes, it waits for the first one."""
        nodes = await self._table.read()
        if not nodes:
            await self._release()
            await self._table.changed(_IDLE_S)
            return
        if not await self._is_chosen():
            await trio.sleep(self._every_s)
            return
        if trio.current_time() >= self._next_look:
            self._next_look = trio.current_time() + self._every_s
            nodes = await self._without_gone(nodes)
        await self._tell(nodes)
        await self._table.changed(max(0.0, self._next_look - trio.current_time()))
        await trio.sleep(self._every_s / 20)  # clients may change settings all the time

    async def _is_chosen(self) -> bool:
        """Whether this overlord has the lock."""
        told = await self._agent.ask(RenewLeaseQuery(self._token), LeaseInfo) if self._token else LeaseInfo(0)
        if not told.token:
            query = LeaseQuery(_LOCK_S, (LOCK,), purpose="looking after foreign nodes")
            told = await self._agent.ask(query, LeaseInfo)
            self._token = told.token
        return told.held

    async def _release(self) -> None:
        """Let others have the lock. If that fails, it ends by itself."""
        token, self._token = self._token, 0
        if token:
            with contextlib.suppress(AgentError):
                await self._agent.ask(ReleaseLeaseQuery(token), type(None))

    async def _without_gone(self, nodes: Nodes) -> Nodes:
        """Look for all nodes, and take those off the list that have gone."""
        reached = await self._reach(nodes, lambda node: None)
        self._missed = {one.id: self._missed.get(one.id, 0) + 1 for one in nodes if one not in reached}
        gone = [id_ for id_, missed in self._missed.items() if missed >= _MISSED]
        if not gone:
            return nodes
        self._log.info("foreign_nodes_gone", count=len(gone))
        return await self._table.change(lambda now: remove(now, gone))

    async def _tell(self, nodes: Nodes) -> None:
        """Send the commands that nodes are owed: first to new masters, then to their slaves."""
        for kind in ("nominate_master", "change_master"):
            owed = [one for one in nodes if one.owed == kind]
            if done := await self._reach(owed, lambda node: (b"", encode(command_for(nodes, node)))):
                await self._table.change(partial(told, done=done))

    async def _reach(
        self, nodes: Sequence[ForeignNode], message: Callable[[ForeignNode], Message | None]
    ) -> list[ForeignNode]:
        """Send each node its message, if it has one; returns those that were reached."""
        reached: list[ForeignNode] = []

        async def reach(node: ForeignNode) -> None:
            async with self._turns:
                if await push(node.ip, node.commands, message(node), _REACH_S):
                    reached.append(node)

        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(reach, node)
        return reached
