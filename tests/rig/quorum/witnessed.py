"""Two agents with gates, and a witness on a third host."""

from __future__ import annotations

import contextlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from l2sync.cli.demo.lab import Host
from tests.rig.agents import Cluster

from .faults import add_at_url, await_members, found_quorum, live_through, small_disks

_PORT = 10000


@contextlib.contextmanager
def witnessed_cluster(place: Path) -> Iterator[tuple[Cluster, Host]]:
    """A cluster of two agents, and a host without an agent on the same segment."""
    cluster = Cluster(3, place)
    cluster.lab.addresses = True
    with cluster:
        yield cluster, cluster.agents.pop().host


def add_witness(cluster: Cluster, witness: Host) -> tuple[str, subprocess.Popen[bytes]]:
    """Start the witness, and a gate for each agent. Make the witness a member. Returns its URL and its process."""
    token = cluster.place / "token"
    token.write_text("0123456789abcdef0123456789abcdef\n")
    process = start_witness(cluster, witness)
    for agent in cluster.agents:
        _run(agent.host, agent.place, "gate", f'[gate]\ntoken_file = "{token}"\n', "--socket", str(agent.socket))
    url = f"http://{witness.address}:{_PORT}"
    add_at_url(cluster.agents[0], url)
    await_members(cluster.agents, len(cluster.agents) + 1)
    return url, process


def start_witness(cluster: Cluster, witness: Host) -> subprocess.Popen[bytes]:
    """Start the witness. Its state is in the cluster's directory ``witness/state``."""
    place = cluster.place / "witness"
    place.mkdir(exist_ok=True)
    settings = f'token_file = "{cluster.place}/token"\ncluster = "test"\nstate_dir = "{place}/state"\n'
    return _run(witness, place, "witness", settings)


def hold_with_witness(place: Path, seed: int, seconds: float, tell: bool = False) -> tuple[int, int]:
    """Let two agents and a witness live through faults, as `faults.hold` does."""
    with witnessed_cluster(place) as (cluster, witness), small_disks(cluster):
        found_quorum(cluster, 2)
        add_witness(cluster, witness)
        return live_through(cluster, seed, seconds, tell)


def _run(host: Host, place: Path, command: str, settings: str, *words: str) -> subprocess.Popen[bytes]:
    """Start a command with its settings in the host. Its log is beside them."""
    config = place / f"{command}.toml"
    config.write_text(settings)
    with open(place / f"{command}.log", "ab") as log:
        line = [sys.executable, "-m", "l2sync.cli", command, "--config", str(config), *words]
        return host.popen(line, stdout=log, stderr=subprocess.STDOUT)
