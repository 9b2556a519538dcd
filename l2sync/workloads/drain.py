"""Draining: a host hands its workloads over to others, and starts none until it is undrained.

The mark is a setting of the quorum. The gates act on it (see `placement`); this module sets it, and waits for them.
"""

from __future__ import annotations

import time
from shlex import quote

import trio

from l2sync.client.errors import RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.schema.quorum import SetSettingQuery, SettingInfo, SettingsInfo, SettingsQuery
from l2sync.schema.requests import StatusQuery
from l2sync.schema.status import Status
from l2sync.schema.workloads import DRAINED, WorkloadInfo, stop_timeout_s

from .snapshot import ClusterSnapshot, poll_snapshot
from .view import ALL_ENGINES, describe

_HANDOVER_S = 60.0
"""How long workloads may take by default to leave a host, apart from the time that they need to stop."""
_ELECTION_S = 10.0
"""The least time for which a quorum that does not answer is asked again."""
_POLL_INTERVAL_S = 0.5


async def drained_hosts(agent: TrioClient, stale: bool = False) -> list[str]:
    """The names of all drained hosts. ``stale``: from this member's own copy. Raises RequestFailed, NoAgent."""
    found = await agent.ask(SettingsQuery(DRAINED, stale=stale), SettingsInfo)
    return sorted(one.name.removeprefix(DRAINED) for one in found.settings)


async def drain(agent: TrioClient, node: str, timeout_s: float | None = None) -> list[WorkloadInfo]:
    """Drain a host, and wait until its workloads run elsewhere; returns them. ``timeout_s`` 0: don't wait.

    Raises NoAgent, and RequestFailed with the code ``not_found`` (no such host), ``timeout`` (a workload has not left),
    or ``failed`` (one was killed). After the last two, the host stays drained.
    """
    await _require_known(agent, node)
    before = await _next_snapshot(agent, trio.current_time() + _ELECTION_S)
    if node not in before.drained:
        await agent.ask(SetSettingQuery(DRAINED + node, b"drained"), SettingInfo)
    if timeout_s == 0:
        return []
    if timeout_s is None:
        names = _held_by(before, node).keys() & before.declared.keys()
        timeout_s = _HANDOVER_S + max((stop_timeout_s(before.declared[name]) for name in names), default=0)
    deadline, since = trio.current_time() + timeout_s, _held_by(before, node)
    while True:
        snapshot = await _next_snapshot(agent, max(deadline, trio.current_time() + _ELECTION_S))
        if node not in snapshot.drained:
            raise RequestFailed("failed", f"{node} was undrained meanwhile")
        since = _held_by(snapshot, node) | since  # one may have started just before its gate saw the mark
        names = since.keys() & snapshot.declared.keys()
        found = [describe(snapshot.placement_input(name, ALL_ENGINES), time.time()) for name in sorted(names)]
        pending = [one for one in found if one.state != "stopped" and (one.state != "running" or one.host == node)]
        if not pending:
            break
        if trio.current_time() >= deadline:
            reasons = "; ".join(f"{one.workload.name}: {one.why or one.state}" for one in pending)
            remedy = f"stop the remaining ones, or run l2sync workload undrain {quote(node)}"
            raise RequestFailed("timeout", f"not all workloads have moved from {node}: {reasons}; {remedy}")
        await trio.sleep(_POLL_INTERVAL_S)
    if kills := [kill for one in found if (kill := one.killed_since(since[one.workload.name]))]:
        raise RequestFailed("failed", f"{node} is drained, but {'; '.join(kills)}")
    return found


async def undrain(agent: TrioClient, node: str) -> None:
    """Let a host run workloads again. None moves back. Raises RequestFailed, NoAgent."""
    if node in await drained_hosts(agent):
        await agent.ask(SetSettingQuery(DRAINED + node, None), SettingInfo)
    else:
        await _require_known(agent, node)


async def _next_snapshot(agent: TrioClient, deadline: float) -> ClusterSnapshot:
    """Take a snapshot. Retries until the deadline while the quorum does not answer, as during an election."""
    while True:
        try:
            return await poll_snapshot(agent, ClusterSnapshot(), 0)
        except RequestFailed as error:
            if error.code != "no_majority" or trio.current_time() >= deadline:
                raise
        await trio.sleep(_POLL_INTERVAL_S)


def _held_by(snapshot: ClusterSnapshot, node: str) -> dict[str, WorkloadInfo]:
    """The workloads whose locks the host has."""
    names = (name for name, holder in snapshot.holders.items() if holder == node and name in snapshot.declared)
    return {name: describe(snapshot.placement_input(name, ALL_ENGINES), time.time()) for name in names}


async def _require_known(agent: TrioClient, node: str) -> None:
    status = await agent.ask(StatusQuery(), Status)
    if node not in {
        status.node.name,
        *(one.name for one in status.peers),
        *(one.name for one in status.attendance.away),
    }:
        raise RequestFailed("not_found", f"there is no host {node}: see l2sync status")
