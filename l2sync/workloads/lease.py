"""The quorum's lock of a workload, as this gate holds it."""

from __future__ import annotations

import contextlib
from collections.abc import Callable

import trio

from l2sync.base.held_lock import HeldLock
from l2sync.base.time_units import SECOND
from l2sync.client.errors import AgentError
from l2sync.client.lease import RenewalPolicy
from l2sync.client.trio_client import TrioClient
from l2sync.client.trio_lease import TrioLease
from l2sync.process.boot_clock import boot_time
from l2sync.schema.quorum import LeaseInfo, LeaseQuery, ReleaseLeaseQuery, RenewLeaseQuery
from l2sync.schema.workloads import LOCK

TIME_S = 8
"""The lock ends so long after its host has failed (s). The quorum needs up to 2 s for another master."""
_KILL = SECOND // 2
"""SIGKILL comes so long before the lock ends (ns), because a large process needs time to end."""
_GRACE = 5 * SECOND // 2 + _KILL
"""The same for SIGTERM, if the lock can't be renewed."""
_POLICY = RenewalPolicy(grace=_GRACE, retry=SECOND, max_interval=SECOND)


class Lease(TrioLease):
    """A lock that is held. It must be renewed by `keep`, or what runs under it ends in time."""

    def __init__(self, agent: TrioClient, lock: HeldLock, held: bool) -> None:
        super().__init__(lock, _POLICY, held)
        self._agent = agent

    @classmethod
    async def request(cls, agent: TrioClient, name: str) -> Lease | None:
        """Request the lock of a workload; None: somebody else has it. Raises RequestFailed, NoAgent."""
        asked_at = boot_time()
        query = LeaseQuery(TIME_S, (LOCK + name,), (), (), f"workload {name}")
        info = await agent.ask(query, LeaseInfo)
        lease = cls(agent, HeldLock(info.token, TIME_S * SECOND, asked_at), info.held)
        if lease.check():
            return lease
        await lease.release()
        return None

    @property
    def kill_at(self) -> int:
        """When to kill what runs under the lock, because others can have it soon after (`boot_time`)."""
        return self.deadline(_KILL)

    async def keep(self, renewed: Callable[[], None]) -> None:
        """Renew the lock until it is lost. Calls ``renewed`` after each renewal."""
        while self.check():
            if await self.renew(self._send) and self.held:
                renewed()

    async def _send(self, token: int, wait_s: float, timeout_s: float) -> bool | None:
        return (await self._agent.ask(RenewLeaseQuery(token, wait_s), LeaseInfo, timeout_s)).held or None

    async def release(self) -> None:
        """Release the lock. If that fails, it ends by itself."""
        with contextlib.suppress(AgentError), trio.move_on_after(_GRACE / SECOND):
            await self._agent.ask(ReleaseLeaseQuery(self.token), type(None))
