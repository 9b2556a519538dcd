"""Routed paths that lose, delay or limit datagrams."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from tests.rig.agents import Cluster, wait
from tests.rig.routed import (
    WIREGUARD_MTU,
    exchange_files,
    join_by_wireguard,
    routed_cluster,
    status_of,
)

pytestmark = [pytest.mark.root, pytest.mark.slow]

NARROW_MTU = 1300
IPV4_HEADERS, IPV6_HEADERS = 28, 48


def await_frame_size(cluster: Cluster, limit: int) -> None:
    """Wait until all agents' frames fit a limit, and aren't much smaller."""

    def sizes() -> list[int]:
        return [status_of(agent)["segment"]["frame"] for agent in cluster.agents]

    assert wait(lambda: all(0.9 * limit <= size <= limit for size in sizes())), sizes()


@pytest.mark.parametrize(("rtt", "loss"), [(0.02, 0.01), pytest.param(0.15, 0.05, marks=pytest.mark.extended)])
def test_files_cross_a_path_with_delay_and_loss(place: Path, rtt: float, loss: float) -> None:
    with routed_cluster(3, place, rate=100, rtt=rtt) as cluster:
        cluster.lab.lose(loss)
        cluster.start()
        exchange_files(cluster)


@pytest.mark.extended
@pytest.mark.parametrize("ipv6", [False, True], ids=["ipv4", "ipv6"])
@pytest.mark.parametrize("icmp", [True, False], ids=["icmp", "black-hole"])
@pytest.mark.parametrize("later", [False, True], ids=["at-once", "later"])
def test_frames_shrink_to_the_path_mtu(place: Path, ipv6: bool, icmp: bool, later: bool) -> None:
    with routed_cluster(3, place, ipv6=ipv6) as cluster:
        if not icmp:
            cluster.lab.drop_icmp_and_fragments()
        if later:
            cluster.start()
            exchange_files(cluster)
            time.sleep(2)  # until the first probes have confirmed the full size
        for host in cluster.lab.hosts[1:]:
            cluster.lab.narrow(host, NARROW_MTU)
        cluster.start()
        exchange_files(cluster)
        await_frame_size(cluster, NARROW_MTU - (IPV6_HEADERS if ipv6 else IPV4_HEADERS))


@pytest.mark.parametrize("names_interface", [pytest.param(True, marks=pytest.mark.extended), False])
def test_agents_work_inside_wireguard(place: Path, names_interface: bool) -> None:
    with routed_cluster(3, place) as cluster:
        interfaces, addresses = zip(*join_by_wireguard(cluster.lab.hosts), strict=True)
        for agent, interface in zip(cluster.agents, interfaces, strict=True):
            agent.configure(peers=addresses[:1], interface=interface if names_interface else None)
        cluster.start()
        exchange_files(cluster)
        await_frame_size(cluster, WIREGUARD_MTU - IPV4_HEADERS)
