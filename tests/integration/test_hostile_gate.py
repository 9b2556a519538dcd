"""A gate that fails, or that somebody else has taken over, costs the trees nothing."""

from __future__ import annotations

import os
import resource
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
GROUP, USER = "daemon", 5
"""The control group, and a user that is in no other."""


@pytest.fixture
def pair(place: Path) -> Iterator[Cluster]:
    """Given two hosts in sync, whose control sockets are open to a group."""
    place.chmod(0o755)
    with Cluster(2, place) as cluster:
        for agent in cluster.agents:
            agent.place.chmod(0o755)
            agent.config.write_text(
                agent.config.read_text().replace("[node]\n", f'[node]\ncontrol_group = "{GROUP}"\n')
            )
        cluster.start()
        cluster.settle()
        yield cluster


def assert_in_step(cluster: Cluster, name: str) -> None:
    """When a file is written on each host, then the other one has it soon, and root's commands are answered."""
    for here, there in (cluster.agents, cluster.agents[::-1]):
        (here.tree / f"{name}{here.number}").write_text("x" * 100_000)
        assert wait(lambda there=there, here=here: (there.tree / f"{name}{here.number}").exists(), 30)
        assert here.answers()


@contextmanager
def gate(agent: Agent, *words: str) -> Iterator[subprocess.Popen[str]]:
    """A program with the rights of a gate: a user of its own, and the control group."""
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    with open(agent.place / "gate.log", "w") as log:
        process = subprocess.Popen(
            [*words],
            stdout=subprocess.PIPE,
            stderr=log,
            text=True,
            user=USER,
            group=GROUP,
            extra_groups=[],
            preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (min(4096, most), most)),
        )
    try:
        yield process
    finally:
        process.kill()
        process.communicate()


def test_a_hostile_gate_keeps_neither_files_nor_root_waiting(pair: Cluster) -> None:
    """Given a program that opens every connection it can get, and sends requests without taking an answer."""
    agent = pair.agents[0]
    source = Path(__file__).with_name("hostile_gate.py").read_text()
    with gate(agent, "/usr/bin/python3", "-c", source, str(agent.socket)) as hostile:
        assert hostile.stdout is not None and hostile.stdout.readline() == "attacking\n"
        for name in ("a", "b", "c"):
            assert_in_step(pair, name)
        assert hostile.poll() is None
        assert _memory(agent) < 500 << 20
    pair.settle()


def test_a_gate_that_stops_or_is_killed_costs_nothing(pair: Cluster) -> None:
    agent = pair.agents[0]
    agent.config.write_text(agent.config.read_text() + '[gate]\nlisten = ["127.0.0.1:0"]\n')
    command = (sys.executable, "-m", "l2sync.cli", "gate", "--config", str(agent.config))
    with gate(agent, *command) as running:
        assert wait(lambda: "gate_started" in (agent.place / "gate.log").read_text())
        running.send_signal(signal.SIGSTOP)
        assert_in_step(pair, "stopped")
        running.kill()
        assert_in_step(pair, "killed")


def _memory(agent: Agent) -> int:
    """What the agent holds in memory (bytes)."""
    assert agent.process is not None
    pages = Path(f"/proc/{agent.process.pid}/statm").read_text().split()[1]
    return int(pages) * os.sysconf("SC_PAGE_SIZE")
