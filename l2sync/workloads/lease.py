"""The quorum's lock of a workload, as this gate holds it."""

from __future__ import annotations

import contextlib
from collections.abc import Callable

import trio

from l2sync.base.held_lock import HeldLock
from l2sync.base.time_units import SECOND
from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.process.boot_clock import boot_time
from l2sync.schema.quorum import LeaseInfo, LeaseQuery, ReleaseLeaseQuery, RenewLeaseQuery
from l2sync.schema.workloads import LOCK

TIME_S = 8
"""The lock ends so long after its host has failed (s). The quorum needs up to 2 s for another master."""
_RENEW_S = 1.0
_KILL = SECOND // 2
"""SIGKILL comes so long before the lock ends (ns), because a large process needs time to end."""
_GRACE = 5 * SECOND // 2 + _KILL
"""The same for SIGTERM, if the lock can't be renewed."""


class Lease:
    """A lock that is held. It must be renewed by `keep`, or what runs under it ends in time."""

    def __init__(self, agent: TrioClient, lock: HeldLock) -> None:
        self._agent = agent
        self._lock = lock

    @classmethod
    async def request(cls, agent: TrioClient, name: str) -> Lease | None:
        """Request the lock of a workload; None: somebody else has it. Raises RequestFailed, NoAgent."""
        asked_at = boot_time()
        query = LeaseQuery(TIME_S, (LOCK + name,), (), (), f"workload {name}")
        told = await agent.ask(query, LeaseInfo)
        lease = cls(agent, HeldLock(told.token, TIME_S * SECOND, asked_at))
        if told.held and boot_time() < lease.stop_at:
            return lease
        await lease.release()
        return None

    @property
    def token(self) -> int:
        """The fencing token."""
        return self._lock.token

    @property
    def stop_at(self) -> int:
        """When to tell what runs under the lock to end, if it isn't renewed before (`boot_time`)."""
        return self._lock.stop_at(_GRACE)

    @property
    def kill_at(self) -> int:
        """When to kill it, because others can have the lock soon after (`boot_time`)."""
        return self._lock.stop_at(_KILL)

    async def keep(self, renewed: Callable[[], None]) -> None:
        """Renew the lock, and say so each time, until it is lost."""
        while (rest := self.stop_at - boot_time()) > 0:
            asked_at = boot_time()
            with contextlib.suppress(AgentError), trio.move_on_after(rest / SECOND):
                told = await self._agent.ask(RenewLeaseQuery(self.token), LeaseInfo)
                if not told.held:  # somebody has released it, so another host may have it already
                    self._lock = HeldLock(self.token, 0, self._lock.asked_at)
                    return
                self._lock.renewed(asked_at)
                renewed()
            await trio.sleep(min(_RENEW_S, max(0.0, (self.stop_at - boot_time()) / SECOND)))

    async def release(self) -> None:
        """Release the lock. If that fails, it ends by itself."""
        with contextlib.suppress(AgentError), trio.move_on_after(_GRACE / SECOND):
            await self._agent.ask(ReleaseLeaseQuery(self.token), type(None))
