"""A quorum whose members are real agents behind real gates, and programs that know the written protocol only."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from l2sync.cli.demo.lab import Host
from tests.rig.agents import Agent, Cluster, wait
from tests.rig.quorum.faults import add_at_url, found_quorum, quorum_info, run

from . import written_protocol
from .in_process import poll

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow]
PORT = 10000


class Site:
    """Agents with gates on the first hosts, and foreign members on the others."""

    def __init__(self, cluster: Cluster, agents: int) -> None:
        self.cluster = cluster
        self.agents, others = cluster.agents[:agents], cluster.agents[agents:]
        self.foreign = {url(agent.host): agent.host for agent in others}
        self.gates: dict[int, subprocess.Popen[Any]] = {}

    def start_gate(self, agent: Agent) -> None:
        """Start the gate of an agent."""
        members = ", ".join(f'web{one.number} = "{url(one.host)}"' for one in self.agents)
        config = agent.place / "gate.toml"
        config.write_text(
            f'[gate]\nlisten = ["0.0.0.0:{PORT}"]\n'
            f"foreign = {json.dumps(list(self.foreign))}\nmembers = {{ {members} }}\n"
        )
        words = ("-m", "l2sync.cli", "gate", "--config", config, "--socket", agent.socket)
        log = agent.place / "gate.log"
        log.unlink(missing_ok=True)
        self.gates[agent.number] = self._run(agent.host, log, *words)
        assert wait(lambda: "gate_started" in log.read_text()), log.read_text()

    def start_foreign(self, address: str, *options: str) -> subprocess.Popen[Any]:
        """Start a foreign member."""
        host = self.foreign[address]
        log = self.cluster.place / f"foreign{host.number}.log"
        process = self._run(host, log, written_protocol.__file__, address, "test", *options)
        assert wait(lambda: self.state(address) != {})
        return process

    def _run(self, host: Host, log: Path, *words: object) -> subprocess.Popen[Any]:
        with open(log, "ab") as file:
            return host.popen([sys.executable, *map(str, words)], stdout=file, stderr=subprocess.STDOUT)

    def state(self, address: str) -> dict[str, Any]:
        """What a foreign member has; empty if it does not answer."""
        with self.foreign[address].entered():
            try:
                with urllib.request.urlopen(f"{address}/state", timeout=5) as answer:
                    told: dict[str, Any] = json.load(answer)
                    return told
            except OSError:
                return {}


def url(host: Host) -> str:
    return f"http://{host.address}:{PORT}"


@contextmanager
def quorum_of(agents: int, foreign: int, place: Path, *options: str) -> Iterator[Site]:
    """Given so many agents with gates, and so many foreign members, all members of one quorum."""
    cluster = Cluster(agents + foreign, place)
    cluster.lab.addresses = True
    with cluster:
        site = Site(cluster, agents)
        found_quorum(cluster, agents)
        for agent in site.agents:
            site.start_gate(agent)
        for address in site.foreign:
            site.start_foreign(address, *options)
            add_at_url(site.agents[0], address)
        # A new member gets the state after it was added
        members = agents + foreign
        assert wait(lambda: all(len(site.state(one).get("members", ())) == members for one in site.foreign))
        assert wait(lambda: all(len(quorum_info(agent).members) == members for agent in site.agents))
        yield site


def test_a_foreign_member_votes_when_the_master_fails(place: Path) -> None:
    with quorum_of(2, 1, place) as site:
        first, second = site.agents
        assert run(first, "setting", "set", "a", "1").returncode == 0
        decided = quorum_info(first).decided
        assert wait(lambda: quorum_info(second).decided >= decided)
        first.end(signal.SIGKILL)
        assert wait(lambda: poll(second, "setting", "get", "a").stdout == "1\n")
        assert run(second, "setting", "set", "a", "2").returncode == 0
        (address,) = site.foreign
        assert f"{address}: a program that is not l2sync" in run(second, "quorum", "status").stdout


def test_a_program_that_cannot_decode_changes_is_not_added_and_does_not_count(place: Path) -> None:
    cluster = Cluster(2, place)
    cluster.lab.addresses = True
    with cluster:
        site = Site(cluster, 1)
        (agent,), (address,) = site.agents, site.foreign
        found_quorum(cluster, 1)
        site.start_gate(agent)
        program = site.start_foreign(address, "--strict")
        assert wait(lambda: "was not added: it answers heartbeats" in poll(agent, "quorum", "add", address).stderr)
        assert len(quorum_info(agent).members) == 1
        program.kill()
        program.wait()
        program = site.start_foreign(address)
        add_at_url(agent, address)
        assert wait(lambda: "2 of 2 members are here" in poll(agent, "quorum", "status").stdout)
        program.kill()
        program.wait()
        site.start_foreign(address, "--strict")
        assert wait(lambda: f"{address} does not count" in poll(agent, "quorum", "status").stdout)


def test_programs_behind_foreign_members_do_not_disturb_the_quorum(place: Path) -> None:
    """Given a majority of foreign members whose programs submit changes each second, then these are refused, and ours
    stays master although they stand for election."""
    with quorum_of(1, 2, place, "--submit") as site:
        (agent,) = site.agents
        before = instance(agent)
        for number in range(10):
            assert poll(agent, "setting", "set", f"n{number}", "x").returncode == 0
            time.sleep(0.5)
        assert instance(agent) == before


def test_our_state_outlives_a_foreign_master(place: Path) -> None:
    """Given foreign members that elect one of them while ours is away, when ours is back, then it becomes master again,
    and has every setting that it had."""
    with quorum_of(1, 2, place, "--submit") as site:
        (agent,) = site.agents
        assert run(agent, "setting", "set", "a", "1").returncode == 0
        agent.end(signal.SIGKILL)
        site.gates[0].kill()
        assert wait(lambda: "master" in {site.state(one).get("state") for one in site.foreign})
        agent.start()
        assert wait(agent.answers)
        site.start_gate(agent)
        assert wait(lambda: poll(agent, "setting", "get", "a").stdout == "1\n")
        assert run(agent, "setting", "set", "a", "2").returncode == 0
        # One of them is enough for a majority, so the other one may hear of it later
        assert wait(lambda: not {"master", None} & {site.state(one).get("state") for one in site.foreign})


def instance(agent: Agent) -> int:
    """The number of the last election."""
    told: dict[str, int] = json.loads(run(agent, "quorum", "status", "--json").stdout)
    return told["instance"]
