"""Hosts that can't reach the quorum ask it through another host, and only about segments."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec
import pytest
import trio

from l2sync.agent.control.path_names import Refusal
from l2sync.bridge.coordinator.base import HostRecord, Unreachable
from l2sync.bridge.coordinator.quorum import QuorumRegistry
from l2sync.bridge.coordinator.quorum_access import COORDINATE, QuorumAccess, QuorumProxy
from l2sync.bridge.coordinator.registry import Candidate, Unavailable
from l2sync.client.errors import NoAgent, RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.schema.quorum import (
    GetSettingQuery,
    LeaseInfo,
    LeaseQuery,
    LocksInfo,
    LocksQuery,
    QuorumInfo,
    QuorumStatusQuery,
    ReleaseLeaseQuery,
    RenewLeaseQuery,
    SetSettingQuery,
)
from l2sync.schema.requests import Query, Reply, decode_reply, encode_line, success
from tests.rig.agent_parts import quorum_requests_of
from tests.unit.agent.quorum.network import Host, three

FAR = HostRecord("far1", "afar", ("10.0.2.1:5557",))


class Agent(TrioClient):
    """The link to the agent of a host; None: no agent runs."""

    def __init__(self, host: Host | None) -> None:
        super().__init__(Path("/run/l2sync/sock"))
        self.requests = None if host is None else quorum_requests_of(host.client)

    async def request(self, query: Query, within_s: float = math.inf) -> Reply:
        if self.requests is None:
            raise NoAgent("no agent answers")
        try:
            return await self.requests.answer(query)
        except Refusal as refusal:
            raise RequestFailed(refusal.code, str(refusal)) from None


class Others:
    """The links of a host to one other gate."""

    def __init__(self, name: str, answer: Callable[[str, bytes], Awaitable[bytes]]) -> None:
        self._name, self._answer = name, answer
        self.reached = True

    async def request(self, to: str | None, kind: str, body: bytes, within_s: float) -> bytes:
        assert (to, kind) == (None, COORDINATE)
        if not self.reached:
            raise Unreachable("no link to any host")
        return await self._answer(self._name, body)


async def test_a_host_without_a_quorum_is_the_bridge_by_another_host(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path) as hosts:
        near = QuorumRegistry(QuorumAccess(Agent(hosts[0])))
        others = Others("far1", QuorumProxy(Agent(hosts[1])).handle_request)
        far = QuorumRegistry(QuorumAccess(Agent(None), others))
        # The first request finds that there is no agent, and the next ones go the other way
        with pytest.raises(Unavailable, match="no agent answers"):
            await far.poll("afar")
        assert (await far.poll("afar")).numbers == ("afar",)
        await far.register(FAR)
        token = await far.campaign(FAR)
        assert await far.renew(token, 0, 1)
        snapshot = await near.poll("near")
        assert snapshot == (("afar", "near"), (FAR,), (Candidate("afar", "far1", token, True),))
        await far.release(token)
        assert await far.renew(token, 0, 1) is None
        # And back, as soon as that way fails
        others.reached = False
        with pytest.raises(Unavailable, match="no link"):
            await far.poll("afar")
        with pytest.raises(Unavailable, match="no agent answers"):
            await far.poll("afar")


async def test_other_hosts_can_ask_about_segments_only(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path) as hosts:
        agent = Agent(hosts[0])
        gate = QuorumProxy(agent)

        async def asked(query: msgspec.Struct, by: str = "far1") -> Reply:
            return decode_reply(await gate.handle_request(by, encode_line(query)))

        user = await agent.ask(LeaseQuery(60, ("backup",)), LeaseInfo)
        own = await QuorumRegistry(QuorumAccess(agent)).campaign(HostRecord("web1", "near"))
        refused = [
            LeaseQuery(60, ("backup",)),
            LeaseQuery(60, (), ("backup",)),
            LeaseQuery(2, ("l2sync/segment/bridge/afar", "l2sync/segment/candidate/web2")),
            LeaseQuery(2, ("l2sync/segment/bridge/afar", "l2sync/segment/candidate/far1", "backup")),
            LeaseQuery(3600, ("l2sync/segment/bridge/afar", "l2sync/segment/candidate/far1")),
            RenewLeaseQuery(own, 60),
            LocksQuery(""),
            GetSettingQuery("password"),
            SetSettingQuery("l2sync/max_rate", b"1Mbit"),
            QuorumStatusQuery(),
        ]
        for query in refused:
            assert (await asked(query)).code == "bad_request", query
        assert decode_reply(await gate.handle_request("far1", b"{")).code == "bad_request"
        assert (await asked(SetSettingQuery("l2sync/segments", b'["a", "a"]'))).code == "failed"
        # Locks of users, and of other hosts, are as if there were none
        for token in (user.token, own):
            assert await asked(RenewLeaseQuery(token)) == success(LeaseInfo(0))
            assert await asked(ReleaseLeaseQuery(token)) == success()
        told = await asked(RenewLeaseQuery(own), "web1")
        assert agent.decode(told, LeaseInfo).held
        assert (await agent.ask(RenewLeaseQuery(user.token), LeaseInfo)).held


async def test_locks_on_segments_are_no_news_for_users(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path) as hosts:
        agent = Agent(hosts[0])
        await agent.ask(LeaseQuery(60, ("backup",)), LeaseInfo)
        await QuorumRegistry(QuorumAccess(agent)).register(FAR)
        status = await agent.ask(QuorumStatusQuery(), QuorumInfo)
        assert [lock.resources for lock in status.locks or ()] == [("name backup",)]
        # Who knows them already gets no locks again
        locks = await agent.ask(LocksQuery("l2sync/segment/"), LocksInfo)
        assert len(locks.locks) == 1
        assert await agent.ask(LocksQuery("l2sync/segment/", locks.digest), LocksInfo) == LocksInfo((), locks.digest)
        await trio.sleep(30)
        assert await agent.ask(LocksQuery("l2sync/segment/", locks.digest), LocksInfo) != LocksInfo((), locks.digest)
