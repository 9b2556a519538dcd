"""Real agents that talk over UDP, and what tests do with them."""

from __future__ import annotations

import os
import subprocess
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from l2sync.cli.demo.lab import Host, command_output, ip

from .agents import Agent, Cluster, wait
from .routed_lab import RoutedLab

MIB = 1 << 20
WIREGUARD_MTU = 1420
_WIREGUARD_PORT = 51820


@contextmanager
def routed_cluster(hosts: int, place: Path, **network: Any) -> Iterator[Cluster]:
    """Agents on a `RoutedLab` with these options, not started. The others know only the first one's address."""
    with Cluster(hosts, place, lab=RoutedLab(hosts, **network)) as cluster:
        first = cluster.agents[0]
        for agent in cluster.agents:
            agent.configure(transport="udp", interface=None, peers=None if agent is first else [first.host.address])
        yield cluster


def status_of(agent: Agent) -> dict[str, Any]:
    """The status of an agent that must be running."""
    status = agent.status()
    assert status is not None, (agent.place / "log").read_text()
    return status


def counters_of(agent: Agent) -> Counter[str]:
    """The counters of a running agent."""
    return Counter(status_of(agent)["counters"])


def add_file(agent: Agent, size: int) -> str:
    """Move a new incompressible file into an agent's tree; returns its name."""
    name = f"web{agent.number}-{os.urandom(4).hex()}"
    (agent.place / name).write_bytes(os.urandom(size))
    (agent.place / name).rename(agent.tree / name)
    return name


def await_file(name: str, agents: Sequence[Agent]) -> None:
    """Wait until these agents' trees have a file. Raises AssertionError."""
    arrived = wait(lambda: all((agent.tree / name).exists() for agent in agents))
    assert arrived, [(status_of(agent)["reasons"], status_of(agent)["segment"]) for agent in agents]


def exchange_files(cluster: Cluster, size: int = MIB) -> None:
    """Check that all running agents meet, and that a small and a large file of each reach all others."""
    cluster.settle()
    for length in (100, size):
        for name in [add_file(agent, length) for agent in cluster.running()]:
            await_file(name, cluster.running())
    cluster.flush()
    cluster.judge()
    for agent in cluster.running():
        counters = counters_of(agent)
        assert not counters["frames_failed_on"] + counters["sessions_failed"], (agent.place / "log").read_text()


def join_by_wireguard(hosts: Sequence[Host]) -> list[tuple[str, str]]:
    """Make a full mesh of tunnels, which ends with the lab. Returns each host's interface and inner address."""
    # The names are unique on the machine, because all control sockets are in one directory.
    ends = [(f"wg{os.getpid()}-{host.number}", f"10.91.0.{host.number + 1}") for host in hosts]
    keys = [command_output(["wg", "genkey"]) for _ in hosts]
    peers = [
        f"[Peer]\nPublicKey = {command_output(['wg', 'pubkey'], key)}"
        f"AllowedIPs = {address}/32\nEndpoint = {host.address}:{_WIREGUARD_PORT}\n"
        for host, key, (_, address) in zip(hosts, keys, ends, strict=True)
    ]
    for host, key, own, (interface, address) in zip(hosts, keys, peers, ends, strict=True):
        host.popen(["wireguard-go", "--foreground", interface], stdout=subprocess.DEVNULL)
        assert wait(Path(f"/run/wireguard/{interface}.sock").exists)
        others = "".join(peer for peer in peers if peer != own)
        text = f"[Interface]\nPrivateKey = {key}ListenPort = {_WIREGUARD_PORT}\n{others}"
        host.run(["wg", "setconf", interface, "/dev/stdin"], input=text, text=True, check=True)
        ip(host.namespace, f"addr add {address}/24 dev {interface}", f"link set {interface} mtu {WIREGUARD_MTU} up")
    return ends
