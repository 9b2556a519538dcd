"""Overlords of ours with real sockets, and without agents and a network between them."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import trio

from l2sync.bridge.coordinator.base import View
from l2sync.compat.dimint.overlord import Overlord
from l2sync.compat.dimint.push import push
from l2sync.schema.dimint_settings import NODES, ForeignNode, decode_nodes
from l2sync.schema.quorum import GetSettingQuery
from l2sync.schema.status import NodeInfo, PeerInfo, Status
from tests.unit.workloads.quorum_settings import QuorumSettings


class Host:
    """A host with an overlord. All hosts of a site have the same quorum."""

    def __init__(self, name: str, others: list[Host], **settings: Any) -> None:
        self.name, self.others = name, others
        self.agent = QuorumSettings()
        if others:
            self.agent.state, self.agent.locks = others[0].agent.state, others[0].agent.locks
        self.settings = settings
        self.clients = self.nodes = 0
        """The ports."""
        self.running = trio.CancelScope()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run an overlord until it is stopped. It always has the same ports."""
        listeners = [_listen(self.clients), _listen(self.nodes)]
        self.clients, self.nodes = (one.getsockname()[1] for one in listeners)
        overlord = Overlord(self.agent, View, **self.settings)
        with trio.CancelScope() as self.running:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(overlord.serve_clients, listeners[:1], [f"127.0.0.1:{self.clients}"])
                nursery.start_soon(overlord.serve_nodes, listeners[1:])
                task_status.started()

    def see(self) -> None:
        """Let the agent know which of the others are there."""
        peers = [PeerInfo(2, one.name, "offline" if one.running.cancel_called else "online") for one in self.others]
        self.agent.status = Status(NodeInfo(1, self.name), tuple(peers))


def _listen(port: int) -> socket.socket:
    listener = socket.socket()
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    listener.bind(("127.0.0.1", port))
    listener.listen(100)
    return listener


class Site:
    """Overlords that have the same quorum."""

    def __init__(self, hosts: list[Host], nursery: trio.Nursery) -> None:
        self.hosts, self._nursery = hosts, nursery

    async def start(self, host: Host) -> None:
        """Start an overlord, also again."""
        await self._nursery.start(host.run)
        self._see()

    async def stop(self, host: Host) -> None:
        """Stop an overlord, as if its host had failed."""
        host.running.cancel()
        self._see()

    def _see(self) -> None:
        for host in self.hosts:
            host.see()

    def nodes(self) -> tuple[ForeignNode, ...]:
        """The nodes as all overlords know them."""
        nodes: tuple[ForeignNode, ...] = decode_nodes(self.value(NODES) or b"[]")
        return nodes

    def value(self, setting: str) -> bytes | None:
        """A setting of the quorum; None: there is none."""
        found = self.hosts[0].agent.answer(GetSettingQuery(setting))
        return found.value if found.version else None

    async def until_all_are_reached(self) -> None:
        """Wait until the overlords know no node that has gone, if there are any overlords."""
        while not all(host.running.cancel_called for host in self.hosts):
            if all([await push(one.ip, one.commands, None, 60) for one in self.nodes()]):
                return
            await trio.sleep(0.02)


@asynccontextmanager
async def overlords(*names: str, **settings: Any) -> AsyncIterator[Site]:
    """Overlords at these hosts."""
    hosts: list[Host] = []
    for name in names:
        hosts.append(Host(name, hosts[:], **settings))
    for host in hosts:
        host.others = [one for one in hosts if one is not host]
    async with trio.open_nursery() as nursery:
        site = Site(hosts, nursery)
        for host in hosts:
            await site.start(host)
        yield site
        nursery.cancel_scope.cancel()
