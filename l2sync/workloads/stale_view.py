"""The workloads in one member's own copy of the quorum's state, which can be read without a majority."""

from __future__ import annotations

from contextlib import suppress

from l2sync.client.errors import RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.schema.positions import TreePositions
from l2sync.schema.quorum import SettingsInfo, SettingsQuery
from l2sync.schema.requests import StatusQuery
from l2sync.schema.status import NodeInfo, Status
from l2sync.schema.workloads import DECLARED, LAST_RUN, Run, WorkloadInfo

from .drain import drained_hosts
from .placement import PlacementInput, has_data
from .positions import query_positions
from .store import declared, last_run


async def list_stale(agent: TrioClient) -> list[WorkloadInfo]:
    """All declarations with their last runs. Only a majority knows which still run. Raises RequestFailed, NoAgent."""
    declarations = await agent.ask(SettingsQuery(DECLARED, stale=True), SettingsInfo)
    runs = {one.name: one for one in (await agent.ask(SettingsQuery(LAST_RUN, stale=True), SettingsInfo)).settings}
    drained = await drained_hosts(agent, stale=True)
    positions, node = dict[str, TreePositions](), NodeInfo()
    with suppress(RequestFailed):  # this list is for times when little else works; it then shows the recorded names
        node = (await agent.ask(StatusQuery(), Status)).node
        positions = (await query_positions(agent, map(last_run, runs.values()))).positions
    found = []
    for workload in sorted(filter(None, map(declared, declarations.settings)), key=lambda one: one.number):
        setting = runs.get(LAST_RUN + workload.name)
        run = Run() if setting is None else last_run(setting, workload)
        inputs = PlacementInput(node.name, workload, run, positions=positions, agent_since=node.since)
        found.append(
            WorkloadInfo(
                workload=workload,
                state="unknown",
                host=run.host,
                since=run.ended_at or run.since,
                restarts=run.restarts,
                replicas=tuple(host for host in run.replicas if has_data(inputs, host)),
                why=f"read from this host's copy, in which it is set to {workload.wanted}",
                incident=run.incident,
                drained=run.host in drained,
            )
        )
    return found
