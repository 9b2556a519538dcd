"""Answers the existing system's messages, whichever socket they come on."""

from __future__ import annotations

import socket
from collections.abc import Callable, Mapping, Sequence

import trio

from l2sync.bridge.coordinator.base import View
from l2sync.bridge.links.base import Caller
from l2sync.client.trio_client import TrioClient

from . import own_hosts
from .announcement import announce, others
from .commands import Commands, answer, answer_client, answer_node
from .foreign_nodes import ForeignNodes
from .health_checker import EVERY_S, NodeHealthChecker
from .node_table import NodeTable
from .plain_socket import Answer, PlainSocket
from .roles import MOST_SLAVES
from .values import Values
from .zmtp import Message


class Overlord:
    """``view``: what the coordinator knows. ``zookeeper``: its servers, if there are any.

    ``own_agent`` is for its own work, so that clients can't hold that up.
    """

    def __init__(
        self,
        agent: TrioClient,
        view: Callable[[], View] = View,
        zookeeper: Sequence[str] = (),
        most_slaves: int = MOST_SLAVES,
        look_s: float = EVERY_S,
        own_agent: TrioClient | None = None,
    ) -> None:
        self._addresses: Sequence[str] = ()
        """Where this host answers foreign clients."""
        self._agent, self._view = agent, view
        self._own_agent = own_agent or agent
        self._zookeeper = ",".join(zookeeper)
        self._nodes = ForeignNodes(NodeTable(agent), zookeeper, most_slaves)
        self._keeper = NodeHealthChecker(self._own_agent, NodeTable(self._own_agent), look_s)
        values = Values(agent)
        self._for_nodes: Commands = {"connect": self._nodes.connect, "die": self._nodes.leave}
        self._for_clients: Commands = {
            "get": values.get,
            "set": values.set,
            "state": self._state,
            "get_overlords": self._get_overlords,
            "overlord_state": self._overlord_state,
        }
        self._for_hosts: Commands = {**self._for_clients, "connect": self._connect}

    async def serve_clients(
        self, sockets: Sequence[socket.socket], reached: Sequence[str], here: Sequence[str] = ()
    ) -> None:
        """Answer foreign clients on these sockets until cancelled.

        ``reached``: the addresses at which all hosts reach them. ``here``: those that only this host can use.
        """
        if sockets:
            self._addresses = [*reached, *here]
            async with trio.open_nursery() as nursery:
                nursery.start_soon(announce, self._own_agent, reached)
                await self._serve(sockets, self._answer_foreign_client)

    async def serve_nodes(self, sockets: Sequence[socket.socket]) -> None:
        """Answer foreign nodes on these sockets, and look after them, until cancelled."""
        if sockets:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._keeper.run)
                await self._serve(sockets, self._answer_foreign_node)

    async def _serve(self, sockets: Sequence[socket.socket], answer: Answer) -> None:
        async with trio.open_nursery() as nursery:
            for one in sockets:
                nursery.start_soon(PlainSocket(answer).serve, one)

    async def answer(self, message: bytes, caller: Caller) -> bytes:
        """Answer a host or a client that has the cluster's key. There is always an answer."""
        return await answer(message, caller, self._for_hosts)

    async def _answer_foreign_client(self, message: Message, caller: Caller) -> Message | None:
        """Answer a message on a socket for foreign clients."""
        return await answer_client(message, caller, self._for_clients)

    async def _answer_foreign_node(self, message: Message, caller: Caller) -> Message | None:
        """Answer a message on a socket for foreign nodes; None: it needs none."""
        return await answer_node(message, caller, self._for_nodes)

    async def _connect(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        return own_hosts.role_of(own_hosts.decode_host_connect(message), self._view(), self._zookeeper)

    async def _state(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        """The nodes. Strangers are told nothing of our hosts."""
        found = [*(own_hosts.state(self._view()) if caller.own else ()), *await self._nodes.state()]
        return {"state": found} if found else {}

    async def _get_overlords(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        return {"overlords": await self._overlords(caller)}

    async def _overlord_state(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        return {"overlord_state": [{"overlord_id": one, "is_running": True} for one in await self._overlords(caller)]}

    async def _overlords(self, caller: Caller) -> list[str]:
        """Where this caller gets answers, now that some hosts may be away."""
        if caller.own:
            return own_hosts.addresses(self._view())
        return [*self._addresses, *await others(self._agent)]
