"""A flood of junk on the segment: work goes on, nobody is lost, and memory stays bounded. See tools/flood for rates."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait
from tests.rig.flooded_cluster import FloodedCluster

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]
MOST_MIB = 64
"""More memory than this beyond what an agent held before is a leak: its reading socket's buffer is the kernel's."""


def memory(agent: Agent) -> float:
    """MiB that an agent holds."""
    assert agent.process is not None
    return int(Path(f"/proc/{agent.process.pid}/status").read_text().split("VmRSS:")[1].split()[0]) / 1024


def test_work_goes_on_under_a_flood_of_junk_from_spoofed_addresses(cluster: Make) -> None:
    made = cluster(4)
    made.lab.shape(20)
    stranger = made.agents.pop()
    made.start()
    made.settle()
    command = [sys.executable, "-m", "tests.rig.flood", "eth0", "mixed", "10", "1400"]
    flood = stranger.host.popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    first = made.agents[0]
    aside = first.place / "aside"
    aside.write_bytes(os.urandom(1 << 20))
    aside.rename(first.tree / "before")
    made.settle()
    before = [memory(agent) for agent in made.agents]
    assert flood.stdin is not None and flood.stdout is not None and flood.stdout.readline().startswith("heard")
    flood.stdin.write("\n")
    flood.stdin.flush()
    aside.write_bytes(os.urandom(3 << 20))
    aside.rename(first.tree / "under")
    for number, agent in enumerate(made.agents):
        (agent.tree / f"small{number}").write_text("written under the flood")
    assert wait(lambda: all(arrived(agent, len(made.agents)) for agent in made.agents))
    assert flood.poll() is None
    # What bears the first's session its own filter drops.
    assert wait(lambda: all(counted(agent, "bad_forged") > 100 for agent in made.agents[1:]))
    assert wait(lambda: all(counted(agent, "replayed") > 100 for agent in made.agents[1:]))
    for agent, held in zip(made.agents, before, strict=True):
        assert memory(agent) < held + MOST_MIB
        told = agent.status()
        assert told is not None and not any(peer["misbehaving"] for peer in told["peers"])
        assert {peer["name"] for peer in told["peers"]} == {f"web{a.number}" for a in made.agents if a is not agent}
    flood.kill()
    flood.wait(60)
    made.flush()
    made.judge()


def test_over_udp_forgeries_get_no_reply_and_a_flood_stops_neither_work_nor_a_restart(place: Path) -> None:
    with FloodedCluster(3, place, udp=True) as made:
        made.prepare_flood("beacons", 6, 0)
        made.start()
        made.settle()
        made.start_flood()
        made.agents[2].end()
        made.start()
        made.settle()
        made.end_flood()
        assert made.replies() == 0
        made.prepare_flood("mixed", 10, 1400)
        before = [memory(agent) for agent in made.agents]
        made.start_flood()
        (made.agents[0].tree / "under").write_bytes(os.urandom(3 << 20))
        assert wait(lambda: sum(counted(agent, "bad_forged") for agent in made.agents) > 100)
        made.flush()
        made.end_flood()
        made.judge()
        assert all(memory(agent) < held + MOST_MIB for agent, held in zip(made.agents, before, strict=True))


def counted(agent: Agent, counter: str) -> int:
    told = agent.status()
    assert told is not None
    return int(told["counters"].get(counter, 0))


def arrived(agent: Agent, hosts: int) -> bool:
    """Whether all that was written under the flood is here."""
    return all((agent.tree / name).exists() for name in ["under", *(f"small{n}" for n in range(hosts))])
