"""Publishes this host in ZooKeeper, at the paths and in the format that DiMint programs read.

Nothing is published while a DiMint overlord runs: it would mistake our hosts for its nodes, and send them keys.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from hashlib import sha1
from operator import methodcaller
from typing import Any

import msgspec
import trio
from kazoo.exceptions import NodeExistsError, NoNodeError

from l2sync.base.decoders import json_decoder
from l2sync.bridge.coordinator.base import HostRecord
from l2sync.bridge.coordinator.registry import Unavailable
from l2sync.bridge.coordinator.zookeeper_client import ZookeeperClient
from l2sync.system.own_address import own_address
from l2sync.system.settings import split_address

_decode = json_decoder(dict[str, Any])
_REFRESH_INTERVAL_S = 30.0
_MARKER = "l2sync"
"""The field that only our entries have. Other programs ignore it."""


class ZookeeperListing:
    """This host's ephemeral znodes below DiMint's ``root``. ``clients``: where DiMint clients reach this host."""

    def __init__(self, client: ZookeeperClient, root: str, clients: Sequence[str] = ()) -> None:
        self._client, self._root, self._clients = client, root, clients
        self._published: Mapping[str, bytes] = {}
        self._due = -math.inf
        self._started = time.time()

    async def publish(self, here: HostRecord, is_bridge: bool) -> None:
        """Make the entries right, if they may have become wrong. Never raises."""
        wanted = dict(self._entries(here, is_bridge))
        if wanted.keys() == self._published.keys() and trio.current_time() < self._due:
            return
        self._due = trio.current_time() + _REFRESH_INTERVAL_S
        with suppress(Unavailable, NoNodeError):
            if await self._dimint_overlord_runs():
                wanted = {}
            for path in self._published.keys() - wanted.keys():
                with suppress(NoNodeError):
                    await self._client.call(methodcaller("delete_async", path))
            for path, value in wanted.items():
                await self._create(path, value)
            self._published = wanted

    async def _create(self, path: str, value: bytes) -> None:
        """Make an entry that ends with this session."""
        await self._client.ensure_node(path.rpartition("/")[0], b"")
        with suppress(NodeExistsError):
            await self._client.call(lambda client: client.create_async(path, value, ephemeral=True))

    async def _dimint_overlord_runs(self) -> bool:
        """Whether one of DiMint's own overlords runs."""
        parent = f"{self._root}/overlord/host_list"
        with suppress(NoNodeError):
            for name in await self._client.call(lambda client: client.get_children_async(parent)):
                with suppress(NoNodeError):
                    value, _ = await self._client.call(methodcaller("get_async", f"{parent}/{name}"))
                    if not _is_ours(value):
                        return True
        return False

    def _entries(self, here: HostRecord, is_bridge: bool) -> Mapping[str, bytes]:
        own = sha1(here.name.encode(), usedforsecurity=False).hexdigest()
        process = {**self._process(), _MARKER: msgspec.to_builtins(here)}
        entries = {f"{self._root}/node/list/{own}": {**process, "key_count": 0}}
        entries |= {
            f"{self._root}/overlord/host_list/{address}": process for address in _public_addresses(self._clients)
        }
        if is_bridge:
            entries[f"{self._root}/node/role/{own}"] = {**_connect(here), _MARKER: process[_MARKER]}
        return {path: msgspec.json.encode(value) for path, value in entries.items()}

    def _process(self) -> dict[str, Any]:
        """DiMint's process information. Everybody can read it, so it holds next to nothing real."""
        return {
            "cwd": "/",
            "name": "l2sync",
            "cmdline": ["l2sync", "gate"],
            "create_time": self._started,
            "cpu_percent": 0.0,
            "memory_percent": 0.0,
            "memory_info": [0] * 7,
            "is_running": True,
        }


def _public_addresses(addresses: Sequence[str]) -> Iterator[str]:
    """Where other hosts reach the sockets that listen at these addresses."""
    for host, port in map(split_address, addresses):
        if own := own_address([host]):
            yield f"[{own}]:{port}" if ":" in own else f"{own}:{port}"


def _connect(here: HostRecord) -> dict[str, Any]:
    """The request of a master that stores no keys."""
    ip, _, port = (here.addresses[0] if here.addresses else ":0").rpartition(":")
    ports = dict.fromkeys(("cmd_receive_port", "transfer_port", "push_to_slave_port", "receive_slave_port"), int(port))
    return {"cmd": "connect", "ip": ip.strip("[]"), **ports, "enabled": True, "value": 0, "stored_key": []}


def _is_ours(value: bytes | None) -> bool:
    try:
        return _MARKER in _decode(value or b"")
    except msgspec.DecodeError:
        return False
