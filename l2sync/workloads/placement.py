"""Placement: which hosts may run a workload, and in which order they try. No I/O; each host decides for itself."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from zlib import crc32

from l2sync.schema.positions import TreePositions
from l2sync.schema.workloads import Engine, Offer, Run, Workload, allow_user_command, is_command_unit, required_engines

IN_SYNC = "in sync"
"""The state of a tree that is equal on all online nodes."""
_SYNCING = "syncing"
_MAX_LISTED_HOSTS = 3
_NO_RUN = Run()


@dataclass(frozen=True, slots=True)
class PlacementInput:
    """One host's view of a workload and of itself. Settings were read before locks, and locks before trees."""

    host: str
    """This host's name."""
    declared: Workload | None = None
    """None: there is no such workload any more."""
    run: Run = _NO_RUN
    version: int = 0
    """The version of the setting that ``run`` is from; 0: there is none."""
    holder: str = ""
    """Who has the workload's lock; empty: nobody."""
    engines: frozenset[Engine] = frozenset()
    """The engines that this host offers."""
    online: frozenset[str] = frozenset()
    """The nodes that are online, with this one."""
    tree_state: str | None = None
    """The state of the workload's tree here; None: this host has no such tree."""
    equal: frozenset[str] = frozenset()
    """The other nodes that have the same tree now."""
    lag: Mapping[str, int] = field(default_factory=dict)
    """For how long before ``taken_at`` each other node may lack writes to the tree (ns), if this host has the lock."""
    load: Mapping[str, int] | None = None
    """How many workloads each host runs."""
    taken_at: int = 0
    """When the snapshot was begun (ns)."""
    drained: frozenset[str] = frozenset()
    """The hosts that start no workloads, and hand over those that they run."""
    offers: Mapping[str, Offer] = field(default_factory=dict)
    """What each host runs. One is missing if its gate is stopped, runs no workloads, or is of an earlier release."""
    positions: Mapping[str, TreePositions] = field(default_factory=dict)
    """By tree: who holds which positions. Empty if none was asked for, or this host's agent knows none."""
    agent_since: int = 0
    """When this host's agent started, in seconds since 1970."""
    partial: frozenset[str] = frozenset()
    """The online hosts that exclude paths of the workload's tree. Any of those may be its data."""


def refusal(inputs: PlacementInput, host: str) -> str:
    """Why a host is known not to run the workload, and what to do; empty: it may."""
    workload, offer = inputs.declared, inputs.offers.get(host)
    if workload is None:
        return ""
    if host in inputs.partial:
        return f"{host} has only a part of the tree {workload.tree}: there, remove the setting exclude"
    if not is_command_unit(workload):
        missing = [one for one in required_engines(workload) if offer is not None and one not in offer.engines]
        remedy = "there, run l2sync service enable workloads --engine"
        return f"{host} does not run the engine {missing[0]}: {remedy} {missing[0]}" if missing else ""
    remedy = f"there, run {allow_user_command(workload.user)}"
    if offer is None:
        return f"{host} has no gate that runs workloads, or one older than 0.2.0: {remedy}"
    if workload.engine not in offer.engines:
        return f"{host} does not run the engine systemd: {remedy}"
    if workload.user not in offer.users:
        return f"{host} does not allow the user {workload.user}: {remedy}"
    return f"on {host}, {problem}" if (problem := offer.users[workload.user]) else ""


def start_blocker(inputs: PlacementInput) -> str:
    """Why this host must not start the workload now; empty: it may."""
    workload, host = inputs.declared, inputs.host
    if workload is None:
        return "it is not declared"
    if host in inputs.drained:
        return f"{host} is drained"
    for engine in required_engines(workload):
        if engine not in inputs.engines:
            remedy = f"there, run l2sync service enable workloads --engine {engine}"
            return f"{host} does not run workloads of the engine {engine}; {remedy}"
    if (is_command_unit(workload) or host in inputs.partial) and (reason := refusal(inputs, host)):
        return reason
    if not workload.tree:
        return ""
    if inputs.tree_state is None:
        return f"{host} has no tree {workload.tree}"
    if workload.forced and workload.host == host and workload.generation != inputs.run.generation:
        return ""
    if inputs.tree_state in (IN_SYNC, _SYNCING) and (stale := stale_reason(inputs, host)):
        return stale
    if inputs.tree_state != IN_SYNC and not _may_be_syncing(inputs, workload):
        return f"the tree {workload.tree} of {host} is not in sync: {inputs.tree_state}"
    return ""


def _may_be_syncing(inputs: PlacementInput, workload: Workload) -> bool:
    """Whether a replica need not wait for equal trees, which may never come: the writer has failed, or still writes.

    Its position alone then says that it is recent enough. After an orderly end, it has to have everything.
    """
    run = inputs.run
    if inputs.tree_state != _SYNCING or run.tree != workload.tree or not run.host or run.ended_at:
        return False
    if run.position is None and (met := _met(inputs)) is not None and run.host not in met:
        return False  # a new index, which the record does not mean
    return run.host not in inputs.online or inputs.holder == run.host != inputs.host


def move_target(workload: Workload | None, run: Run) -> str:
    """The host that a start or move has named and that has not started the workload yet; empty: none."""
    fresh = (
        workload is not None
        and workload.wanted == "running"
        and (not run.host or workload.generation != run.generation)
    )
    return workload.host if workload is not None and fresh else ""


def can_leave(inputs: PlacementInput) -> bool:
    """Whether the workload's host is drained, and another one has announced that it is ready to take over."""
    return inputs.run.host in inputs.drained and inputs.run.successor in inputs.online - inputs.drained


def has_data(inputs: PlacementInput, host: str) -> bool:
    """Whether a host has what the last run wrote. This alone decides it, for starts, ranks and displays.

    The host proves it by the run's position. Its name in the record counts only if the run has no position, or if the
    host can't be asked: it is offline, or its agent is of 0.2.0.
    """
    run, positions = inputs.run, inputs.positions.get(inputs.run.tree)
    if host in inputs.partial:
        return False
    is_named = host in run.replicas
    if positions is None or host not in positions.held:
        return is_named
    if host == inputs.host != run.host and positions.altered:
        return False
    if run.position is None:
        return is_named and not (host == inputs.host and _is_newer_than_run(inputs))
    holds = positions.held[host].get(run.position.history, -1) >= run.position.sequence
    return holds and (is_named or not run.position_outdated)


def _met(inputs: PlacementInput) -> tuple[str, ...] | None:
    positions = inputs.positions.get(inputs.run.tree)
    return None if positions is None else positions.met


def _is_newer_than_run(inputs: PlacementInput) -> bool:
    """Whether this host's index is new, and can have got nothing from the run or from its replicas."""
    run, met = inputs.run, _met(inputs)
    ran_here = run.host == inputs.host and run.since >= inputs.agent_since
    return met is not None and not ran_here and set(met).isdisjoint(run.replicas)


def replicas(inputs: PlacementInput) -> tuple[str, ...]:
    """The hosts that have what the last run wrote, sorted. While it runs, its host knows that best."""
    run = inputs.run
    if inputs.holder == run.host and not run.ended_at:
        return run.replicas
    return tuple(sorted(host for host in {*run.replicas, *inputs.online} if has_data(inputs, host)))


def stale_reason(inputs: PlacementInput, host: str) -> str:
    """Why a host's tree may lack what the workload wrote last; empty: it has all of it."""
    workload, run = inputs.declared, inputs.run
    if workload is None or not workload.tree or not run.host or run.tree != workload.tree or has_data(inputs, host):
        return ""
    stale = f"the tree {workload.tree} of {host} may lack the workload's latest data"
    if not run.replicas:
        return f"{stale}, as the quorum is from a backup"
    if others := [one for one in replicas(inputs) if one != host]:
        return f"{stale}, which is on {_listed(others)}"
    return f"{stale}, and no other host is known to have it"


def _listed(hosts: Sequence[str]) -> str:
    return ", ".join(hosts[:_MAX_LISTED_HOSTS]) + (" and others" if len(hosts) > _MAX_LISTED_HOSTS else "")


def eligible_hosts(inputs: PlacementInput) -> set[str]:
    """The online hosts that may run the workload and have what it wrote last, with this one."""
    hosts = {host for host in inputs.online - inputs.drained if not refusal(inputs, host)}
    return {host for host in hosts if not stale_reason(inputs, host)} | {inputs.host}


def rank(inputs: PlacementInput) -> int:
    """This host's place among those that could start the workload. 0: at once; the others only if those before don't.

    First comes the host that the declaration names, then the last one if it has not failed, then who runs the least.
    The host on which the command has failed again and again comes last of all.
    """
    workload, run, load = inputs.declared, inputs.run, inputs.load or {}
    if workload is None:
        return 0
    given_up = run.host if run.ended_at and run.problem and run.generation == workload.generation else ""

    def order(host: str) -> tuple[bool, bool, int, int, int]:
        last = 0 if host != run.host else -1 if run.ended_at else 1
        return (
            host == given_up,
            host != workload.host,
            last,
            load.get(host, 0),
            crc32(f"{workload.name} {host}".encode()),
        )

    return sorted(eligible_hosts(inputs), key=order).index(inputs.host)
