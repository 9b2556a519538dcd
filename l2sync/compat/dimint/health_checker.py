"""Detects dead DiMint nodes, and sends the others their new roles. A lock elects the one overlord that does it."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Sequence
from functools import partial

import structlog
import trio

from l2sync.client.errors import AgentError
from l2sync.client.retry import retry
from l2sync.client.trio_client import TrioClient
from l2sync.schema.dimint_settings import ForeignNode
from l2sync.schema.quorum import LeaseInfo, LeaseQuery, ReleaseLeaseQuery, RenewLeaseQuery

from .messages import encode
from .node_table import NodeTable
from .push import push
from .roles import Nodes, command_for, mark_delivered, remove
from .zmtp import Message

LOCK = "foreign nodes"
CHECK_INTERVAL_S = 2.0
_LOCK_TTL_S = 8.0
_IDLE_S = 60.0
_RETRY_DELAY_S = 5.0
_MAX_MISSED = 3
"""A node is dead after this many failed probes in a row."""
_PROBE_TIMEOUT_S = 2.0
_MAX_CONCURRENT = 20


class NodeHealthChecker:
    """The failure detector. Probes each node every ``interval_s``, and at least as often as it renews its lock."""

    def __init__(self, agent: TrioClient, table: NodeTable, interval_s: float = CHECK_INTERVAL_S) -> None:
        self._agent, self._table, self._interval_s = agent, table, min(interval_s, CHECK_INTERVAL_S)
        self._token = 0
        self._next_check = -math.inf
        self._missed: dict[str, int] = {}
        """How often each node was not reached since it was reached last."""
        self._limiter = trio.CapacityLimiter(_MAX_CONCURRENT)
        self._log = structlog.get_logger()

    async def run(self) -> None:
        """Work until cancelled."""
        try:
            while True:
                await retry(self._run_round, _RETRY_DELAY_S)  # there may be no quorum now
        finally:
            with trio.move_on_after(1, shield=True):
                await self._release()

    async def _run_round(self) -> None:
        """One round. While there are no nodes, it waits for the first one."""
        nodes = await self._table.read()
        if not nodes:
            await self._release()
            await self._table.wait_changed(_IDLE_S)
            return
        if not await self._is_leader():
            await trio.sleep(self._interval_s)
            return
        if trio.current_time() >= self._next_check:
            self._next_check = trio.current_time() + self._interval_s
            nodes = await self._remove_dead(nodes)
        await self._send_pending_commands(nodes)
        await self._table.wait_changed(max(0.0, self._next_check - trio.current_time()))
        await trio.sleep(self._interval_s / 20)  # clients may change settings all the time

    async def _is_leader(self) -> bool:
        """Whether this overlord has the lock."""
        lease = await self._agent.ask(RenewLeaseQuery(self._token), LeaseInfo) if self._token else LeaseInfo(0)
        if not lease.token:
            query = LeaseQuery(_LOCK_TTL_S, (LOCK,), purpose="looking after foreign nodes")
            lease = await self._agent.ask(query, LeaseInfo)
            self._token = lease.token
        return lease.held

    async def _release(self) -> None:
        """Let others have the lock. If that fails, it ends by itself."""
        token, self._token = self._token, 0
        if token:
            with contextlib.suppress(AgentError):
                await self._agent.ask(ReleaseLeaseQuery(token), type(None))

    async def _remove_dead(self, nodes: Nodes) -> Nodes:
        """Probe all nodes, and remove the dead ones from the table."""
        reached = await self._push_all(nodes, lambda node: None)
        self._missed = {one.id: self._missed.get(one.id, 0) + 1 for one in nodes if one not in reached}
        gone = [id_ for id_, missed in self._missed.items() if missed >= _MAX_MISSED]
        if not gone:
            return nodes
        self._log.info("foreign_nodes_gone", count=len(gone))
        return await self._table.update(lambda now: remove(now, gone))

    async def _send_pending_commands(self, nodes: Nodes) -> None:
        """Send the nodes' pending commands: first to new masters, then to their slaves."""
        for kind in ("nominate_master", "change_master"):
            owed = [one for one in nodes if one.owed == kind]
            if done := await self._push_all(owed, lambda node: (b"", encode(command_for(nodes, node)))):
                await self._table.update(partial(mark_delivered, done=done))

    async def _push_all(
        self, nodes: Sequence[ForeignNode], message: Callable[[ForeignNode], Message | None]
    ) -> list[ForeignNode]:
        """Send each node its message, if it has one; returns those that were reached."""
        reached: list[ForeignNode] = []

        async def push_one(node: ForeignNode) -> None:
            async with self._limiter:
                if await push(node.ip, node.commands, message(node), _PROBE_TIMEOUT_S):
                    reached.append(node)

        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(push_one, node)
        return reached
