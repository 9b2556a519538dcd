"""Asks the agent which hosts hold the positions of runs."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from l2sync.client.errors import RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.schema.positions import LagInfo
from l2sync.schema.requests import LagQuery
from l2sync.schema.workloads import Run


async def query_positions(agent: TrioClient, runs: Iterable[Run], measured: Collection[str] = ()) -> LagInfo:
    """The positions in the trees of these runs. Raises RequestFailed, NoAgent.

    ``measured``: the trees whose lag is measured too, and in which this host issues a position.
    """
    histories: dict[str, tuple[str, ...]] = {}
    for run in runs:
        if run.tree:
            histories[run.tree] = histories.get(run.tree, ()) + ((run.position.history,) if run.position else ())
    if not histories and not measured:
        return LagInfo()
    try:
        return await agent.ask(LagQuery(tuple(sorted(measured)), histories), LagInfo)
    except RequestFailed as error:
        if error.code != "bad_request":
            raise  # without positions, names would count
        return LagInfo()  # during an upgrade, the agent may be older than the gate
