"""Kills the host of workloads that keep writing, again and again, and measures each fail-over."""

from __future__ import annotations

import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random
from typing import NamedTuple

import trio

from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.schema.workloads import WorkloadInfo
from l2sync.workloads.view import list_workloads
from tests.rig.agents import Agent, Cluster, wait
from tests.rig.quorum.faults import found_quorum, quorum_info, run

from . import writers

MAX_DOWNTIME_S = 15
_HOSTS = 3
_POLL_S = 0.5


class Record(NamedTuple):
    """A line of a writer's journal."""

    token: int
    at: float
    number: int


class Takeover(NamedTuple):
    """One fail-over of one workload."""

    downtime_s: float
    """From the fault to the successor's first write."""
    lost_s: float
    """From the first write that the successor lacks to the last one of the failed host."""
    listed_lag_s: int
    """The lag that was listed before the fault."""


class Site:
    """Three hosts, and a workload of each of these kinds on a tree of its own.

    Only two hosts have a gate, so that the workloads stay together and share each fault.
    """

    def __init__(self, cluster: Cluster, kinds: Sequence[str]) -> None:
        self.cluster, self.kinds = cluster, kinds
        self.hosts = {f"web{agent.number}": agent for agent in cluster.agents}
        self._gates: dict[Agent, subprocess.Popen[bytes]] = {}

    def start(self) -> None:
        """Start everything."""
        for agent in self.cluster.agents:
            with open(agent.config, "a") as config:
                for kind in self.kinds:
                    tree = agent.place / "trees" / kind
                    tree.mkdir(parents=True)
                    config.write(f'[[tree]]\nname = "{kind}"\npath = "{tree}"\nignore = ["*-shm"]\n')
                config.write('[gate]\nworkloads = ["process"]\n')
        for kind in self.kinds:
            writers.prepare(kind, self.cluster.agents[0].place / "trees" / kind)
        found_quorum(self.cluster, _HOSTS)
        first, second, _ = self.cluster.agents
        self._start_gate(first)
        for kind in self.kinds:
            self._journal(kind).touch()
            command = sys.executable, writers.__file__, kind, str(self._journal(kind))
            added = run(first, "workload", "add", kind, "--tree", kind, "--", *command)
            assert added.returncode == 0, added.stderr
        self.await_replicas()
        self._start_gate(second)

    def await_replicas(self) -> Agent:
        """Wait until all workloads write on one host, and both others are their replicas. Returns that host."""
        listed: list[WorkloadInfo] = []

        def ready() -> bool:
            time.sleep(_POLL_S)
            listed[:] = self._listed()
            if len({one.host for one in listed}) != 1 or not all(map(self._records, self.kinds)):
                return False
            return all(one.state == "running" and len(one.replicas) == _HOSTS for one in listed)

        assert wait(ready), f"not ready: {listed}"
        return self.hosts[listed[0].host]

    def fail(self, victim: Agent, cable: bool = False) -> dict[str, Takeover]:
        """Kill all processes of a host, or pull its cable; wait until its workloads write elsewhere."""
        logs = [agent.place / "gate.log" for agent in self._gates]
        assert wait(lambda: all("gate_started" in log.read_text() for log in logs)), [log.read_text() for log in logs]
        lags = {one.workload.name: max(one.lag_s.values(), default=0) for one in self._listed()}
        tokens = {kind: self._records(kind)[-1].token for kind in self.kinds}
        began = time.monotonic()
        if cable:
            victim.host.pull_cable()
        else:
            self._cut_power(victim)

        def later(kind: str) -> list[Record]:
            return [one for one in self._records(kind) if one.token > tokens[kind]]

        def all_write() -> bool:
            time.sleep(_POLL_S)
            return all(len(later(kind)) > 1 for kind in self.kinds)

        assert wait(all_write), f"no fail-over: {self._listed()}"
        takeovers = {}
        for kind in self.kinds:
            found, first, *_ = later(kind)
            before = [one for one in self._records(kind) if one.token == tokens[kind]]
            assert found.number >= before[0].number, f"{kind} has lost writes of an earlier run"
            lost = [one.at for one in before if one.number > found.number]
            takeovers[kind] = Takeover(first.at - began, lost[-1] - lost[0] if lost else 0, lags.get(kind, 0))
        return takeovers

    def mend(self, victim: Agent) -> None:
        """Bring a failed host back."""
        victim.host.plug_cable()
        if victim.process is None:
            victim.start()
            assert wait(victim.answers), "the agent does not start"  # a gate without an agent ends at once
            self._start_gate(victim)

    def _start_gate(self, agent: Agent) -> None:
        command = [sys.executable, "-m", "l2sync.cli", "gate", "--config", str(agent.config)]
        with open(agent.place / "gate.log", "wb") as log:
            self._gates[agent] = agent.host.popen(command, stdout=log, stderr=subprocess.STDOUT)

    def _cut_power(self, agent: Agent) -> None:
        listed = subprocess.check_output(["ip", "netns", "pids", agent.host.namespace], text=True)
        # All are stopped first, so that none reacts to the end of another.
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for pid in map(int, listed.split()):
                with suppress(ProcessLookupError):
                    os.kill(pid, number)
        agent.end(signal.SIGKILL)
        self._gates.pop(agent).wait()

    def _listed(self) -> list[WorkloadInfo]:
        with suppress(AgentError):
            return trio.run(list_workloads, TrioClient(self.cluster.agents[-1].socket), time.time())
        return []

    def _journal(self, kind: str) -> Path:
        return self.cluster.place / f"{kind}.journal"

    def _records(self, kind: str) -> list[Record]:
        """The journal of a workload. Raises AssertionError if it found bad data, or ran twice."""
        records: list[Record] = []
        for line in self._journal(kind).read_text().split("\n")[:-1]:
            token, at, number = line.split(maxsplit=2)
            assert number.isdigit(), f"{kind} {number}"
            assert not records or int(token) >= records[-1].token, f"{kind} ran twice"
            records.append(Record(int(token), float(at), int(number)))
        return records


@contextmanager
def site(place: Path, kinds: Sequence[str]) -> Iterator[Site]:
    """A running `Site`. Everything is removed at the end."""
    with Cluster(_HOSTS, place) as cluster:
        made = Site(cluster, kinds)
        made.start()
        yield made


def soak_failover(seed: int, faults: int, cable: bool) -> int:
    """Measure so many fail-overs. Returns 0 if all were correct and in time, else 1."""
    rng, rounds = Random(seed), list[dict[str, Takeover]]()
    with (
        tempfile.TemporaryDirectory(prefix="l2s-failover-", dir="/dev/shm") as place,
        site(Path(place), list(writers.WRITERS)) as here,
    ):
        try:
            for number in range(1, faults + 1):
                victim = here.await_replicas()
                time.sleep(rng.uniform(1, 3))
                role = " (master)" if here.hosts.get(quorum_info(victim).master or "") is victim else ""
                rounds.append(here.fail(victim, cable))
                told = "; ".join(
                    f"{kind} {one.downtime_s:.1f} s, lost {one.lost_s:.1f} s (listed <{one.listed_lag_s})"
                    for kind, one in rounds[-1].items()
                )
                print(f"{time.strftime('%H:%M:%S')} fault {number}, web{victim.number}{role}: {told}", flush=True)
                here.mend(victim)
        except AssertionError as broken:
            print(f"FAILED: {broken}")
            return 1
    for kind in writers.WRITERS:
        times, lost = [one[kind].downtime_s for one in rounds], [one[kind].lost_s for one in rounds]
        in_time = sum(one <= MAX_DOWNTIME_S for one in times)
        print(
            f"{kind}: {in_time} of {faults} within {MAX_DOWNTIME_S} s, never twice;",
            f"median {statistics.median(times):.1f} s, slowest {max(times):.1f} s;",
            f"writes lost: median {statistics.median(lost):.1f} s, most {max(lost):.1f} s",
        )
    return int(any(one.downtime_s > MAX_DOWNTIME_S for found in rounds for one in found.values()))
