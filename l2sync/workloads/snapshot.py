"""Snapshots of the cluster state that workloads depend on, polled from the agent."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace

import msgspec

from l2sync.client.trio_client import TrioClient
from l2sync.process.boot_clock import boot_time
from l2sync.schema.positions import LagInfo
from l2sync.schema.quorum import LeaseInfo, LocksInfo, LocksQuery, SettingInfo, SettingsInfo, SettingsQuery
from l2sync.schema.requests import StatusQuery
from l2sync.schema.status import Status, TreeInfo
from l2sync.schema.workloads import DECLARED, DRAINED, LAST_RUN, LOCK, OFFER, Engine, Offer, Run, Workload, decode_offer

from .placement import IN_SYNC, PlacementInput, move_target
from .positions import query_positions
from .store import declared, last_run

_SETTINGS_PREFIX = "l2sync/"
"""The common prefix of declarations and run records."""
_LOCK_PREFIX = f"name {LOCK}"


@dataclass(frozen=True, slots=True)
class ClusterSnapshot:
    """Declarations, run records, lock holders and node status at one time.

    Settings were read before locks, and locks before trees, unless other hosts run everything.
    """

    taken_at: int = 0
    """A time before locks and trees were asked for (`boot_time`)."""
    revision: int | None = None
    """Of the settings; None: they were never read."""
    declared: dict[str, Workload] = field(default_factory=dict)
    runs: dict[str, tuple[Run, int]] = field(default_factory=dict)
    """The last run of each workload, and the version of its setting."""
    holders: dict[str, str] = field(default_factory=dict)
    """Who has the lock of each workload."""
    status: Status = field(default_factory=Status)
    drained: frozenset[str] = frozenset()
    lag: LagInfo = field(default_factory=LagInfo)
    """Lags of the trees that this host writes to, and positions of all runs' trees. Measured after ``taken_at``."""
    offers: dict[str, Offer] = field(default_factory=dict)

    def placement_input(self, name: str, engines: frozenset[Engine]) -> PlacementInput:
        """The part that concerns one workload."""
        workload, host = self.declared.get(name), self.status.node.name
        run, version = self.runs.get(name, (Run(), 0))
        online = [peer for peer in self.status.peers if peer.state == "online"]
        tree = self.tree(workload.tree) if workload else None
        partial = frozenset(tree.partial_hosts if tree else ())
        return PlacementInput(
            host=host,
            declared=workload,
            run=run,
            version=version,
            holder=self.holders.get(name, ""),
            engines=engines,
            online=frozenset({host, *(peer.name for peer in online)}),
            tree_state=self.tree_state(workload.tree) if workload else None,
            equal=frozenset(peer.name for peer in online if workload and workload.tree in peer.trees_in_sync) - partial,
            lag=self.lag.lag_ns.get(run.tree, {}),
            load=Counter(run.host for run, _ in self.runs.values() if not run.ended_at),
            taken_at=self.taken_at,
            drained=self.drained,
            offers=self.offers,
            positions=self.lag.positions,
            agent_since=self.status.node.since,
            partial=partial,
        )

    def tree(self, name: str) -> TreeInfo | None:
        """A tree of this host."""
        return next((tree for tree in self.status.trees if tree.name == name), None)

    def tree_state(self, name: str) -> str | None:
        """The state of a tree; None: this host has no such tree."""
        tree = self.tree(name)
        if tree is not None and self.status.node.id is None:
            return "this host has not joined the others yet"
        if tree is not None and tree.state == "partial":
            return IN_SYNC  # a host that is excluded from the tree counts as one that is offline
        return None if tree is None else tree.state


async def poll_snapshot(agent: TrioClient, previous: ClusterSnapshot, wait_s: float) -> ClusterSnapshot:
    """Take a snapshot once a setting has changed, or after ``wait_s``. Raises RequestFailed, NoAgent."""
    settings = await agent.ask(SettingsQuery(_SETTINGS_PREFIX, previous.revision, wait_s), SettingsInfo)
    workloads = {one.name: one for one in filter(None, map(declared, _with_prefix(settings, DECLARED)))}
    runs = {
        (name := one.name.removeprefix(LAST_RUN)): (last_run(one, workloads.get(name)), one.version)
        for one in _with_prefix(settings, LAST_RUN)
    }
    drained = frozenset(one.name.removeprefix(DRAINED) for one in _with_prefix(settings, DRAINED))
    offers = _offers(settings)
    taken_at = boot_time()
    if not workloads:
        return ClusterSnapshot(taken_at, settings.revision, workloads, runs, drained=drained, offers=offers)
    locks = (await agent.ask(LocksQuery(LOCK), LocksInfo)).locks
    holders, host = _holders(locks), previous.status.node.name
    is_target = any(move_target(one, runs.get(name, (Run(), 0))[0]) == host for name, one in workloads.items())
    is_target |= not drained.isdisjoint(holders.values())
    if host and not is_target and host not in holders.values() and workloads.keys() <= holders.keys():
        # Other hosts run everything, so this one only has to notice when they no longer do.
        return replace(
            previous,
            revision=settings.revision,
            declared=workloads,
            runs=runs,
            holders=holders,
            drained=drained,
            offers=offers,
        )
    status = await agent.ask(StatusQuery(), Status)
    last_runs = {name: run for name, (run, _) in runs.items()}
    measured = _measured_trees(host, workloads, last_runs, holders) if host else set()
    lag = await query_positions(agent, last_runs.values(), measured)
    return ClusterSnapshot(taken_at, settings.revision, workloads, runs, holders, status, drained, lag, offers)


def _measured_trees(
    host: str, workloads: Mapping[str, Workload], runs: Mapping[str, Run], holders: Mapping[str, str]
) -> set[str]:
    """The trees in which this host issues positions: for its own runs, and for idle ones that have none yet."""
    trees = {one.tree for name, one in workloads.items() if holders.get(name) == host}
    for name, run in runs.items():
        if holders.get(name) == host or (name not in holders and run.position is None and host in run.replicas):
            trees.add(run.tree)
    return trees - {""}


def _with_prefix(settings: SettingsInfo, prefix: str) -> list[SettingInfo]:
    return [one for one in settings.settings if one.name.startswith(prefix)]


def _offers(settings: SettingsInfo) -> dict[str, Offer]:
    offers = {}
    for one in _with_prefix(settings, OFFER):
        with suppress(msgspec.DecodeError):
            offers[one.name.removeprefix(OFFER)] = decode_offer(one.value)
    return offers


def _holders(locks: Iterable[LeaseInfo]) -> dict[str, str]:
    return {
        resource.removeprefix(_LOCK_PREFIX): lock.holder.partition(" (")[0]
        for lock in locks
        for resource in lock.resources
        if lock.held and resource.startswith(_LOCK_PREFIX)
    }
