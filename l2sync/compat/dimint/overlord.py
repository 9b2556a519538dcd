"""The DiMint overlord: its command tables, and the sockets that serve them."""

from __future__ import annotations

import socket
from collections.abc import Callable, Mapping, Sequence

import trio

from l2sync.bridge.coordinator.base import View
from l2sync.bridge.links.base import Caller
from l2sync.client.trio_client import TrioClient

from . import own_hosts
from .announcement import announce, other_overlords
from .commands import Commands, dispatch, handle_client_message, handle_node_message
from .foreign_nodes import ForeignNodes
from .health_checker import CHECK_INTERVAL_S, NodeHealthChecker
from .node_table import NodeTable
from .plain_socket import MessageHandler, PlainSocket
from .roles import MAX_SLAVES
from .values import KeyValueStore
from .zmtp import Message


class Overlord:
    """A DiMint overlord for nodes, unauthenticated clients, and programs with a key of the cluster.

    ``view`` returns the coordinator's view. ``zookeeper``: its servers, if any. ``own_agent`` is for background work,
    so that clients can't delay that.
    """

    def __init__(
        self,
        agent: TrioClient,
        view: Callable[[], View],
        zookeeper: Sequence[str] = (),
        max_slaves: int = MAX_SLAVES,
        check_interval_s: float = CHECK_INTERVAL_S,
        own_agent: TrioClient | None = None,
    ) -> None:
        self._addresses: Sequence[str] = ()
        """Where this host answers foreign clients."""
        self._agent, self._view = agent, view
        self._own_agent = own_agent or agent
        self._zookeeper = ",".join(zookeeper)
        self._nodes = ForeignNodes(NodeTable(agent), zookeeper, max_slaves)
        self._health_checker = NodeHealthChecker(self._own_agent, NodeTable(self._own_agent), check_interval_s)
        values = KeyValueStore(agent)
        self._node_commands: Commands = {"connect": self._nodes.connect, "die": self._nodes.leave}
        self._client_commands: Commands = {
            "get": values.get,
            "set": values.set,
            "state": self._state,
            "get_overlords": self._get_overlords,
            "overlord_state": self._overlord_state,
        }
        self._host_commands: Commands = {**self._client_commands, "connect": self._connect}

    async def serve_clients(
        self, sockets: Sequence[socket.socket], public: Sequence[str], local: Sequence[str] = ()
    ) -> None:
        """Answer foreign clients on these sockets until cancelled.

        ``public``: the addresses at which all hosts reach them. ``local``: those that only this host can use.
        """
        if sockets:
            self._addresses = [*public, *local]
            async with trio.open_nursery() as nursery:
                nursery.start_soon(announce, self._own_agent, public)
                await self._serve(sockets, self._handle_foreign_client)

    async def serve_nodes(self, sockets: Sequence[socket.socket]) -> None:
        """Serve DiMint nodes on these sockets, and check their health, until cancelled."""
        if sockets:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._health_checker.run)
                await self._serve(sockets, self._handle_foreign_node)

    async def _serve(self, sockets: Sequence[socket.socket], handler: MessageHandler) -> None:
        async with trio.open_nursery() as nursery:
            for one in sockets:
                nursery.start_soon(PlainSocket(handler).serve, one)

    async def handle_json(self, message: bytes, caller: Caller) -> bytes:
        """Answer a host or a client that has the cluster's key. There is always an answer."""
        return await dispatch(message, caller, self._host_commands)

    async def _handle_foreign_client(self, message: Message, caller: Caller) -> Message | None:
        """Answer a message on a socket for foreign clients."""
        return await handle_client_message(message, caller, self._client_commands)

    async def _handle_foreign_node(self, message: Message, caller: Caller) -> Message | None:
        """Answer a message on a socket for foreign nodes; None: it needs none."""
        return await handle_node_message(message, caller, self._node_commands)

    async def _connect(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        return own_hosts.role_of(own_hosts.decode_host_connect(message), self._view(), self._zookeeper)

    async def _state(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        """The state of all nodes. Unauthenticated callers don't see l2sync's own hosts."""
        states = [*(own_hosts.state(self._view()) if caller.own else ()), *await self._nodes.state()]
        return {"state": states} if states else {}

    async def _get_overlords(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        return {"overlords": await self._overlords(caller)}

    async def _overlord_state(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        return {"overlord_state": [{"overlord_id": one, "is_running": True} for one in await self._overlords(caller)]}

    async def _overlords(self, caller: Caller) -> list[str]:
        """The addresses of the live overlords that this caller can use."""
        if caller.own:
            return own_hosts.addresses(self._view())
        return [*self._addresses, *await other_overlords(self._agent)]
