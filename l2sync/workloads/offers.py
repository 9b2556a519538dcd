"""Publishes this host's `Offer` in the quorum, so that all hosts know where a workload can run, and why not."""

from __future__ import annotations

from contextlib import suppress

import msgspec
import trio

from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.schema.quorum import SetSettingQuery, SettingInfo
from l2sync.schema.requests import StatusQuery
from l2sync.schema.status import Status
from l2sync.schema.workloads import OFFER, Engine, Offer

from .snapshot import ClusterSnapshot
from .users import user_problems

_USER_CACHE_S = 5.0
"""How long a result of the user database is used. It may be on another host."""
_WITHDRAW_TIMEOUT_S = 2.0


class OfferPublisher:
    """Keeps the setting with this host's offer current. A cluster that never had a workload gets none."""

    def __init__(self, agent: TrioClient) -> None:
        self._agent = agent
        self._host = ""
        self._problems: dict[str, str] = {}
        self._expires_at = 0.0
        self._withdrawn = False
        self._writing = trio.Lock()

    async def publish(self, snapshot: ClusterSnapshot, engines: tuple[Engine, ...], users: tuple[str, ...]) -> None:
        """Write the offer if the snapshot has another one. After a failure, the next call tries again."""
        if not (snapshot.declared or snapshot.offers):
            return
        if self._problems.keys() != set(users) or (users and trio.current_time() >= self._expires_at):
            self._problems = await trio.to_thread.run_sync(user_problems, users, abandon_on_cancel=True)
            self._expires_at = trio.current_time() + _USER_CACHE_S
        offer = Offer(engines=engines, users=self._problems)
        with suppress(AgentError):
            async with self._writing:
                self._host = (
                    snapshot.status.node.name or self._host or (await self._agent.ask(StatusQuery(), Status)).node.name
                )
                if snapshot.offers.get(self._host) != offer and not self._withdrawn:
                    await self._agent.ask(SetSettingQuery(OFFER + self._host, msgspec.json.encode(offer)), SettingInfo)

    async def withdraw(self) -> None:
        """Delete the offer for good, if the quorum answers soon."""
        self._withdrawn = True
        with trio.move_on_after(_WITHDRAW_TIMEOUT_S), suppress(AgentError):
            async with self._writing:
                if self._host:
                    await self._agent.ask(SetSettingQuery(OFFER + self._host, None), SettingInfo)
