"""The group of the management API: nodes of the cluster, and registered hosts. Its master is the quorum's."""

from __future__ import annotations

import json
from ipaddress import ip_address
from typing import Any

from l2sync.client.trio_client import TrioClient
from l2sync.schema.batu_settings import RegisteredHost
from l2sync.schema.quorum import QuorumInfo, QuorumStatusQuery
from l2sync.schema.requests import StatusQuery
from l2sync.schema.status import Status

from .answers import timestamp
from .arguments import Refusal, read_json
from .hosts import HostStore, KnownHosts

_MAX_CONFIG = 4096
_NODES = 2**30
"""The ids of nodes are above this number, those of registered hosts below it. Clients may have 32 bits for them."""


class Group:
    """Answers what clients ask of the group. All methods raise RequestFailed and NoAgent."""

    def __init__(self, agent: TrioClient) -> None:
        self._agent = agent
        self._hosts = HostStore(agent)

    async def description(self) -> dict[str, Any]:
        """What this host says of itself."""
        me = (await self._status()).node.name
        return _described(me, await self._hosts.description(me) if has_quorum(await self._quorum()) else {})

    async def members(self, here: str) -> dict[str, Any]:
        """The master's address, and all other hosts. ``here``: the address of this host, as the client knows it."""
        status, quorum = await self._status(), await self._quorum()
        me, master = status.node.name, quorum.master or status.node.name
        nodes = {one.name: (one.id, one.since) for one in status.peers} | {me: (status.node.id or 0, status.node.since)}
        known = await self._hosts.all() if has_quorum(quorum) else KnownHosts()
        addresses = {name: name for name in nodes} | known.addresses | {me: here}
        rows = [_row(address, one) for address, one in known.registered.items() if address not in addresses.values()]
        for name, (number, since) in nodes.items():
            if name != master:
                itself = known.registered.get(addresses[name])
                text = itself.config if itself else json.dumps(_described(name, known.described.get(name, {})))
                rows.append(_row(addresses[name], RegisteredHost(since * 1000, since * 1000, text, _NODES + number)))
        return {"master": addresses.get(master) or await self._hosts.address(master), "members": rows, "member": rows}

    async def master(self) -> str:
        """The master's address. Raises Refusal if this host is the master, or if there is none."""
        quorum = await self._quorum()
        if quorum.role == "master" or not has_quorum(quorum):
            raise Refusal("Host Type is Not slave.", 401)
        if quorum.master is None:
            raise Refusal("not join group", 401)
        return await self._hosts.address(quorum.master)

    async def needs_master(self) -> None:
        """Raises Refusal if this host is not the master."""
        if (await self._quorum()).role != "master":
            raise Refusal("Host Type is Not Master.", 401)

    async def register(self, address: str, here: str, config: str | None) -> None:
        """Register the host at this address, or change its ``config`` (a JSON text). Raises Refusal.

        A host that asks itself is a node, and so a member already. Only what it says of itself changes.
        """
        if config is not None and len(config.encode()) > _MAX_CONFIG:
            raise Refusal(f"config has more than {_MAX_CONFIG} bytes")
        if not _is_this_host(address, here):
            await self._hosts.register(address, config)
        elif config is not None:
            if not isinstance(read_json(config), dict):
                raise Refusal('config is no JSON object, such as {"nickname": "the big one"}')
            await self._hosts.describe((await self._status()).node.name, config)

    async def update(self, address: str, here: str, config: str) -> None:
        """Change the ``config`` of a registered host. Raises Refusal if it is not registered."""
        if not _is_this_host(address, here) and not await self._hosts.is_registered(address):
            raise Refusal(f"{address} is not in the group: it has to join first", 404)
        await self.register(address, here, config)

    async def _status(self) -> Status:
        return await self._agent.ask(StatusQuery(), Status)

    async def _quorum(self) -> QuorumInfo:
        return await self._agent.ask(QuorumStatusQuery(), QuorumInfo)


def has_quorum(quorum: QuorumInfo) -> bool:
    """Whether this host knows a quorum, and so has settings."""
    return quorum.role != "none" or quorum.master is not None


def _is_this_host(address: str, here: str) -> bool:
    return address == here or ip_address(address).is_loopback


def _described(node: str, told: dict[str, Any]) -> dict[str, Any]:
    """What a node says of itself, with its name if it has given itself no other."""
    return {"nickname": node, "discript": "", "batu": True, **told}


def _row(address: str, host: RegisteredHost) -> dict[str, Any]:
    times = {"createdAt": timestamp(host.created_ms), "updatedAt": timestamp(host.updated_ms)}
    return {"id": host.number, "address": address, "config": host.config, **times}
