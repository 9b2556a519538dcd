"""Hosts in simulated time that run one workload: they fail, stand still, and are cut off from each other."""

from __future__ import annotations

from dataclasses import dataclass, field
from random import Random

from msgspec.structs import replace

from l2sync.base.time_units import SECOND
from l2sync.schema.positions import IssuedPosition, TreePositions
from l2sync.schema.workloads import Position, Run, Workload
from l2sync.workloads.instance import Phase, Step, WorkloadInstance
from l2sync.workloads.placement import IN_SYNC, PlacementInput

TTL = 8 * SECOND
TICK = SECOND // 10
LOSSY = 16 * SECOND
"""What a host wrote within this time before it failed may be lost: the lock's time, and what a replica may lag."""


@dataclass
class Host:
    """A host with its copy of the tree: when the last write was made that it has of each run, by token."""

    name: str
    instance: WorkloadInstance = field(default_factory=WorkloadInstance)
    tree: dict[int, int] = field(default_factory=dict)
    inputs: PlacementInput | None = None
    up: bool = True
    """Its agent and its runners work."""
    stopped: bool = False
    """Its gate stands still."""
    token: int = 0
    renewed_at: int = 0
    running: bool = False
    ending: bool = False
    broken: bool = False
    """Its command ends as soon as it is started, for instance because a program is missing."""
    late: bool = False
    """It gets no changes of the tree for now."""
    history: str = ""
    """That of its agent's session; empty before it has issued a position."""
    held: dict[str, int] = field(default_factory=dict)
    """The positions in its index."""
    old: bool = False
    """Its agent knows no positions."""
    full: bool = False
    """It can't store positions."""


class World:
    """A quorum's lock and record, hosts, and what they can reach."""

    def __init__(self, seed: int, hosts: int = 3, witness: bool = False) -> None:
        """``witness``: the last host only votes."""
        self.rng = Random(seed)
        self.now = 100 * SECOND
        self.hosts = [Host(f"web{n}") for n in range(hosts)]
        self.able = self.hosts[:-1] if witness else self.hosts
        """The hosts that have the tree."""
        self.declared = Workload(name="shop", command=("serve",), tree="www")
        self.run, self.version = Run(), 0
        self.lock: tuple[int, Host] | None = None
        self.lock_ends_at = 0
        self.tokens = 0
        self.alone: Host | None = None
        """The host that is cut off."""
        self.ends: dict[int, tuple[int, bool]] = {}
        """When each run has ended, and whether its lock was released."""
        self.starts: list[str] = []
        self.began: dict[int, int] = {}
        """When each run has begun, by its token."""
        self.issued: dict[Position, dict[int, int]] = {}
        """The tree for which each position stands."""
        self.destroyed: dict[int, int] = {}
        """By token: the last write that a host had before it was reset."""

    def sees(self, one: Host, other: Host) -> bool:
        return one.up and other.up and self.alone not in (one, other)

    def has_majority(self, host: Host) -> bool:
        return 2 * sum(self.sees(host, other) for other in self.hosts) > len(self.hosts)

    def tick(self) -> None:
        """Let a tenth of a second pass."""
        self.now += TICK
        if self.lock is not None and self.now >= self.lock_ends_at:
            self.lock = None
        self._sync()
        for host in self.hosts:
            self._guard(host)
            if host in self.able and host.up and not host.stopped and self.rng.random() < 0.7:
                self._turn(host)
            if host.running and host.broken:
                self._end(host)
                host.instance.ended(self.now, "it has ended with status 127")
            if host.running:
                host.tree[host.token] = self.now
        assert sum(host.running for host in self.hosts) <= 1, "it runs twice"

    def _sync(self) -> None:
        for host in self.able:
            for other in self.able:
                if self.sees(host, other) and not other.late and self.rng.random() < 0.5:
                    _copy(host, other)

    def _guard(self, host: Host) -> None:
        """The runner: it ends the command before the lock's time is over, whatever the gate does."""
        if host.running and self.now >= host.renewed_at + TTL - TICK:
            self._end(host)
        if host.ending and not host.stopped and self.rng.random() < 0.1:
            self._end(host)
            host.instance.ended(self.now, "")

    def _end(self, host: Host) -> None:
        host.running = host.ending = False
        if host.token:
            self.ends[host.token] = self.now, False

    def fail(self, host: Host) -> None:
        """Cut its power."""
        if host.running:
            self._end(host)
        host.up, host.stopped, host.token = False, False, 0
        host.instance, host.inputs = WorkloadInstance(), None
        host.history = ""

    def reset(self, host: Host, snapshot: Host | None = None) -> None:
        """Reinstall a host, or roll it back, and boot it."""
        self.fail(host)
        for token, at in host.tree.items():
            self.destroyed[token] = max(at, self.destroyed.get(token, 0))
        host.tree, host.held = (dict(snapshot.tree), dict(snapshot.held)) if snapshot else ({}, {})
        host.up = True

    def crash(self) -> None:
        """The command ends by itself."""
        for host in self.hosts:
            if host.running and host.instance.phase is Phase.RUNNING:
                self._end(host)
                host.instance.ended(self.now, "it has ended with status 1")

    def _take_snapshot(self, host: Host) -> None:
        equal = {other.name for other in self.able if other is not host and other.tree == host.tree}
        online = {other.name for other in self.able if self.sees(host, other)} | {host.name}
        host.inputs = PlacementInput(
            host=host.name,
            declared=self.declared,
            run=self.run,
            version=self.version,
            holder=self.lock[1].name if self.lock else "",
            engines=frozenset({"process"}),
            online=frozenset(online),
            tree_state=IN_SYNC if online - {host.name} <= equal else "syncing",
            equal=frozenset(equal & online),
            lag={other.name: self._lag(host, other) for other in self.able if other.name in online - {host.name}},
            taken_at=self.now,
            positions={} if host.old else {"www": self._positions(host, online)},
        )

    def _positions(self, host: Host, online: set[str]) -> TreePositions:
        measures = self.lock[1] is host if self.lock else self.run.position is None
        capable = [other for other in self.able if other.name in online and not other.old]
        issued = {other.name: self._issued(host, other) for other in capable} if measures else {}
        info = TreePositions({other.name: dict(other.held) for other in capable}, issued)
        if measures and not host.full and ((own := issued[host.name]) is None or own.age_ns):
            host.history = host.history or f"{host.name} {self.now}"
            host.held[host.history] = self.now
            self.issued[Position(host.history, self.now)] = dict(host.tree)
        return info

    def _issued(self, host: Host, other: Host) -> IssuedPosition | None:
        if host.history not in other.held:
            return None
        position = Position(host.history, other.held[host.history])
        return IssuedPosition(position, 0 if self.issued[position] == host.tree else self.now - position.sequence)

    def _lag(self, host: Host, other: Host) -> int:
        """For how long the other host has lacked something that this one has."""
        lacking = [token for token, at in host.tree.items() if other.tree.get(token, 0) < at]
        return self.now - min((other.tree.get(token, self.began[token] - TICK) for token in lacking), default=self.now)

    def _turn(self, host: Host) -> None:
        reaches = self.has_majority(host)
        if reaches and self.rng.random() < 0.6:
            self._take_snapshot(host)
        holds = self.lock is not None and self.lock[0] == host.token
        if reaches and holds:
            host.renewed_at, self.lock_ends_at = self.now, self.now + TTL + TICK
        if host.token and (self.now >= host.renewed_at + TTL - TICK or (reaches and not holds)):
            if host.running:
                self._end(host)
            host.token = 0
            host.instance.released(self.now)
        if host.inputs is not None:
            self._do(host, host.instance.next_step(host.inputs, self.now, self.now / 1e9), reaches)

    def _do(self, host: Host, step: Step, reaches: bool) -> None:
        instance, assumed = host.instance, host.inputs
        assert assumed is not None
        if step is Step.REQUEST:
            if reaches and self.lock is None:
                self.tokens += 1
                host.token, host.renewed_at = self.tokens, self.now
                self.lock, self.lock_ends_at = (host.token, host), self.now + TTL + TICK
            instance.requested(host.token, self.now)
        elif step is Step.RECORD:
            if reaches and assumed.version == self.version:
                self.run, self.version = instance.record, self.version + 1
        elif step is Step.START:
            self._start(host)
        elif step is Step.END:
            host.ending = True
        elif step is Step.SETTLE:
            others = [other for other in self.able if other is not host and self.sees(host, other)]
            for other in others:
                if not other.late:
                    _copy(host, other)
            instance.settled(bool(others) and not any(other.late for other in others), self.now)
        elif step is Step.RELEASE:
            if reaches:
                self.lock = None
            if host.token in self.ends:
                self.ends[host.token] = self.ends[host.token][0], True
            host.token = 0
            instance.released(self.now)

    def _start(self, host: Host) -> None:
        for token, (ended_at, released) in self.ends.items():
            there, here = (max(one.tree.get(token, 0) for one in them) for them in (self.hosts, [host]))
            there = max(there, self.destroyed.get(token, 0))
            assert here == there or not released, f"{host.name} lacks something, though its writer ended in order"
            lost_since = max(here, self.began[token])
            assert here == there or lost_since > ended_at - LOSSY, f"{host.name} starts it from a stale tree"
        self.starts.append(host.name)
        self.began.setdefault(host.token, self.now)
        host.running = True
        host.instance.started(self.now)

    def runs_on(self) -> str:
        return "".join(host.name for host in self.hosts if host.running and host.instance.phase is Phase.RUNNING)

    def order(self, **changes: object) -> None:
        """Change the declaration as an administrator does, and start anew."""
        self.declared = replace(self.declared, generation=self.declared.generation + 1, **changes)


def _copy(host: Host, other: Host) -> None:
    """Bring everything that a host has to another one."""
    for token, at in host.tree.items():
        other.tree[token] = max(at, other.tree.get(token, 0))
    for history, sequence in () if other.old or other.full or host.old else host.held.items():
        other.held[history] = max(sequence, other.held.get(history, 0))
