"""Assigns DiMint nodes their roles, master or slave. They get no files and no frames."""

from __future__ import annotations

import secrets
import socket
from collections.abc import Iterator, Mapping, Sequence

import structlog

from l2sync.base.addresses import is_ip, is_loopback, plain_address
from l2sync.bridge.links.base import Caller
from l2sync.bridge.settings import NO_ZOOKEEPER
from l2sync.schema.dimint_settings import ForeignNode

from .messages import NOT_AVAILABLE, PARSE_ERROR, RequestError, decode_connect, decode_leave, encode
from .node_table import NodeTable
from .push import push
from .roles import MAX_SLAVES, Nodes, TooManyNodes, address, admit, remove

_ID_BYTES = 20
_PUSH_TIMEOUT_S = 2.0


class ForeignNodes:
    """The handlers of the nodes' commands `connect` and `die`. ``zookeeper``: the servers at which nodes register."""

    def __init__(self, table: NodeTable, zookeeper: Sequence[str] = (), max_slaves: int = MAX_SLAVES) -> None:
        self._table = table
        self._zookeeper = ",".join(zookeeper)
        self._max_slaves = max_slaves
        self._has_warned = False
        """Only the first node is logged, because anybody may connect."""

    async def connect(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        """Admit a node, and reply with its role."""
        request = decode_connect(message)
        if request.transfer_port is None and request.transfer_addr is None:
            raise RequestError(PARSE_ERROR, "transfer_port is missing")
        if not _is_callers_address(request.ip, caller.address):
            # Or else strangers could have this host connect to any other one.
            raise RequestError(PARSE_ERROR, f"ip: {request.ip[:64]!r} is not {caller.address}, from where you connect")
        ip = str(plain_address(request.ip))
        ports = request.cmd_receive_port, request.push_to_slave_port, request.receive_slave_port
        new = ForeignNode(secrets.token_hex(_ID_BYTES), ip, *ports)
        try:
            nodes = await self._table.update(lambda nodes: admit(nodes, new, self._max_slaves))
        except TooManyNodes as error:
            raise RequestError(NOT_AVAILABLE, str(error)) from None
        reply = self._role_reply(nodes, new.id)
        if not self._zookeeper:  # no error, because other implementations of a node may do without
            reply["warning"] = reason = f"{NO_ZOOKEEPER}; set zookeeper under [overlay] on the gate's host"
            if not self._has_warned:
                self._has_warned = True
                structlog.get_logger().warning("node_without_zookeeper", client=ip, reason=reason)
        return reply

    def _role_reply(self, nodes: Nodes, id_: str) -> dict[str, object]:
        """The reply with a node's role. Nodes that follow DiMint's specification know neither dumps nor ``tcp://``."""
        by_id = {one.id: one for one in nodes}
        node = by_id[id_]
        reply = {"node_id": id_, "value": 0, "zookeeper_hosts": self._zookeeper}
        if not node.master:
            return {**reply, "role": "master"}
        master = by_id[node.master]
        master_address = address(master.ip, master.publishes)
        if node.dumps is None or master.dumps is None:
            return {**reply, "role": "slave", "master_addr": master_address}
        dumps = f"tcp://{address(master.ip, master.dumps)}"
        return {**reply, "role": "slave", "master_addr": f"tcp://{master_address}", "master_receive_addr": dumps}

    async def leave(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        """Remove a node from the table, and send it the command to exit."""
        request = decode_leave(message)
        leaving: list[ForeignNode] = []

        def without(nodes: Nodes) -> Nodes:
            leaving[:] = [one for one in nodes if _matches(one, request.node_id, request.src_node, caller.address)]
            return remove(nodes, [one.id for one in leaving])

        await self._table.update(without)
        for one in leaving:
            command = {"cmd": "die", "src_node_id": request.node_id, "src_node": request.src_node, "result": "complete"}
            await push(one.ip, one.commands, (request.node_id.encode(), encode(command)), _PUSH_TIMEOUT_S)
        return {}

    async def state(self) -> Iterator[dict[str, object]]:
        """What clients see of all nodes."""
        return (_node_state(one) for one in await self._table.read())


def _node_state(node: ForeignNode) -> dict[str, object]:
    if node.master:
        return {"node_id": node.id, "role": "slave", "master_node_id": node.master, "is_running": True}
    return {"node_id": node.id, "role": "master", "is_running": True}


def _matches(node: ForeignNode, id_: str, src_node: str, caller: str) -> bool:
    """Whether a node that is about to end is this one. One that was nominated calls itself by the id of another."""
    endpoint = f"tcp://{address(node.ip, node.commands)}"
    return _is_callers_address(node.ip, caller) and (src_node == endpoint if src_node else node.id == id_)


def _is_callers_address(ip: str, caller: str) -> bool:
    """Whether the caller has this address. A program of this host may use any of its addresses."""
    if not is_ip(ip):
        return False
    if plain_address(ip) == plain_address(caller):
        return True
    return is_loopback(caller) and _is_local_address(ip)


def _is_local_address(ip: str) -> bool:
    with socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        try:
            any_socket.bind((ip, 0))
        except OSError:
            return False
    return True
