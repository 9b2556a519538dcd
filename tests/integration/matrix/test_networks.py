"""Jobs on an uneven network: a host with a slow link, and a switch that limits multicast. No judge reads a clock."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from l2sync.cli.demo.lab import command_output
from tests.rig.agents import Agent, Cluster, prioritize, wait
from tests.rig.routed import MIB, add_file, await_file, routed_cluster, status_of

from . import judge
from .sites import HOSTS
from .trial import initialized_cluster

pytestmark = [pytest.mark.root, pytest.mark.slow]

SIZE = 16 * MIB
ETHERNET, UDP, ROUTED = "ethernet", "udp", "routed"
STORM_CONTROL = """
table bridge storm { chain storm {
    type filter hook prerouting priority 0
    meta pkttype { broadcast, multicast } limit rate over 1000/second burst 100 packets drop
    meta pkttype { broadcast, multicast } counter
}
}
"""


@pytest.fixture
def cluster(place: Path, transport: str) -> Iterator[Cluster]:
    with routed_cluster(HOSTS, place) if transport == ROUTED else initialized_cluster(place) as made:
        for agent in made.agents if transport == UDP else ():
            give_address(agent)
            agent.configure(transport=UDP)
        (made.agents[0].tree / "site.conf").write_text("old\n")
        made.start()
        made.flush()
        assert transport != UDP or wait(lambda: status_of(made.agents[0])["segment"]["way"] == "UDP multicast")
        prioritize(made.agents)  # starved of CPU, a chain is no faster than throttled multicast
        yield made


def give_address(agent: Agent) -> None:
    """Give a host an IP address. Offloaded segments would pass the switch as one frame, so it gets no offload."""
    host = agent.host
    host.run(["ip", "address", "replace", f"10.92.0.{host.number + 1}/24", "dev", host.interface], check=True)
    host.run(["ip", "link", "set", host.interface, "gso_max_segs", "1"], check=True)


def in_switch(cluster: Cluster, command: str, text: str | None = None) -> str:
    return command_output(["ip", "netns", "exec", cluster.lab.bridge, *command.split()], text)


def suspects(agent: Agent) -> str:
    return "; ".join(status_of(agent)["segment"]["suspects"])


def final_faults(cluster: Cluster) -> list[str]:
    cluster.flush()
    writer, *others = cluster.agents
    faults = [fault for other in others for fault in judge.differences(writer, other)]
    faults += [fault for agent in cluster.agents for fault in judge.complaints(agent)]
    return faults + judge.logged_errors(cluster.agents)


@pytest.mark.parametrize("transport", [ETHERNET, *(pytest.param(one, marks=pytest.mark.deep) for one in (UDP, ROUTED))])
def test_a_slow_host_delays_no_other(cluster: Cluster) -> None:
    writer, slow, fast = cluster.agents
    in_switch(cluster, f"tc qdisc replace dev {slow.host.port} root tbf rate 2mbit burst 16k limit 256k")
    name = add_file(writer, SIZE)
    await_file(name, [fast])
    subprocess.run(["sed", "-i", "s/old/new/", writer.tree / "site.conf"], check=True)
    assert wait(lambda: (fast.tree / "site.conf").read_text() == "new\n")
    (port,) = json.loads(in_switch(cluster, f"tc -s -j qdisc show dev {slow.host.port} root"))
    assert port["bytes"] < SIZE / 4 and not (slow.tree / name).exists()
    assert f"data reaches web{slow.number} at only" in suspects(writer)
    assert f"web{fast.number} at only" not in suspects(writer)
    in_switch(cluster, f"tc qdisc del dev {slow.host.port} root")
    assert not final_faults(cluster)


@pytest.mark.parametrize("transport", [ETHERNET, pytest.param(UDP, marks=pytest.mark.deep)])
def test_a_large_file_avoids_a_limit_on_multicast(cluster: Cluster) -> None:
    writer = cluster.agents[0]
    in_switch(cluster, "nft -f -", STORM_CONTROL)
    await_file(add_file(writer, SIZE), cluster.agents)
    passed = int(in_switch(cluster, "nft list table bridge storm").partition(" bytes ")[2].split()[0])
    assert passed < SIZE / 2
    # A receiver that seems slow also moves a file to a chain, with no trial of multicast. Then a later file has it.
    for _ in range(3):
        if "storm control" not in suspects(writer):
            await_file(add_file(writer, SIZE), cluster.agents)
    assert "storm control" in suspects(writer)
    assert not final_faults(cluster)
