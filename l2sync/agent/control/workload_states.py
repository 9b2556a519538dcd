"""Where workloads run, as this host's copy of the quorum's state says."""

from __future__ import annotations

import msgspec

from l2sync.replicated import ListLocks, ListSettings, LockStates, ReplicatedState, Resource, Settings, pack, result_of
from l2sync.schema.status import WorkloadState
from l2sync.schema.workloads import DECLARED, DRAINED, LAST_RUN, LOCK, decode_run, decode_workload


def drained_hosts(state: ReplicatedState) -> tuple[str, ...]:
    """The hosts that are drained of workloads."""
    found = result_of(state.read(pack(ListSettings(DRAINED))))
    assert isinstance(found, Settings)
    return tuple(sorted(one.name.removeprefix(DRAINED) for one in found.settings))


def workload_states(state: ReplicatedState) -> tuple[WorkloadState, ...]:
    """All workloads. The copy may be some milliseconds old."""
    found, locks = result_of(state.read(pack(ListSettings(DECLARED)))), result_of(state.read(pack(ListLocks())))
    assert isinstance(found, Settings) and isinstance(locks, LockStates)
    if not found.settings:
        return ()
    runs = result_of(state.read(pack(ListSettings(LAST_RUN))))
    assert isinstance(runs, Settings)
    values = {one.name.removeprefix(LAST_RUN): one.value for one in runs.settings}
    tokens = {resource: lock.token for lock in locks.locks if lock.held for resource in lock.resources}
    told = []
    for setting in found.settings:
        name = setting.name.removeprefix(DECLARED)
        try:
            wanted = decode_workload(setting.value).wanted
            run = decode_run(values.get(name, b"{}"))
        except msgspec.DecodeError:  # of a later version
            continue
        idle = "stopped" if wanted == "stopped" else "waiting"
        has_lock = tokens.get(Resource("name", f"{LOCK}{name}".encode())) == run.token
        runs_now = has_lock and not run.ended_at and not run.problem
        told.append(WorkloadState(name, "running" if runs_now else idle, run.host, incident=run.incident))
    return tuple(told)
