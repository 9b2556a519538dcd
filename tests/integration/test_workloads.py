"""Workloads on real hosts: one at a time, never from a stale tree, whatever fails."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from tests.rig.agents import PATIENCE_S, Agent, Cluster, wait
from tests.rig.quorum.faults import found_quorum, run

from . import shop
from .in_process import poll

pytestmark = [pytest.mark.root, pytest.mark.slow]


class Site:
    """A cluster whose hosts all run workloads, and a shop that is one."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.gates: dict[str, subprocess.Popen[Any]] = {}
        self.numbers: list[int] = []
        """What all visitors were told."""
        self.register = shop.Register(cluster.place / "register")

    def start_gate(self, agent: Agent) -> None:
        command = [sys.executable, "-m", "l2sync.cli", "gate", "--config", str(agent.config)]
        with open(agent.place / "gate.log", "ab") as log:
            self.gates[_name(agent)] = agent.host.popen(command, stdout=log, stderr=subprocess.STDOUT)

    def command(self, *words: str) -> str:
        """Run `l2sync workload` on a host that is up; returns what it prints."""
        done = run(self.cluster.running()[-1], "workload", *words)
        assert done.returncode == 0, done.stderr + self.logs()
        return done.stdout

    def add(self, *options: str) -> Agent:
        """Declare the shop. Returns the host on which it is open."""
        command = (sys.executable, shop.__file__, str(self.cluster.place / "register"))
        self.command("add", "shop", "--tree", "www", *options, "--", *command)
        host = self.wait_until_open()
        self.await_replicas(*self.cluster.agents)
        return host

    def listed(self, *options: str) -> str:
        """What `l2sync workload list` prints; nothing without a majority."""
        return poll(self.cluster.running()[-1], "workload", "list", *options).stdout

    def await_replicas(self, *agents: Agent) -> None:
        """Wait until exactly these hosts may take over."""
        wanted = [list(map(_name, agents))]
        assert wait(lambda: [one["replicas"] for one in json.loads(self.listed("--json") or "[]")] == wanted)

    def visit(self, agent: Agent) -> tuple[int, int] | None:
        """Visit the shop on a host. Returns the visitor's number and the shop's token; None: it isn't there."""
        with agent.host.entered(), suppress(OSError):
            answer = urllib.request.urlopen(f"http://{agent.host.address}:{shop.PORT}", timeout=PATIENCE_S).read()
            number, token = map(int, answer.split())
            self.numbers.append(number)
            return number, token
        return None

    def open_at(self) -> Agent | None:
        """The host on which the shop is open."""
        return next((agent for agent in self.cluster.agents if self.visit(agent)), None)

    def wait_until_open(self, *but: Agent) -> Agent:
        """Wait until the shop is open on a host that is none of these."""
        found: list[Agent] = []

        def opened() -> bool:
            found[:] = [agent for agent in self.cluster.agents if agent not in but and self.visit(agent)]
            return bool(found)

        assert wait(opened), self.logs()
        return found[0]

    def cut_power(self, agent: Agent) -> None:
        """Kill all processes of a host at once."""
        listed = subprocess.run(
            ["ip", "netns", "pids", agent.host.namespace], capture_output=True, text=True, check=True
        )
        for pid in map(int, listed.stdout.split()):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        agent.end(signal.SIGKILL)

    def logs(self) -> str:
        return "\n".join((agent.place / "gate.log").read_text()[-3000:] for agent in self.cluster.agents)


@contextmanager
def site(place: Path, hosts: int = 3) -> Iterator[Site]:
    cluster = Cluster(hosts, place, more='[gate]\nworkloads = ["process"]\n')
    cluster.lab.addresses = True
    with cluster:
        found_quorum(cluster, hosts)
        made = Site(cluster)
        for agent in cluster.agents:
            made.start_gate(agent)
        # A host that is named for a workload is passed over if its gate is late
        logs = [agent.place / "gate.log" for agent in cluster.agents]
        assert wait(lambda: all("gate_started" in log.read_text() for log in logs)), made.logs()
        yield made


def _name(agent: Agent) -> str:
    return f"web{agent.number}"


def test_a_shop_opens_elsewhere_when_its_host_is_killed(place: Path) -> None:
    with site(place) as here:
        first = here.add()
        last = [here.visit(first) for _ in range(20)][-1]
        assert run(first, "flush").returncode == 0
        here.cut_power(first)
        began = time.monotonic()
        second = here.wait_until_open(first)
        print(f"open again after {time.monotonic() - began:.1f} s")
        # Then it has the tree as it was: no visitor gets a number twice
        new = here.visit(second)
        assert last and new and new > last
        # When the host is back, nothing moves
        first.start()
        here.cluster.settle()
        here.start_gate(first)
        time.sleep(5)
        assert here.open_at() is second
        assert len(here.register.judge()) == 2


@pytest.mark.deep
@pytest.mark.parametrize("fault", ["the gate is killed", "the gate stands still", "the cable is pulled"])
def test_a_shop_is_closed_before_another_host_opens_it(place: Path, fault: str) -> None:
    with site(place) as here:
        first = here.add()
        gate = here.gates[_name(first)]
        if fault == "the cable is pulled":
            first.host.pull_cable()
        else:
            gate.send_signal(signal.SIGKILL if fault == "the gate is killed" else signal.SIGSTOP)
        second = here.wait_until_open(first)
        assert here.visit(first) is None
        gate.send_signal(signal.SIGCONT)
        first.host.plug_cable()
        time.sleep(3)
        assert here.open_at() is second
        assert len(here.register.judge()) == 2


@pytest.mark.extended
def test_a_shop_loses_no_visitor_when_it_is_moved(place: Path) -> None:
    with site(place) as here:
        first = here.add("--host", "web0")
        assert first is here.cluster.agents[0]
        assert here.command("move", "shop", "web1") == "shop runs on web1\n"
        assert here.wait_until_open(first) is here.cluster.agents[1]
        # A gate that is shut down does the same by itself
        here.gates["web1"].terminate()
        assert here.gates["web1"].wait(PATIENCE_S) == 0
        here.wait_until_open()
        assert here.numbers == list(range(1, len(here.numbers) + 1))
        assert here.command("stop", "shop") == "shop is stopped\n"
        assert here.open_at() is None
        assert len(here.register.judge()) == 3


@pytest.mark.extended
def test_a_host_with_an_old_tree_does_not_open_the_shop(place: Path) -> None:
    with site(place) as here:
        first, second, third = here.cluster.agents
        assert here.add("--host", "web0") is first
        # Given a host that was away while visitors came
        here.cut_power(third)
        here.await_replicas(first, second)
        here.visit(first)
        time.sleep(8)  # the recorded position trails a write by up to about 4 s (decision 134)
        # When it is the only one with a tree
        here.cut_power(first)
        second.end()
        second.config.write_text(second.config.read_text().replace('"www"', '"other"'))
        second.start()
        third.start()
        assert wait(third.answers)
        here.start_gate(third)
        time.sleep(15)
        reason = "the tree www of web2 may lack the workload's latest data, which is on web0, web1"
        assert wait(lambda: reason in " ".join(here.listed().split())), here.listed()
        assert here.open_at() is None
        # Until an administrator says that this will do
        assert here.command("start", "shop", "--host", "web2", "--force") == "shop runs on web2\n"
