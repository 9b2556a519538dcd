"""Gives nodes of the existing system their roles. They get nothing else of ours."""

from __future__ import annotations

import secrets
import socket
from collections.abc import Iterator, Mapping, Sequence

from l2sync.base.addresses import is_ip, is_loopback, plain_address
from l2sync.bridge.links.base import Caller
from l2sync.schema.dimint_settings import ForeignNode

from .messages import UNAVAILABLE, WRONG, Refusal, decode_connect, decode_leave, encode
from .node_table import NodeTable
from .push import push
from .roles import MOST_SLAVES, Full, Nodes, address, admit, remove

_ID_BYTES = 20
_END_S = 2.0


class ForeignNodes:
    """Answers them. ``zookeeper``: the servers at which they can register."""

    def __init__(self, table: NodeTable, zookeeper: Sequence[str] = (), most_slaves: int = MOST_SLAVES) -> None:
        self._table = table
        self._zookeeper = ",".join(zookeeper)
        self._most_slaves = most_slaves

    async def connect(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        """Admit a node, and tell it its role."""
        asked = decode_connect(message)
        if asked.transfer_port is None and asked.transfer_addr is None:
            raise Refusal(WRONG, "transfer_port is missing")
        if not _is_theirs(asked.ip, caller.address):
            # Or else strangers could have this host connect to any other one.
            raise Refusal(WRONG, f"ip: {asked.ip[:64]!r} is not {caller.address}, from where you connect")
        ip = str(plain_address(asked.ip))
        ports = asked.cmd_receive_port, asked.push_to_slave_port, asked.receive_slave_port
        new = ForeignNode(secrets.token_hex(_ID_BYTES), ip, *ports)
        try:
            nodes = await self._table.change(lambda nodes: admit(nodes, new, self._most_slaves))
        except Full as error:
            raise Refusal(UNAVAILABLE, str(error)) from None
        return self._answer(nodes, new.id)

    def _answer(self, nodes: Nodes, id_: str) -> dict[str, object]:
        """The role of a node. Those of the written protocol know neither dumps nor ``tcp://`` in addresses."""
        by_id = {one.id: one for one in nodes}
        node = by_id[id_]
        told = {"node_id": id_, "value": 0, "zookeeper_hosts": self._zookeeper}
        if not node.master:
            return {**told, "role": "master"}
        master = by_id[node.master]
        hears = address(master.ip, master.publishes)
        if node.dumps is None or master.dumps is None:
            return {**told, "role": "slave", "master_addr": hears}
        dumps = f"tcp://{address(master.ip, master.dumps)}"
        return {**told, "role": "slave", "master_addr": f"tcp://{hears}", "master_receive_addr": dumps}

    async def leave(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        """Take a node off the list, and tell it that it can end."""
        asked = decode_leave(message)
        leaving: list[ForeignNode] = []

        def without(nodes: Nodes) -> Nodes:
            leaving[:] = [one for one in nodes if _is_meant(one, asked.node_id, asked.src_node, caller.address)]
            return remove(nodes, [one.id for one in leaving])

        await self._table.change(without)
        for one in leaving:
            told = {"cmd": "die", "src_node_id": asked.node_id, "src_node": asked.src_node, "result": "complete"}
            await push(one.ip, one.commands, (asked.node_id.encode(), encode(told)), _END_S)
        return {}

    async def state(self) -> Iterator[dict[str, object]]:
        """What clients see of all nodes."""
        return (_shown(one) for one in await self._table.read())


def _shown(node: ForeignNode) -> dict[str, object]:
    if node.master:
        return {"node_id": node.id, "role": "slave", "master_node_id": node.master, "is_running": True}
    return {"node_id": node.id, "role": "master", "is_running": True}


def _is_meant(node: ForeignNode, id_: str, place: str, caller: str) -> bool:
    """Whether a node that is about to end is this one. One that was nominated calls itself by the id of another."""
    told = f"tcp://{address(node.ip, node.commands)}"
    return _is_theirs(node.ip, caller) and (place == told if place else node.id == id_)


def _is_theirs(ip: str, caller: str) -> bool:
    """Whether the caller has this address. A program of this host may use any of its addresses."""
    if not is_ip(ip):
        return False
    if plain_address(ip) == plain_address(caller):
        return True
    return is_loopback(caller) and _is_ours(ip)


def _is_ours(ip: str) -> bool:
    with socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        try:
            any_socket.bind((ip, 0))
        except OSError:
            return False
    return True
