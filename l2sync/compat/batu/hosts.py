"""What hosts have said of themselves, and the hosts that have registered. Both are settings of the quorum."""

from __future__ import annotations

import time
from typing import Any
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from l2sync.client.errors import RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.schema.batu_settings import ADDRESS, DESCRIPTION, HOST, RegisteredHost, decode_description, decode_host
from l2sync.schema.quorum import GetSettingQuery, SetSettingQuery, SettingInfo, SettingsInfo, SettingsQuery

_ATTEMPTS = 20


class KnownHosts(msgspec.Struct, frozen=True):
    """What is known of hosts. ``registered`` is by address, first one first; the others are by the names of nodes."""

    addresses: dict[str, str] = {}
    described: dict[str, dict[str, Any]] = {}
    registered: dict[str, RegisteredHost] = {}


class HostStore:
    """Reads and changes these settings through this host's agent. All methods raise RequestFailed and NoAgent."""

    def __init__(self, agent: TrioClient) -> None:
        self._agent = agent

    async def all(self) -> KnownHosts:
        """All of them. Settings that this version does not understand are left out."""
        addresses, described, registered = [await self._below(prefix) for prefix in (ADDRESS, DESCRIPTION, HOST)]
        hosts = sorted(((name, host) for name, one in registered.items() if (host := _host(one))), key=_number)
        return KnownHosts(
            {name: _text(one) or name for name, one in addresses.items()},
            {name: _object(one) for name, one in described.items()},
            dict(hosts),
        )

    async def _below(self, prefix: str) -> dict[str, SettingInfo]:
        found = await self._agent.ask(SettingsQuery(prefix), SettingsInfo)
        return {one.name.removeprefix(prefix): one for one in found.settings}

    async def address(self, member: str) -> str:
        """The address of a node, or of a member of the quorum at a URL. A node without one is called by its name."""
        if "://" in member:
            return urlsplit(member).hostname or member
        return _text(await self._agent.ask(GetSettingQuery(ADDRESS + member), SettingInfo)) or member

    async def set_address(self, node: str, address: str | None) -> None:
        """Set the address of a node; None: it has none that others can use."""
        if await self.address(node) != (address or node):
            value = address.encode() if address else None
            await self._agent.ask(SetSettingQuery(ADDRESS + node, value), SettingInfo)

    async def description(self, node: str) -> dict[str, Any]:
        """What a node says of itself."""
        return _object(await self._agent.ask(GetSettingQuery(DESCRIPTION + node), SettingInfo))

    async def describe(self, node: str, text: str) -> None:
        """Replace what a node says of itself by this JSON text. Code ``failed``: it is no object."""
        await self._agent.ask(SetSettingQuery(DESCRIPTION + node, text.encode()), SettingInfo)

    async def is_registered(self, address: str) -> bool:
        return bool((await self._agent.ask(GetSettingQuery(HOST + address), SettingInfo)).version)

    async def register(self, address: str, config: str | None) -> None:
        """Register a host. If it is registered already, only its ``config`` changes; None: not even that."""
        for _ in range(_ATTEMPTS):
            before = await self._agent.ask(GetSettingQuery(HOST + address), SettingInfo)
            now = time.time_ns() // 1_000_000
            host = _host(before) or RegisteredHost(now, now)
            if before.version and config in (None, host.config):
                return
            host = replace(host, updated_ms=now, config=config or host.config)
            try:
                query = SetSettingQuery(HOST + address, msgspec.json.encode(host), before.version)
                await self._agent.ask(query, SettingInfo)
                return
            except RequestFailed as error:
                if error.code != "changed":
                    raise
        raise RequestFailed("failed", f"{address} is changed by others all the time; try again")


def _text(setting: SettingInfo) -> str:
    return setting.value.decode(errors="replace")


def _host(setting: SettingInfo) -> RegisteredHost | None:
    """The host in a setting, with its number. Versions are never used twice, so the first one is its number."""
    try:
        host = decode_host(setting.value)
    except msgspec.DecodeError:
        return None
    return replace(host, number=host.number or setting.version)


def _number(host: tuple[str, RegisteredHost]) -> int:
    return host[1].number


def _object(setting: SettingInfo) -> dict[str, Any]:
    try:
        return decode_description(setting.value)
    except msgspec.DecodeError:
        return {}
