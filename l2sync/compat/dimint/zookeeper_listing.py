"""Shows this host to programs of the existing system that read ZooKeeper: where they look, and in their form.

Their overlords, if any run, would take our hosts for their own, and send keys to them. Then nothing is shown.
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
from l2sync.bridge.coordinator.base import Place
from l2sync.bridge.coordinator.registry import Unavailable
from l2sync.bridge.coordinator.zookeeper_client import ZookeeperClient
from l2sync.system.own_address import own_address
from l2sync.system.settings import split_address

_decode = json_decoder(dict[str, Any])
_AGAIN_S = 30.0
_OURS = "l2sync"
"""The field that only our entries have. Other programs ignore it."""


class ZookeeperListing:
    """``root``: the path below which the existing system keeps everything. ``clients``: where its clients reach us."""

    def __init__(self, client: ZookeeperClient, root: str, clients: Sequence[str] = ()) -> None:
        self._client, self._root, self._clients = client, root, list(_reached(clients))
        self._shown: Mapping[str, bytes] = {}
        self._due = -math.inf
        self._started = time.time()

    async def publish(self, here: Place, is_bridge: bool) -> None:
        """Make the entries right, if they may have become wrong. Never raises."""
        wanted = dict(self._entries(here, is_bridge))
        if wanted.keys() == self._shown.keys() and trio.current_time() < self._due:
            return
        self._due = trio.current_time() + _AGAIN_S
        with suppress(Unavailable, NoNodeError):
            if await self._others_rule():
                wanted = {}
            for path in self._shown.keys() - wanted.keys():
                with suppress(NoNodeError):
                    await self._client.ask(methodcaller("delete_async", path))
            for path, value in wanted.items():
                await self._make(path, value)
            self._shown = wanted

    async def _make(self, path: str, value: bytes) -> None:
        """Make an entry that ends with this session."""
        await self._client.make(path.rpartition("/")[0], b"")
        with suppress(NodeExistsError):
            await self._client.ask(lambda client: client.create_async(path, value, ephemeral=True))

    async def _others_rule(self) -> bool:
        """Whether an overlord of the existing system runs."""
        place = f"{self._root}/overlord/host_list"
        with suppress(NoNodeError):
            for name in await self._client.ask(lambda client: client.get_children_async(place)):
                with suppress(NoNodeError):
                    value, _ = await self._client.ask(methodcaller("get_async", f"{place}/{name}"))
                    if not _is_ours(value):
                        return True
        return False

    def _entries(self, here: Place, is_bridge: bool) -> Mapping[str, bytes]:
        own = sha1(here.name.encode(), usedforsecurity=False).hexdigest()
        process = {**self._process(), _OURS: msgspec.to_builtins(here)}
        found = {f"{self._root}/node/list/{own}": {**process, "key_count": 0}}
        found |= {f"{self._root}/overlord/host_list/{address}": process for address in self._clients}
        if is_bridge:
            found[f"{self._root}/node/role/{own}"] = {**_connect(here), _OURS: process[_OURS]}
        return {path: msgspec.json.encode(value) for path, value in found.items()}

    def _process(self) -> dict[str, Any]:
        """What the existing programs tell of themselves. Everybody can read it, so ours tells next to nothing."""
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


def _reached(addresses: Sequence[str]) -> Iterator[str]:
    """Where other hosts reach the sockets that listen at these addresses."""
    for host, port in map(split_address, addresses):
        if own := own_address([host]):
            yield f"[{own}]:{port}" if ":" in own else f"{own}:{port}"


def _connect(here: Place) -> dict[str, Any]:
    """The request of a master that stores no keys."""
    ip, _, port = (here.addresses[0] if here.addresses else ":0").rpartition(":")
    ports = dict.fromkeys(("cmd_receive_port", "transfer_port", "push_to_slave_port", "receive_slave_port"), int(port))
    return {"cmd": "connect", "ip": ip.strip("[]"), **ports, "enabled": True, "value": 0, "stored_key": []}


def _is_ours(value: bytes | None) -> bool:
    try:
        return _OURS in _decode(value or b"")
    except msgspec.DecodeError:
        return False
