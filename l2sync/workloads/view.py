"""Workloads as users see them, from what the agent tells. Any host can say this, also one that runs none."""

from __future__ import annotations

from shlex import quote

from l2sync.client.trio_client import TrioClient
from l2sync.schema.workloads import Engine, Workload, WorkloadInfo

from .placement import IN_SYNC, Situation, heir, obstacle, outdated
from .snapshot import ClusterSnapshot, look

_ANY: frozenset[Engine] = frozenset(("process", "systemd", "libvirt"))
_SOON_S = 15.0
"""A workload that can start does so within this time (s)."""


async def list_workloads(agent: TrioClient, clock: float) -> list[WorkloadInfo]:
    """All workloads, in the order in which they were added. Raises RequestFailed, NoAgent."""
    found = await look(agent, ClusterSnapshot(), 0)
    names = sorted(found.declared, key=lambda name: found.declared[name].number)
    return [describe(found.situation(name, _ANY), clock) for name in names]


def describe(situation: Situation, clock: float) -> WorkloadInfo:
    """One workload. ``clock``: seconds since 1970."""
    told, run = situation.declared, situation.run
    assert told is not None
    state, why = _state(situation, clock)
    runs = state == "running"
    return WorkloadInfo(
        workload=told,
        cpu_used=run.cpu_used if runs else None,
        memory_used=run.memory_used if runs else None,
        state=state,
        host=situation.holder or run.host,
        since=run.ended_at or run.since,
        restarts=run.restarts,
        replicas=run.replicas,
        in_sync=None if situation.tree_state is None else situation.tree_state == IN_SYNC,
        why=why,
    )


def _state(situation: Situation, clock: float) -> tuple[str, str]:
    told, run = situation.declared, situation.run
    assert told is not None
    if not situation.holder:
        return ("stopped", "") if told.wanted == "stopped" else ("waiting", _why_not(situation, clock))
    if run.host != situation.holder or run.ended_at:
        return ("stopping" if run.ended_at else "starting"), ""
    named = heir(told, run)
    if named not in ("", run.host, run.successor):
        return "stopping", f"it will end when {named} is ready to go on"
    if told.wanted == "stopped" or told.generation != run.generation:
        return "stopping", ""
    if run.problem:
        return "waiting", f"{run.problem}; it will be started again"
    if run.declined and run.declined == told.host:
        needs = f"the tree {told.tree} in sync, and {_gate(told)}" if told.tree else _gate(told)
        return "running", f"{run.declined} was to run it, but was not ready in time: that takes {needs}"
    return "running", ""


def _gate(told: Workload) -> str:
    return f'l2sync gate with workloads = ["{told.engine}"] in its configuration'


def _why_not(situation: Situation, clock: float) -> str:
    """Why no host runs it."""
    told, run = situation.declared, situation.run
    assert told is not None
    able = [host for host in situation.online if not outdated(run, told, host)]
    if not able and not told.forced:
        remedy = f"l2sync workload start {quote(told.name)} --host NODE --force does without"
        return f"what it wrote last is only on hosts that are away ({', '.join(run.replicas)}); {remedy}"
    if run.problem and told.generation == run.generation:
        return f"on {run.host}, {run.problem} several times; another host will try, if one can"
    if clock - max(told.updated_at, run.ended_at, run.since) < _SOON_S:
        return "it will be started soon"
    if situation.tree_state is not None and (reason := obstacle(situation)):
        return reason
    needs = _gate(told)
    if told.tree and situation.tree_state is None:
        return f"no host has started it: that takes the tree {told.tree}, which {situation.host} has not, and {needs}"
    return f"no host has started it: that takes {needs}"
