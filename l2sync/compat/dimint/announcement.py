"""Publishes, as a setting of the quorum, where this overlord serves DiMint clients."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

import msgspec
import trio

from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.schema.dimint_settings import OVERLORD, decode_addresses
from l2sync.schema.quorum import GetSettingQuery, SetSettingQuery, SettingInfo, SettingsInfo, SettingsQuery
from l2sync.schema.requests import StatusQuery
from l2sync.schema.status import Status

_RETRY_DELAY_S = 30
_REFRESH_INTERVAL_S = 600
"""How often the setting is checked, and restored if needed."""


async def announce(agent: TrioClient, addresses: Sequence[str]) -> None:
    """Keep the setting with this host's addresses right until cancelled. Then delete it, if that can be done soon."""
    name = ""
    try:
        while True:
            try:
                name = OVERLORD + (await agent.ask(StatusQuery(), Status)).node.name
                value = msgspec.json.encode(addresses)
                if (await agent.ask(GetSettingQuery(name), SettingInfo)).value != value:
                    await agent.ask(SetSettingQuery(name, value), SettingInfo)
                await trio.sleep(_REFRESH_INTERVAL_S)
            except AgentError:  # there may be no quorum yet
                await trio.sleep(_RETRY_DELAY_S)
    finally:
        with trio.move_on_after(1, shield=True), contextlib.suppress(AgentError):
            if name:
                await agent.ask(SetSettingQuery(name, None), SettingInfo)


async def other_overlords(agent: TrioClient) -> list[str]:
    """The addresses of the other overlords whose hosts are online. Raises RequestFailed, NoAgent."""
    reply = await agent.ask(SettingsQuery(OVERLORD), SettingsInfo)
    status = await agent.ask(StatusQuery(), Status)
    online = {one.name for one in status.peers if one.state == "online"}
    addresses: list[str] = []
    for one in reply.settings:
        if one.name.removeprefix(OVERLORD) in online:
            with contextlib.suppress(msgspec.DecodeError):  # a later version may have written it
                addresses += decode_addresses(one.value)
    return addresses
