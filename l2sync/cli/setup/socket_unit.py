"""The drop-ins by which systemd opens the configured UDP port for the agent. Without them it opens none."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.file import ClusterSection, Config
from l2sync.base.peer_address import DEFAULT_UDP_PORT
from l2sync.cli.base.changes import say_changed
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.systemctl import is_booted, systemctl, unit_properties
from l2sync.link.udp.udp_socket import bind_udp
from l2sync.system.replace_file import replace_file

from .installed_unit import UNIT_DIRECTORIES, installed_unit
from .tree_roots import make_directories

SOCKET = "l2sync.socket"
_SERVICE = "l2sync.service"
_SOCKETS = f"{SOCKET} l2sync-resolver.socket"
_HEAD = "# Written by l2sync service enable agent, from cluster.transport and cluster.port.\n"


def is_for_service(config: Config) -> bool:
    """Whether this is the configuration of an installed systemd service."""
    return Path(config.file) == DEFAULT_CONFIG and is_booted() and installed_unit(_SERVICE) is not None


def wanted_port(cluster: ClusterSection) -> int | None:
    """The UDP port that the agent needs, if any."""
    return cluster.port if cluster.uses_udp else None


def installed_port(directories: Sequence[Path] = UNIT_DIRECTORIES) -> int | None:
    """The UDP port that the unit files give the agent, if any."""
    service, socket = installed_unit(_SERVICE, directories), installed_unit(SOCKET, directories)
    if service is None or socket is None:
        return None
    port = socket.value("ListenDatagram").rpartition(":")[2]
    is_started = SOCKET in " ".join([*service.values("Wants"), *service.values("Requires")]).split()
    return int(port) if is_started and port.isdecimal() else None


def write_socket_drop_ins(cluster: ClusterSection, directory: Path = UNIT_DIRECTORIES[0]) -> bool:
    """Write the drop-ins, or remove those that are not needed; returns whether any has changed. Raises Failure."""
    start = f"{_HEAD}[Unit]\nWants={_SOCKETS}\nAfter={_SOCKETS}\n"
    port = f"{_HEAD}[Socket]\nListenDatagram=\nListenDatagram={cluster.port}\n"
    has_own_port = wanted_port(cluster) not in (None, DEFAULT_UDP_PORT)
    changed = _update(directory / f"{_SERVICE}.d/udp.conf", start if cluster.uses_udp else "")
    # It sorts before the override.conf of `systemctl edit`, which may narrow the socket to one address.
    return _update(directory / f"{SOCKET}.d/10-port.conf", port if has_own_port else "") or changed


def _update(file: Path, text: str) -> bool:
    try:
        if text == (file.read_text(errors="replace") if file.exists() else ""):
            return False
        if text:
            make_directories(file.parent)
            replace_file(file, text.encode(), 0o644)
        else:
            file.unlink()
            with suppress(OSError):  # it has other drop-ins
                file.parent.rmdir()
    except OSError as error:
        raise Failure(f"{file}: {error.strerror}") from None
    say_changed(f"{'wrote' if text else 'removed'} {file}")
    return True


def prepare_socket(config: Config) -> None:
    """Have the service's first start open the port, if this is its configuration. Raises Failure."""
    if is_for_service(config) and os.geteuid() == 0 and not is_listening() and write_socket_drop_ins(config.cluster):
        systemctl("daemon-reload")


def apply_socket(cluster: ClusterSection) -> None:
    """Have the agent's next start open the configured port, or none. Stops an agent with another. Raises Failure."""
    wanted, current = wanted_port(cluster), installed_port() if is_listening() else None
    if wanted is not None and installed_unit(SOCKET) is None:
        raise Failure(f"the unit {SOCKET} is not installed; to install it: l2sync service install")
    if wanted not in (None, current) and (reason := bind_fault(cluster.port)):
        raise Failure(f"{reason}; end the program that has it (ss -ulpn), or set another cluster.port", Code.CONFIG)
    changed = write_socket_drop_ins(cluster)
    if installed_port() != wanted:
        raise Failure(f"{SOCKET} is masked, or a drop-in overrides its port; see: systemctl cat {SOCKET} {_SERVICE}")
    if wanted != current:
        systemctl("stop", "--", _SERVICE, *_SOCKETS.split())
    if changed or wanted != current:
        systemctl("daemon-reload")


def is_listening() -> bool:
    """Whether systemd holds the agent's socket now. Raises Failure."""
    return unit_properties(SOCKET, "ActiveState").get("ActiveState") == "active"


def bind_fault(port: int) -> str:
    """Why the port can't be opened; empty if it can."""
    try:
        bind_udp(port).close()
    except OSError as error:
        return f"UDP port {port} can't be opened: {error.strerror}"
    return ""
