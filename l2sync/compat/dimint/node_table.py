"""The foreign nodes, as all overlords know them: a setting of the quorum."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from l2sync.client.errors import RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.schema.dimint_settings import NODES, decode_nodes
from l2sync.schema.quorum import GetSettingQuery, SetSettingQuery, SettingInfo, SettingsInfo, SettingsQuery

from .roles import Nodes

_ATTEMPTS = 20


class NodeTable:
    """Reads and changes the nodes through this host's agent. All methods raise RequestFailed and NoAgent."""

    def __init__(self, agent: TrioClient) -> None:
        self._agent = agent
        self._revision: int | None = None

    async def read(self) -> Nodes:
        """All nodes."""
        return _nodes(await self._agent.ask(GetSettingQuery(NODES), SettingInfo))

    async def changed(self, within_s: float) -> None:
        """Wait until a setting has changed since the last call, or for this time."""
        query = SettingsQuery(NODES, self._revision, within_s if self._revision is not None else 0)
        self._revision = (await self._agent.ask(query, SettingsInfo)).revision

    async def change(self, how: Callable[[Nodes], Nodes]) -> Nodes:
        """Change the nodes; returns them. ``how`` is called again if another overlord was faster."""
        for _ in range(_ATTEMPTS):
            found = await self._agent.ask(GetSettingQuery(NODES), SettingInfo)
            before = _nodes(found)
            if (nodes := how(before)) == before:
                return nodes
            value = msgspec.json.encode(nodes) if nodes else None
            try:
                await self._agent.ask(SetSettingQuery(NODES, value, found.version), SettingInfo)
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
