"""Checks whether this host can run a configuration: interface, capabilities, key, directories, kernel limits."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from shlex import quote

from l2sync import native
from l2sync.agent.config.ambiguities import ambiguities
from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.agent.config.file import Config, TreeSection
from l2sync.agent.config.host_identity import identity_faults
from l2sync.agent.config.network_file_systems import network_faults
from l2sync.agent.config.writers import who_renames_in
from l2sync.agent.host.capabilities import effective_capabilities
from l2sync.agent.host.control_group import control_group_id
from l2sync.agent.host.key_file import read_keys
from l2sync.agent.host.key_steps import load_steps
from l2sync.agent.host.machine_identity import machine_fault
from l2sync.agent.host.mount_support import hidden_mounts
from l2sync.agent.host.node_ids import bans_at_start
from l2sync.agent.host.receive_buffer import receive_buffer_fault
from l2sync.agent.stored_formats import format_faults
from l2sync.link.ethernet.interfaces import (
    OVS_DATAPATH,
    Interface,
    interface_names,
    port_fault,
    read_interface,
    receiving_interface,
)
from l2sync.system.installation import BUILD_PACKAGES

from .harden import unit_faults
from .host_addresses import LOCAL_INTERFACES
from .installed_unit import lease_faults
from .late_checks import mount_faults
from .lease_checks import tree_lease_faults
from .tree_roots import untrusted_link
from .udp_checks import udp_faults

_CAPABILITIES = {
    "CAP_CHOWN": (0, True, "files cannot get their owners"),
    "CAP_DAC_OVERRIDE": (1, True, "files of other users cannot be read and written"),
    "CAP_FOWNER": (3, True, "modes and times of other users' files cannot be set"),
    "CAP_FSETID": (4, False, "set-group-id bits are lost"),
    "CAP_NET_RAW": (13, True, "frames cannot be sent or received"),
}
"""For each capability: its bit (linux/capability.h), whether the agent needs it, and what fails without it."""
_MTU_LEAST = 576
_WATCHES_FEW = 65_536
_WATCHES_ENOUGH = 1_048_576


def host_faults(config: Config) -> list[Fault]:
    """All faults of this host. Those that are not fatal are warnings."""
    found = [fault for name in config.cluster.interfaces for fault in _interface_faults(config, name)]
    found += [*_capability_faults(config), *mount_faults(config), *_start_faults(config)]
    found += _place_faults(config, "node.state_dir", Path(config.node.state_dir))
    if (fault := machine_fault(Path(config.node.state_dir), config.node.name, config.file)) is not None:
        found.append(fault)
    found += _place_faults(config, "node.control_socket", Path(config.node.control_socket).parent)
    for number, tree in enumerate(config.trees, 1):
        found += _tree_faults(config, f"tree[{number}].path", tree)
    found += _hidden_mount_faults(config)
    found += identity_faults(config)
    found += [*format_faults(config)] or _state_faults(config)
    found += ambiguities(config)
    found += _watch_faults()
    found += filter(None, [receive_buffer_fault()])
    found += _data_path_faults()
    found += unit_faults(config)
    found += lease_faults()
    found += udp_faults(config)
    return found


def ethernet_interfaces() -> list[str]:
    """The names of this host's Ethernet interfaces."""
    return [interface.name for interface in _read_ethernet_interfaces()]


def has_interface(name: str) -> bool:
    """Whether this host has a network interface with this name; True if that is unknown."""
    return read_interface(name) is not None or not interface_names()


def likely_interfaces() -> list[str]:
    """The interfaces that probably lead to other hosts: physical ones; without any, as in a container, the others.

    A port of a bridge or bond is replaced by its master.
    """
    found = _read_ethernet_interfaces()
    candidates = [one for one in found if not one.name.startswith(LOCAL_INTERFACES)]
    physical = [one for one in candidates if one.kind in ("", "dsa")]
    names = {receiving_interface(one).name for one in physical or candidates}
    if OVS_DATAPATH in names:  # the kernel doesn't know which of its bridges a port belongs to
        names |= {one.name for one in found if one.kind == "openvswitch"}
    return sorted(names - {OVS_DATAPATH})


def usable_interfaces() -> list[str]:
    """All that could lead to other hosts now, also VLANs and overlays; the likely ones first."""
    likely = likely_interfaces()
    found = [one.name for one in _read_ethernet_interfaces() if one.up and receiving_interface(one) is one]
    others = [name for name in found if name not in likely and not name.startswith(LOCAL_INTERFACES)]
    return [name for name in likely if name in found] + others


def _read_ethernet_interfaces() -> list[Interface]:
    return [one for one in map(read_interface, interface_names()) if one is not None and one.ethernet]


def _interface_faults(config: Config, name: str) -> Iterator[Fault]:
    key, interface = "cluster.interface", read_interface(name)
    needs_ethernet = name in config.cluster.ethernet_interfaces
    if interface is None and not needs_ethernet:
        reason = f"there is no interface {name}, so only unicast is used"
        yield Fault(config.file, key, reason, f"interfaces here: {', '.join(interface_names())}", fatal=False)
        return
    if interface is None or (needs_ethernet and not interface.ethernet):
        reason = f"there is no interface {name}" if interface is None else f"{name} is not an Ethernet interface"
        yield Fault(config.file, key, reason, f"Ethernet interfaces here: {', '.join(ethernet_interfaces()) or 'none'}")
        return
    if (fault := port_fault(name)) is not None:
        yield Fault(config.file, key, *fault, fatal=needs_ethernet)
    if not interface.up:
        yield Fault(config.file, key, f"{name} is down", f"ip link set {quote(name)} up", fatal=False)
    elif not interface.carrier:
        yield Fault(config.file, key, f"{name} has no carrier", "connect its cable", fatal=False)
    if interface.mtu < _MTU_LEAST:
        yield Fault(config.file, key, f"the MTU of {name} is below {_MTU_LEAST}", f"ip link set {quote(name)} mtu 1500")


def _capability_faults(config: Config) -> Iterator[Fault]:
    held = effective_capabilities()
    for name, (bit, needed, why) in _CAPABILITIES.items():
        if name == "CAP_NET_RAW" and not config.cluster.ethernet_interfaces:
            continue
        if not held >> bit & 1:
            remedy = "run as root, or add it to the service's CapabilityBoundingSet"
            yield Fault(f"process {os.getpid()}", name, f"this capability is missing: {why}", remedy, fatal=needed)


def _start_faults(config: Config) -> Iterator[Fault]:
    """Faults of the key, the control group and the control socket."""
    yield from _errors_of(partial(read_keys, Path(config.cluster.key_file)), partial(control_group_id, config))
    socket = config.node.control_socket
    if os.path.exists(socket) and not Path(socket).is_socket():
        yield Fault(
            config.file, "node.control_socket", f"{socket} is not a socket", "set another path, or move that file"
        )


def _state_faults(config: Config) -> Iterator[Fault]:
    """Damaged files in the state directory, without which the agent does not start."""
    state_dir = Path(config.node.state_dir)
    if os.path.isdir(state_dir) and os.access(state_dir, os.X_OK):
        yield from _errors_of(partial(load_steps, state_dir), partial(bans_at_start, state_dir, config.file))


def _errors_of(*steps: Callable[[], object]) -> Iterator[Fault]:
    """Call functions that the agent itself calls at its start; yields their faults."""
    for step in steps:
        try:
            step()
        except ConfigError as error:
            yield from error.faults


def _place_faults(config: Config, key: str, directory: Path) -> Iterator[Fault]:
    """Check whether the agent can create the directory, without creating it."""
    existing = directory
    while not existing.exists() and existing != existing.parent:
        existing = existing.parent
    if not existing.is_dir():
        yield Fault(config.file, key, f"{existing} is not a directory", "set another path, or move that file")
    elif not os.access(existing, os.W_OK | os.X_OK):
        yield Fault(config.file, key, f"{existing} cannot be written", "run as root, or set another path")


def _tree_faults(config: Config, key: str, tree: TreeSection) -> Iterator[Fault]:
    path = Path(tree.path)
    try:
        status = path.stat()
    except OSError as error:
        reason = f"{path}: {error.strerror}"
        yield Fault(config.file, key, reason, f"mkdir -p {quote(str(path))}, or mount its file system")
        return
    if not stat.S_ISDIR(status.st_mode):
        yield Fault(config.file, key, f"{path} is not a directory", "set the path of a directory")
    elif not os.access(path, os.R_OK | os.W_OK | os.X_OK):
        yield Fault(config.file, key, f"{path} cannot be read and written", "run as root, or mount it read-write")
    else:
        yield from _owner_faults(config, key, tree)
        yield from network_faults(config, key, tree)
        yield from tree_lease_faults(config, key, tree)


def _hidden_mount_faults(config: Config) -> Iterator[Fault]:
    """A warning if /proc lacks processes. It names only the first tree concerned, since one remedy serves all."""
    for number, tree in enumerate(config.trees, 1):
        if (hidden := hidden_mounts(Path(tree.path))) is not None:
            yield Fault(config.file, f"tree[{number}].path", hidden.reason, hidden.remedy, fatal=False)
            return


def _owner_faults(config: Config, key: str, tree: TreeSection) -> Iterator[Fault]:
    """Warnings: users other than root can rename entries of the tree's root, or of a directory above it."""
    root = Path(tree.path).resolve()
    if link := untrusted_link(tree.path):
        remedy = f"if you mean that directory: l2sync config set tree.{tree.name}.path {quote(str(root))}"
        yield Fault(config.file, key, f"{link}, so the agent may refuse {root}", remedy, fatal=False)
    for place in (root, *root.parents):
        if (who := who_renames_in(place.stat())) is None:
            continue
        if place == root:
            what = f"{who} can rename and replace everything in {root}, also .l2syncignore"
            typed = quote(str(root))
            remedy = f"chown root: {typed} && chmod go-w {typed}, and give the user a directory below it"
            if tree.privileged is None:
                command = f"l2sync config set tree.{tree.name}.privileged true"
                remedy += f"; to accept root's files from other hosts, also run {command}"
        else:
            what = f"{who} can rename entries of {place}, and so replace {root}; the tree is paused if that happens"
            remedy = "move the tree to a place where only root can write to the directories above it"
        yield Fault(config.file, key, what, remedy, fatal=False)


def _watch_faults() -> Iterator[Fault]:
    limit = Path("/proc/sys/fs/inotify/max_user_watches")
    if (text := _read(limit)) and int(text) < _WATCHES_FEW:
        reason = f"only {text} directories can be watched; larger trees are scanned repeatedly instead"
        yield Fault(
            str(limit),
            "fs.inotify.max_user_watches",
            reason,
            f"sysctl fs.inotify.max_user_watches={_WATCHES_ENOUGH}",
            fatal=False,
        )


def _data_path_faults() -> Iterator[Fault]:
    if native.SLOW_REASON is None:
        return
    reason = f"it runs in Python, which takes several times the CPU time for large files ({native.SLOW_REASON})"
    remedy = f"install what the C module needs (on Debian: apt install {BUILD_PACKAGES}), and install l2sync again"
    if os.environ.get("L2SYNC_DATA_PATH") == "python":
        remedy = "unset L2SYNC_DATA_PATH"
    yield Fault("l2sync", "data path", reason, remedy, fatal=False)


def _read(path: Path) -> str:
    try:
        return path.read_text().strip()
    except OSError:
        return ""
