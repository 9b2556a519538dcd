"""Reads of workloads wait for the quorum as long as any other read, so they outlast a stall or an election."""

from __future__ import annotations

import math
from pathlib import Path
from typing import Any

import msgspec
import pytest
import trio

from l2sync.agent.control.path_names import Refusal
from l2sync.client.errors import RequestFailed
from l2sync.schema.quorum import LeaseInfo, LeaseQuery, QuorumQuery, SetSettingQuery, SettingInfo
from l2sync.schema.workloads import LAST_RUN, LOCK, Run, Workload
from l2sync.workloads.store import WorkloadStore
from l2sync.workloads.view import list_workloads
from tests.rig.agent_parts import quorum_requests_of
from tests.unit.workloads.quorum_settings import QuorumSettings

from .network import Host, three


class Agent:
    """Stands in for `TrioClient`. A real member answers the requests to the quorum."""

    def __init__(self, host: Host) -> None:
        self._net = host.net
        self._requests = quorum_requests_of(host.client)
        self._outages: list[float] = []

    def cut_master(self, after_requests: int, for_s: float) -> None:
        """Cut off the first master once so many further requests to the quorum are answered."""
        self._outages = [0] * after_requests + [for_s]

    async def ask(self, query: Any, kind: Any) -> Any:
        if not isinstance(query, QuorumQuery):
            return QuorumSettings().answer(query)
        if self._outages and (outage_s := self._outages.pop(0)):
            self._net.cut.add("web1")
            if outage_s < math.inf:
                self._net.nursery.start_soon(self._reconnect, outage_s)
        try:
            return msgspec.json.decode((await self._requests.answer(query)).data, type=kind)
        except Refusal as refusal:
            raise RequestFailed(refusal.code, str(refusal)) from None

    async def _reconnect(self, delay_s: float) -> None:
        await trio.sleep(delay_s)
        self._net.cut.clear()


async def agent_with_workload(host: Host) -> Any:
    """Given the workload `shop`, which has run on `web3`."""
    agent: Any = Agent(host)
    await WorkloadStore(agent).add(Workload(name="shop", command=("serve",)))
    await agent.ask(SetSettingQuery(LAST_RUN + "shop", msgspec.json.encode(Run(host="web3"))), SettingInfo)
    return agent


@pytest.mark.parametrize("after_requests", range(2))
@pytest.mark.parametrize(("asker", "outage_s"), [(0, 1.1), (1, math.inf)], ids=["stall", "election"])
async def test_a_list_outlasts_a_silent_master(
    autojump_clock: object, tmp_path: Path, asker: int, outage_s: float, after_requests: int
) -> None:
    async with three(tmp_path) as hosts:
        agent = await agent_with_workload(hosts[asker])
        await agent.ask(LeaseQuery(names=(LOCK + "shop",), ttl_s=60), LeaseInfo)
        agent.cut_master(after_requests, outage_s)
        assert [one.host for one in await list_workloads(agent, 0)] == [hosts[asker].name]


@pytest.mark.parametrize("after_requests", range(2))
async def test_a_list_fails_after_five_seconds_without_a_majority(
    autojump_clock: object, tmp_path: Path, after_requests: int
) -> None:
    async with three(tmp_path) as hosts:
        agent = await agent_with_workload(hosts[0])
        agent.cut_master(after_requests, math.inf)
        began = trio.current_time()
        with pytest.raises(RequestFailed, match="1 of 3 members is here") as failed:
            await list_workloads(agent, 0)
        assert failed.value.code == "no_majority"
        assert trio.current_time() - began == pytest.approx(5, abs=0.1)


@pytest.mark.parametrize("after_requests", range(5))
async def test_a_removal_during_an_election_leaves_no_run_record(
    autojump_clock: object, tmp_path: Path, after_requests: int
) -> None:
    async with three(tmp_path) as hosts:
        agent = await agent_with_workload(hosts[1])
        await agent.ask(LeaseQuery(names=(LOCK + "shop2",), ttl_s=60), LeaseInfo)
        agent.cut_master(after_requests, math.inf)
        await WorkloadStore(agent).remove("shop")
        assert await WorkloadStore(agent).last_run("shop") == Run()
