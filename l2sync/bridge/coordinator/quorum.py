"""A `Registry` on the quorum's locks, which record the live hosts and the bridge of each segment.

A host holds one lock as long as it is there. Renewals write nothing. So a host that has gone leaves nothing behind.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager

import msgspec

from l2sync.client.errors import AgentError
from l2sync.schema.quorum import (
    GetSettingQuery,
    LeaseInfo,
    LeaseQuery,
    ReleaseLeaseQuery,
    RenewLeaseQuery,
    SetSettingQuery,
    SettingInfo,
)
from l2sync.schema.segment_locks import NUMBERS, names_of

from .base import HostRecord
from .quorum_access import MAX_TTL_S, QuorumAccess
from .quorum_locks import bridge_lock, candidate_of, host_lock, record_of
from .registry import Snapshot, Unavailable


class QuorumRegistry:
    """A `Registry` on the quorum. ``session_s``: another host takes over within this time."""

    def __init__(self, access: QuorumAccess, session_s: int = 10) -> None:
        # The other half is for an election, in case the quorum's master has gone with the bridge.
        self.bridge_ttl_s = min(max(2, session_s // 2), MAX_TTL_S)
        self.host_ttl_s = max(10, self.bridge_ttl_s)
        self._access = access
        self._numbers: tuple[str, ...] = ()

    @asynccontextmanager
    async def session(self) -> AsyncIterator[None]:
        """See `Registry`."""
        yield

    async def poll(self, segment: str) -> Snapshot:
        """See `Registry`."""
        with _unavailable():
            locks = await self._access.locks()
            hosts = tuple(filter(None, map(record_of, locks)))
            if not {segment, *(one.segment for one in hosts)} <= set(self._numbers):
                self._numbers = await self._assign_number(segment)
            return Snapshot(self._numbers, hosts, tuple(filter(None, map(candidate_of, locks))))

    async def _assign_number(self, segment: str) -> tuple[str, ...]:
        """The names of all segments by number. This host's one is added if it is new."""
        setting = await self._access.ask(GetSettingQuery(NUMBERS), SettingInfo)
        names = names_of(setting.value)
        if segment not in names:
            names += (segment,)
            query = SetSettingQuery(NUMBERS, msgspec.json.encode(names), setting.version)
            await self._access.ask(query, SettingInfo)
        return names

    async def register(self, here: HostRecord) -> int:
        """See `Registry`."""
        return await self._lock(host_lock(here), self.host_ttl_s, f"to be on segment {here.segment}")

    async def campaign(self, here: HostRecord) -> int:
        """See `Registry`."""
        return await self._lock(bridge_lock(here), self.bridge_ttl_s, f"to be the bridge of segment {here.segment}")

    async def _lock(self, names: tuple[str, ...], ttl_s: int, purpose: str) -> int:
        with _unavailable():
            return (await self._access.ask(LeaseQuery(ttl_s, names, purpose=purpose), LeaseInfo, ttl_s)).token

    async def renew(self, token: int, wait_s: float, within_s: float) -> bool | None:
        """See `Registry`."""
        with _unavailable():
            lease = await self._access.ask(RenewLeaseQuery(token, wait_s), LeaseInfo, within_s)
            return lease.held if lease.token else None

    async def release(self, token: int) -> None:
        """See `Registry`."""
        with _unavailable():
            await self._access.ask(ReleaseLeaseQuery(token), type(None))


@contextmanager
def _unavailable() -> Iterator[None]:
    try:
        yield
    except AgentError as error:
        raise Unavailable(f"the quorum does not answer: {error}") from None
