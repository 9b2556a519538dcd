"""Pure functions that assign DiMint nodes the roles master and slave. Each returns the new table of nodes."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TypeAlias

from msgspec.structs import replace

from l2sync.schema.dimint_settings import MAX_NODES, ForeignNode

Nodes: TypeAlias = tuple[ForeignNode, ...]
"""In the order in which they came."""
MAX_SLAVES = 2
"""The most slaves of a master, as in DiMint."""
_MAX_NODES_PER_IP = MAX_NODES // 4


class TooManyNodes(Exception):
    """There is no room for another node."""


def admit(nodes: Nodes, new: ForeignNode, max_slaves: int = MAX_SLAVES) -> Nodes:
    """Admit a node as a slave of the first master that has too few, or else as a master. Raises Full.

    A node that takes commands at the same place must be gone, because only one program can have a port.
    """
    nodes = remove(nodes, [one.id for one in nodes if (one.ip, one.commands) == (new.ip, new.commands)])
    if len(nodes) >= MAX_NODES:
        raise TooManyNodes(f"there are {MAX_NODES} nodes already")
    if sum(one.ip == new.ip for one in nodes) >= _MAX_NODES_PER_IP:
        raise TooManyNodes(f"{new.ip} has {_MAX_NODES_PER_IP} nodes already")
    for master in nodes:
        if not master.master and _can_replicate(new, master) and len(slaves_of(nodes, master.id)) < max_slaves:
            return (*nodes, replace(new, master=master.id))
    return (*nodes, new)


def _can_replicate(slave: ForeignNode, master: ForeignNode) -> bool:
    """Whether a node can be this master's slave. One that has a port for dumps exits if its master has none."""
    return slave.dumps is None or master.dumps is not None


def slaves_of(nodes: Nodes, master: str) -> Nodes:
    """The slaves of a node."""
    return tuple(one for one in nodes if one.master == master)


def remove(nodes: Nodes, gone: Collection[str]) -> Nodes:
    """Remove nodes by their ids. The first slave of a master replaces it, and gets its other slaves."""
    left = tuple(one for one in nodes if one.id not in gone)
    for dead in (one for one in nodes if one.id in gone and not one.master):
        if orphans := slaves_of(left, dead.id):
            heir = next((one for one in orphans if one.dumps is not None), orphans[0])
            left = tuple(_inherit(one, dead.id, heir.id) for one in left)
    return left


def _inherit(node: ForeignNode, dead: str, heir: str) -> ForeignNode:
    if node.id == heir:
        return replace(node, master="", owed="nominate_master", heir_of=dead)
    return replace(node, master=heir, owed="change_master") if node.master == dead else node


def mark_delivered(nodes: Nodes, done: Sequence[ForeignNode]) -> Nodes:
    """Clear the pending commands of these nodes, unless they have been given another one since."""
    return tuple(replace(one, owed="", heir_of="") if one in done else one for one in nodes)


def command_for(nodes: Nodes, node: ForeignNode) -> dict[str, str]:
    """A node's pending command."""
    if node.owed == "nominate_master":
        return {"cmd": node.owed, "node_id": node.heir_of}
    master = next(one for one in nodes if one.id == node.master)
    return {"cmd": "change_master", "master_addr": address(master.ip, master.publishes)}


def address(ip: str, port: int) -> str:
    """An address with its port, as ZeroMQ reads it."""
    return f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}"
