"""The part of `l2sync check` for UDP: the port, the socket unit, and the names of peers."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from l2sync.agent.config.errors import Fault
from l2sync.agent.config.file import Config
from l2sync.agent.host.passed_socket import APPLY_COMMAND
from l2sync.agent.host.resolver import resolve
from l2sync.base.peer_address import parse_peer
from l2sync.client.blocking import PROBE_S, Client
from l2sync.client.errors import AgentError

from .installed_unit import UNIT_DIRECTORIES
from .socket_unit import bind_fault, installed_port, wanted_port

_PARALLEL_LOOKUPS = 16


def udp_faults(config: Config) -> Iterator[Fault]:
    """Warnings: the port is taken, or a peer's name is unknown. The agent waits for both."""
    cluster = config.cluster
    if not cluster.uses_udp:
        return
    if (reason := bind_fault(cluster.port)) and not _has_agent(config):
        remedy = "end the program that has it (ss -ulpn), or set another port"
        yield Fault(config.file, "cluster.port", reason, remedy, fatal=False)
    with ThreadPoolExecutor(_PARALLEL_LOOKUPS) as pool:
        yield from filter(None, pool.map(partial(_name_fault, config), cluster.peers))


def _has_agent(config: Config) -> bool:
    try:
        Client(Path(config.node.control_socket), PROBE_S).close()
    except AgentError:
        return False
    return True


def _name_fault(config: Config, peer: str) -> Fault | None:
    try:
        resolve(host := parse_peer(peer).host)
    except OSError as error:
        reason = f"{host} can't be resolved: {error.strerror}"
        return Fault(config.file, "cluster.peers", reason, "correct the name, or give an IP address", fatal=False)
    return None


def socket_unit_faults(config: Config, directories: Sequence[Path] = UNIT_DIRECTORIES) -> Iterator[Fault]:
    """A warning if systemd does not open the port of the configuration, as after an edit."""
    wanted, installed = wanted_port(config.cluster), installed_port(directories)
    if wanted != installed:
        key = "cluster.port" if wanted and installed else "cluster.transport"
        opened = f"UDP port {installed}" if installed else "no UDP port"
        reason = f"systemd opens {opened} for the agent, which needs {f'port {wanted}' if wanted else 'none'}"
        yield Fault(config.file, key, reason, f"a reload can't change that: run {APPLY_COMMAND}", fatal=False)
