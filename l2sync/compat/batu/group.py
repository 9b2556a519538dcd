"""batu's host group: the cluster's nodes and the registered hosts. Its master is the quorum's."""

from __future__ import annotations

import json
from ipaddress import ip_address
from typing import Any

from l2sync.client.trio_client import TrioClient
from l2sync.schema.batu_settings import RegisteredHost
from l2sync.schema.quorum import QuorumInfo, QuorumStatusQuery
from l2sync.schema.requests import StatusQuery
from l2sync.schema.status import Status

from .arguments import BatuError, read_json
from .hosts import HostStore, KnownHosts
from .responses import timestamp

_MAX_CONFIG_BYTES = 4096
_NODE_ID_BASE = 2**30
"""The ids of nodes are above this number, those of registered hosts below it. Clients may have 32 bits for them."""


class Group:
    """Queries and changes the host group. All methods raise RequestFailed and NoAgent."""

    def __init__(self, agent: TrioClient) -> None:
        self._agent = agent
        self._hosts = HostStore(agent)

    async def description(self) -> dict[str, Any]:
        """This host's description."""
        me = (await self._status()).node.name
        return _with_defaults(me, await self._hosts.description(me) if has_quorum(await self._quorum()) else {})

    async def members(self, own_address: str) -> dict[str, Any]:
        """The master's address, and all other hosts. ``own_address``: this host, as the client knows it."""
        status, quorum = await self._status(), await self._quorum()
        me, master = status.node.name, quorum.master or status.node.name
        nodes = {host.name: (host.id, host.since) for host in status.peers} | {
            me: (status.node.id or 0, status.node.since)
        }
        known = await self._hosts.all() if has_quorum(quorum) else KnownHosts()
        addresses = {name: name for name in nodes} | known.addresses | {me: own_address}
        rows = [_row(address, host) for address, host in known.registered.items() if address not in addresses.values()]
        for name, (number, since) in nodes.items():
            if name != master:
                registered = known.registered.get(addresses[name])
                text = (
                    registered.config if registered else json.dumps(_with_defaults(name, known.described.get(name, {})))
                )
                rows.append(
                    _row(addresses[name], RegisteredHost(since * 1000, since * 1000, text, _NODE_ID_BASE + number))
                )
        return {"master": addresses.get(master) or await self._hosts.address(master), "members": rows, "member": rows}

    async def master(self) -> str:
        """The master's address. Raises Refusal if this host is the master, or if there is none."""
        quorum = await self._quorum()
        if quorum.role == "master" or not has_quorum(quorum):
            raise BatuError("Host Type is Not slave.", 401)
        if quorum.master is None:
            raise BatuError("not join group", 401)
        return await self._hosts.address(quorum.master)

    async def require_master(self) -> None:
        """Raises Refusal if this host is not the master."""
        if (await self._quorum()).role != "master":
            raise BatuError("Host Type is Not Master.", 401)

    async def register(self, address: str, own_address: str, config: str | None) -> None:
        """Register the host at this address, or change its ``config`` (a JSON text). Raises Refusal.

        A host that asks itself is a node, and so a member already. Only its description changes.
        """
        if config is not None and len(config.encode()) > _MAX_CONFIG_BYTES:
            raise BatuError(f"config has more than {_MAX_CONFIG_BYTES} bytes")
        if not _is_this_host(address, own_address):
            await self._hosts.register(address, config)
        elif config is not None:
            if not isinstance(read_json(config), dict):
                raise BatuError('config is no JSON object, such as {"nickname": "the big one"}')
            await self._hosts.describe((await self._status()).node.name, config)

    async def update(self, address: str, own_address: str, config: str) -> None:
        """Change the ``config`` of a registered host. Raises Refusal if it is not registered."""
        if not _is_this_host(address, own_address) and not await self._hosts.is_registered(address):
            raise BatuError(f"{address} is not in the group: it has to join first", 404)
        await self.register(address, own_address, config)

    async def _status(self) -> Status:
        return await self._agent.ask(StatusQuery(), Status)

    async def _quorum(self) -> QuorumInfo:
        return await self._agent.ask(QuorumStatusQuery(), QuorumInfo)


def has_quorum(quorum: QuorumInfo) -> bool:
    """Whether this host knows a quorum, and so has settings."""
    return quorum.role != "none" or quorum.master is not None


def _is_this_host(address: str, own_address: str) -> bool:
    return address == own_address or ip_address(address).is_loopback


def _with_defaults(node: str, description: dict[str, Any]) -> dict[str, Any]:
    """A node's description with batu's default fields. The nickname defaults to the node's name."""
    return {"nickname": node, "discript": "", "batu": True, **description}


def _row(address: str, host: RegisteredHost) -> dict[str, Any]:
    times = {"createdAt": timestamp(host.created_ms), "updatedAt": timestamp(host.updated_ms)}
    return {"id": host.number, "address": address, "config": host.config, **times}
