"""Storage of batu's host records in quorum settings: addresses, descriptions and registered hosts."""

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

_MAX_ATTEMPTS = 20


class KnownHosts(msgspec.Struct, frozen=True):
    """All host records. ``registered`` is keyed by address, oldest first; the others by node name."""

    addresses: dict[str, str] = {}
    described: dict[str, dict[str, Any]] = {}
    registered: dict[str, RegisteredHost] = {}


class HostStore:
    """Reads and writes host records through the local agent. All methods raise RequestFailed and NoAgent."""

    def __init__(self, agent: TrioClient) -> None:
        self._agent = agent

    async def all(self) -> KnownHosts:
        """All host records. Settings that this version can't decode are skipped."""
        addresses, described, registered = [await self._with_prefix(prefix) for prefix in (ADDRESS, DESCRIPTION, HOST)]
        hosts = sorted(((name, host) for name, setting in registered.items() if (host := _host(setting))), key=_number)
        return KnownHosts(
            {name: _text(setting) or name for name, setting in addresses.items()},
            {name: _description(setting) for name, setting in described.items()},
            dict(hosts),
        )

    async def _with_prefix(self, prefix: str) -> dict[str, SettingInfo]:
        found = await self._agent.ask(SettingsQuery(prefix), SettingsInfo)
        return {setting.name.removeprefix(prefix): setting for setting in found.settings}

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
        """A node's description."""
        return _description(await self._agent.ask(GetSettingQuery(DESCRIPTION + node), SettingInfo))

    async def describe(self, node: str, text: str) -> None:
        """Replace a node's description by this JSON text. Code ``failed``: it is not an object."""
        await self._agent.ask(SetSettingQuery(DESCRIPTION + node, text.encode()), SettingInfo)

    async def is_registered(self, address: str) -> bool:
        return bool((await self._agent.ask(GetSettingQuery(HOST + address), SettingInfo)).version)

    async def register(self, address: str, config: str | None) -> None:
        """Register a host. If it is registered already, only its ``config`` changes; None: not even that."""
        for _ in range(_MAX_ATTEMPTS):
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
        raise RequestFailed("failed", f"{address} keeps being changed by other requests; try again")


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


def _description(setting: SettingInfo) -> dict[str, Any]:
    try:
        return decode_description(setting.value)
    except msgspec.DecodeError:
        return {}
