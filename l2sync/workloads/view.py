"""The status of workloads as shown to users. Any host can compute it, also one that runs none."""

from __future__ import annotations

from shlex import quote

from l2sync.client.trio_client import TrioClient
from l2sync.schema.workloads import (
    Engine,
    Workload,
    WorkloadInfo,
    allow_user_command,
    is_command_unit,
    is_confined,
    required_engines,
)

from .placement import IN_SYNC, PlacementInput, can_leave, move_target, refusal, replicas, stale_reason, start_blocker
from .snapshot import ClusterSnapshot, poll_snapshot

ALL_ENGINES: frozenset[Engine] = frozenset(("process", "systemd", "libvirt"))
ALL_REFUSE = "no host can run it"
"""Begins the reason of a workload that waits until a host's configuration changes."""
_EXPECTED_START_S = 15.0
"""A workload that can start does so within this time (s)."""


async def list_workloads(agent: TrioClient, wall_time: float) -> list[WorkloadInfo]:
    """All workloads, in the order in which they were added. Raises RequestFailed, NoAgent."""
    snapshot = await poll_snapshot(agent, ClusterSnapshot(), 0)
    names = sorted(snapshot.declared, key=lambda name: snapshot.declared[name].number)
    return [describe(snapshot.placement_input(name, ALL_ENGINES), wall_time) for name in names]


def describe(inputs: PlacementInput, wall_time: float) -> WorkloadInfo:
    """The status of one workload. ``wall_time``: seconds since 1970."""
    workload, run = inputs.declared, inputs.run
    assert workload is not None
    state, why = _state(inputs, wall_time)
    runs = state == "running"
    refusals = {host: reason for host in sorted(inputs.online) if (reason := refusal(inputs, host))}
    return WorkloadInfo(
        workload=workload,
        cpu_used=run.cpu_used if runs else None,
        memory_used=run.memory_used if runs else None,
        state=state,
        host=inputs.holder or run.host,
        since=run.ended_at or run.since,
        restarts=run.restarts,
        replicas=tuple(host for host in replicas(inputs) if host == inputs.holder or not refusal(inputs, host)),
        lag_s={host: lag for host, lag in run.lag_s.items() if runs and not refusal(inputs, host)},
        in_sync=None if inputs.tree_state is None else inputs.tree_state == IN_SYNC,
        why=why,
        incident=run.incident,
        drained=(inputs.holder or run.host) in inputs.drained,
        refusals=refusals,
    )


def _state(inputs: PlacementInput, wall_time: float) -> tuple[str, str]:
    workload, run = inputs.declared, inputs.run
    assert workload is not None
    if not inputs.holder:
        return ("stopped", "") if workload.wanted == "stopped" else ("waiting", _waiting_reason(inputs, wall_time))
    if run.host != inputs.holder or run.ended_at:
        return ("stopping" if run.ended_at else "starting"), ""
    target = move_target(workload, run)
    if target not in ("", run.host, run.successor):
        return "stopping", f"it will stop when {target} is ready to take over"
    if workload.wanted == "stopped" or workload.generation != run.generation or can_leave(inputs):
        return "stopping", ""
    if run.launching:
        return "starting", ""
    if run.problem:
        return "waiting", f"{run.problem}; it will be started again"
    needs = (f"the tree {workload.tree} in sync, and " if workload.tree else "") + _gate_requirement(workload)
    if run.host in inputs.drained:
        return "running", f"{run.host} is drained, but no other host is ready to take over: a host needs {needs}"
    if run.declined and run.declined == workload.host:
        return "running", f"{run.declined} was to run it, but was not ready in time: it needs {needs}"
    return "running", ""


def _gate_requirement(workload: Workload) -> str:
    if is_command_unit(workload):
        return f"l2sync 0.2.0 or later, and {allow_user_command(workload.user)}"
    engines = " ".join(f"--engine {engine}" for engine in required_engines(workload))
    version = " (0.2.0 or later: older ones skip this workload)" if is_confined(workload) else ""
    return f"l2sync service enable workloads {engines}{version}"


def _missing_data(inputs: PlacementInput) -> str:
    """Why no online host has what the workload wrote last."""
    run, away = inputs.run, ", ".join(replicas(inputs))
    if not run.replicas:
        return "the quorum is from a backup, so no host is known to have its latest data"
    where = f"its latest data is only on hosts that are away ({away})" if away else "no host has its latest data"
    if inputs.tree_state in ("scanning", "held", "waiting"):
        return f"{where}; the tree {run.tree} of {inputs.host} is {inputs.tree_state}: see l2sync status"
    if named := [host for host in run.replicas if host in inputs.online]:
        lost = f"{', '.join(named)} {'was' if len(named) == 1 else 'were'} reinstalled or rolled back, or lost files"
        return f"{where}; {lost}; it starts when a host has synced from a complete copy"
    return where


def _waiting_reason(inputs: PlacementInput, wall_time: float) -> str:
    """Why no host runs it."""
    workload, run = inputs.declared, inputs.run
    assert workload is not None
    eligible = [host for host in inputs.online if not stale_reason(inputs, host)]
    if not eligible and not (workload.forced and workload.generation != run.generation):
        remedy = f"to start it anyway: l2sync workload start {quote(workload.name)} --host NODE --force"
        return f"{_missing_data(inputs)}; {remedy}"
    if eligible and inputs.drained.issuperset(eligible):
        return f"all hosts that could run it are drained ({', '.join(sorted(eligible))}): see l2sync workload undrain"
    # An offer that is missing may be about to be written.
    known = inputs.offers.keys() >= set(eligible) or wall_time - workload.updated_at >= _EXPECTED_START_S
    if eligible and known and all(refusal(inputs, host) for host in eligible):
        return f"{ALL_REFUSE}: {refusal(inputs, inputs.host if inputs.host in eligible else min(eligible))}"
    if run.problem and workload.generation == run.generation:
        return f"on {run.host}, {run.problem} several times; another host will try, if one can"
    if wall_time - max(workload.updated_at, run.ended_at, run.since) < _EXPECTED_START_S:
        return "it will be started soon"
    if inputs.tree_state is not None and (reason := start_blocker(inputs)):
        return reason
    needs = _gate_requirement(workload)
    if workload.tree and inputs.tree_state is None:
        if run.position is not None and (named := set(eligible) - {inputs.host}):
            unknown = f"{inputs.host} has no tree {workload.tree}, so it can't tell which host has its latest data"
            return f"no host has started it; {unknown}: run l2sync workload list on {min(named)}"
        return f"no host has started it: a host needs the tree {workload.tree}, which {inputs.host} lacks, and {needs}"
    return f"no host has started it: a host needs {needs}"
