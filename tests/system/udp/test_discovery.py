"""How agents find each other over UDP, and find each other again."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest

from l2sync.agent.host.known_peers import load_known_peers
from l2sync.cli.demo.lab import Lab
from tests.rig.agents import Agent, Cluster, wait
from tests.rig.routed import (
    MIB,
    add_file,
    await_file,
    exchange_files,
    routed_cluster,
    status_of,
)
from tests.rig.routed_lab import enable_ipv6

pytestmark = [pytest.mark.root, pytest.mark.slow]


@pytest.mark.parametrize("ipv6", [False, True], ids=["ipv4", "ipv6"])
def test_one_address_is_enough_for_routed_hosts(place: Path, ipv6: bool) -> None:
    with routed_cluster(3, place, ipv6=ipv6) as cluster:
        cluster.start()
        exchange_files(cluster)
        await_route_mode(cluster, "UDP unicast")
        first, *others = cluster.agents
        addresses = {peer["name"]: peer["address"] for peer in status_of(first)["peers"]}
        for agent in others:
            address = f"[{agent.host.address}]:5560" if ipv6 else f"{agent.host.address}:5560"
            assert addresses[f"web{agent.number}"] == address and address in first.ask("status", "-v").stdout
        # The others have learnt each other's address, and need no relay
        cluster.agents[0].end()
        exchange_files(cluster)


@pytest.mark.parametrize("ipv6", [False, True], ids=["ipv4", "ipv6-link-local"])
def test_hosts_of_one_segment_meet_by_multicast_without_peers(place: Path, ipv6: bool) -> None:
    with Cluster(3, place, lab=Lab(3, addresses=not ipv6)) as cluster:
        for agent in cluster.agents:
            agent.configure(transport="udp")
            if ipv6:
                enable_ipv6(agent.host.namespace, agent.host.interface)
        cluster.start()
        cluster.settle()
        await_route_mode(cluster, "UDP multicast")
        await_file(add_file(cluster.agents[0], 4 * MIB), cluster.agents)
        assert sum(port.sent for port in cluster.lab.traffic()) < 1.5 * 4 * MIB, "one copy serves both receivers"
        exchange_files(cluster)


@pytest.mark.extended
def test_hosts_that_start_before_the_one_they_know_meet_when_it_comes(place: Path) -> None:
    with routed_cluster(3, place) as cluster:
        first, *others = cluster.agents
        for agent in others:
            agent.start()
        for agent in others:
            agent.ask_until([f"no reply from {first.host.address}"], "status")
        first.start()
        exchange_files(cluster)


def test_after_the_first_hosts_death_the_others_restart_and_still_meet(place: Path) -> None:
    with routed_cluster(3, place) as cluster:
        cluster.start()
        cluster.settle()
        first, *others = cluster.agents
        assert wait(lambda: all(len(load_known_peers(agent.place / "state")) == 2 for agent in others))
        cluster.lab.split(first.host)
        for agent in cluster.agents:
            agent.end(signal.SIGKILL)
        for agent in others:
            agent.start()
        exchange_files(cluster)


@pytest.mark.extended
@pytest.mark.parametrize("ipv6", [False, True], ids=["ipv4", "ipv6"])
def test_addresses_change_under_running_agents(place: Path, ipv6: bool) -> None:
    with routed_cluster(3, place, ipv6=ipv6) as cluster:
        cluster.start()
        cluster.settle()
        for agent in cluster.agents:
            cluster.lab.renumber(agent.host, 77)
            exchange_files(cluster)
        # No configured address is left, so the new ones must have been saved
        for agent in cluster.agents:
            assert agent.end() == 0
        cluster.start()
        exchange_files(cluster)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("hidden", "random_ports"), [(1, True), (2, False), (2, True)], ids=["one", "two", "two-that-need-a-relay"]
)
def test_hosts_behind_nat_only_call_out(place: Path, hidden: int, random_ports: bool) -> None:
    with routed_cluster(3, place) as cluster:
        for agent in cluster.agents[1 : 1 + hidden]:
            cluster.lab.put_behind_nat(agent.host, random_ports=random_ports)
        for agent in cluster.agents:  # the last one can't call the second one
            agent.start()
            cluster.settle()
        exchange_files(cluster)
        cluster.agents[0].end(signal.SIGKILL)
        cluster.start()
        exchange_files(cluster)


@pytest.mark.extended
def test_hosts_go_on_by_unicast_when_the_switch_stops_multicast(place: Path) -> None:
    with Cluster(3, place, lab=Lab(3, addresses=True)) as cluster:
        for agent in cluster.agents:
            agent.configure(transport="udp")
        cluster.start()
        exchange_files(cluster)
        cluster.lab.throttle(multicast=0)
        exchange_files(cluster)
        await_route_mode(cluster, "UDP unicast")


@pytest.mark.extended
def test_a_running_cluster_moves_from_ethernet_to_udp_host_by_host(place: Path) -> None:
    with Cluster(3, place, lab=Lab(3, addresses=True)) as cluster:
        cluster.start()
        cluster.settle()
        for transport in (["ethernet", "udp"], "udp"):
            for agent in cluster.agents:
                session = status_of(agent)["node"]["session"]
                agent.configure(transport=transport)
                reloaded = agent.ask("reload")
                assert reloaded.returncode == 0, reloaded.stderr
                await_new_session(agent, session)
                exchange_files(cluster)
        for agent in cluster.agents:
            assert not agent.host.run(["ss", "-H", "--packet"], capture_output=True, check=True).stdout


def await_route_mode(cluster: Cluster, mode: str) -> None:
    def segments() -> list[dict[str, object]]:
        return [status_of(agent)["segment"] for agent in cluster.agents]

    assert wait(lambda: all(segment["way"] == mode for segment in segments())), segments()


def await_new_session(agent: Agent, old: str) -> None:
    assert wait(lambda: (status := agent.status()) is not None and status["node"]["session"] != old)
