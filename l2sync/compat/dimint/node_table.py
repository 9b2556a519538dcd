"""The table of DiMint nodes, which all overlords share as a setting of the quorum."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from l2sync.client.errors import RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.schema.dimint_settings import NODES, decode_nodes
from l2sync.schema.quorum import GetSettingQuery, SetSettingQuery, SettingInfo, SettingsInfo, SettingsQuery

from .roles import Nodes

_MAX_ATTEMPTS = 20


class NodeTable:
    """Reads and changes the nodes through this host's agent. All methods raise RequestFailed and NoAgent."""

    def __init__(self, agent: TrioClient) -> None:
        self._agent = agent
        self._revision: int | None = None

    async def read(self) -> Nodes:
        """All nodes."""
        return _nodes(await self._agent.ask(GetSettingQuery(NODES), SettingInfo))

    async def wait_changed(self, within_s: float) -> None:
        """Wait until a setting has changed since the last call, or for this time."""
        query = SettingsQuery(NODES, self._revision, within_s if self._revision is not None else 0)
        self._revision = (await self._agent.ask(query, SettingsInfo)).revision

    async def update(self, transform: Callable[[Nodes], Nodes]) -> Nodes:
        """Compare and swap the nodes; returns them. ``transform`` is called again if another overlord was faster."""
        for _ in range(_MAX_ATTEMPTS):
            setting = await self._agent.ask(GetSettingQuery(NODES), SettingInfo)
            before = _nodes(setting)
            if (nodes := transform(before)) == before:
                return nodes
            value = msgspec.json.encode(nodes) if nodes else None
            try:
                await self._agent.ask(SetSettingQuery(NODES, value, setting.version), SettingInfo)
                return nodes
            except RequestFailed as error:
                if error.code != "changed":
                    raise
        raise RequestFailed("busy", "other nodes connect all the time; try again")


def _nodes(setting: SettingInfo) -> Nodes:
    if not setting.version:
        return ()
    try:
        nodes: Nodes = decode_nodes(setting.value)
        return nodes
    except msgspec.DecodeError as error:
        raise RequestFailed("unknown", f"{NODES} is in an unknown form: {error}") from None
