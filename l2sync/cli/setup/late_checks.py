"""The part of `l2sync check` that names mounts and addresses for which a service would wait."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from shlex import quote

from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.agent.config.file import Config
from l2sync.agent.host.instance_lock import require_state
from l2sync.cli.base.gate_settings import read_gate_settings, read_overlay_settings
from l2sync.system.late import NotYet, require_mount
from l2sync.system.listeners import absent_addresses
from l2sync.system.mounts import pending_mount


def mount_faults(config: Config) -> Iterator[Fault]:
    """The mounts without which the agent does not start, and warnings for those of trees."""
    for key, require, path in (
        ("node.state_dir", require_state, config.node.state_dir),
        ("node.control_socket", require_mount, config.node.control_socket),
        ("cluster.key_file", require_mount, config.cluster.key_file),
    ):
        try:
            require(Path(path))
        except NotYet as error:
            yield Fault(config.file, key, str(error), "the agent waits for it: mount it, or set another path")
    for number, tree in enumerate(config.trees, 1):
        if (point := pending_mount(tree.path)) is not None:
            remedy = f"mount {quote(str(point))}, or remove its entry in /etc/fstab or its mount unit"
            yield Fault(config.file, f"tree[{number}].path", f"{point} is not mounted", remedy, fatal=False)


def address_faults(file: Path) -> Iterator[Fault]:
    """Warnings: the gate is to listen at addresses that this host lacks. A section with faults has none."""
    addresses = dict[str, tuple[str, ...]]()
    with suppress(ConfigError):
        gate = read_gate_settings(file)
        addresses |= {"gate.listen": gate.listen, "gate.broker": gate.broker}
    with suppress(ConfigError):
        overlay = read_overlay_settings(file)
        keys = ("listen", "clients", "foreign_nodes", "foreign_clients")
        addresses |= {f"overlay.{key}": getattr(overlay, key) for key in keys}
    for key, listed in addresses.items():
        for reason in absent_addresses(listed):
            yield Fault(str(file), key, reason, "the gate waits for it: add it, or correct the setting", fatal=False)
