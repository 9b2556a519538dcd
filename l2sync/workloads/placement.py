"""Which host may run a workload, and which one should. Pure: every host decides for itself, from what it knows."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from zlib import crc32

from l2sync.schema.workloads import Engine, Run, Workload

IN_SYNC = "in sync"
"""The state of a tree that is equal on all online nodes."""
_MOST_NAMED = 3
_NEVER = Run()


@dataclass(frozen=True, slots=True)
class Situation:
    """What a host knows of a workload, and of itself. Settings were read before locks, and locks before trees."""

    host: str
    """This host's name."""
    declared: Workload | None = None
    """None: there is no such workload any more."""
    run: Run = _NEVER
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
    load: Mapping[str, int] | None = None
    """How many workloads each host runs."""
    seen_at: int = 0
    """When this look began (ns)."""


def obstacle(situation: Situation) -> str:
    """Why this host must not start the workload now; empty: it may."""
    told, here = situation.declared, situation.host
    if told is None:
        return "it is not declared"
    if told.engine not in situation.engines:
        return f'{here} does not run workloads of the engine {told.engine}: see "workloads" in its configuration'
    if not told.tree:
        return ""
    if situation.tree_state is None:
        return f"{here} has no tree {told.tree}"
    if told.forced and told.host == here and told.generation != situation.run.generation:
        return ""
    if stale := outdated(situation.run, told, here):
        return stale
    if situation.tree_state != IN_SYNC:
        return f"the tree {told.tree} of {here} is not in sync: {situation.tree_state}"
    return ""


def heir(told: Workload | None, run: Run) -> str:
    """The host that an order has named, and that has not started the workload since; empty: there is none."""
    fresh = told is not None and told.wanted == "running" and (not run.host or told.generation != run.generation)
    return told.host if told is not None and fresh else ""


def outdated(run: Run, told: Workload, host: str) -> str:
    """Why a host's tree may lack what the workload wrote last; empty: it has all of it."""
    if not told.tree or not run.host or run.tree != told.tree or host in run.replicas:
        return ""
    named = ", ".join(run.replicas[:_MOST_NAMED]) + (" and others" if len(run.replicas) > _MOST_NAMED else "")
    return f"the tree {told.tree} of {host} may lack what it wrote last, which is on {named}"


def able_hosts(situation: Situation) -> set[str]:
    """The online hosts whose trees have what the workload wrote last, with this one."""
    told, run = situation.declared, situation.run
    return {host for host in situation.online if told is None or not outdated(run, told, host)} | {situation.host}


def rank(situation: Situation) -> int:
    """This host's place among those that could start the workload. 0: at once; the others only if those before don't.

    First comes the host that the declaration names, then the last one if it has not failed, then who runs the least.
    The host on which the command has failed again and again comes last of all.
    """
    told, run, load = situation.declared, situation.run, situation.load or {}
    if told is None:
        return 0
    given_up = run.host if run.ended_at and run.problem and run.generation == told.generation else ""

    def order(host: str) -> tuple[bool, bool, int, int, int]:
        last = 0 if host != run.host else -1 if run.ended_at else 1
        return host == given_up, host != told.host, last, load.get(host, 0), crc32(f"{told.name} {host}".encode())

    return sorted(able_hosts(situation), key=order).index(situation.host)
