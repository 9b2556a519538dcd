"""Publishes this gate's IP address in a quorum setting. batu clients need addresses, and agents know only names."""

from __future__ import annotations

from collections.abc import Collection

import trio

from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.schema.requests import StatusQuery
from l2sync.schema.status import Status
from l2sync.system.own_address import own_address, wait_for_own_address

from .hosts import HostStore

_RETRY_DELAY_S = 30
_REFRESH_INTERVAL_S = 600
"""The address is read again after this time, because it may have changed."""


async def announce_address(agent: TrioClient, listen: Collection[str]) -> None:
    """Keep the setting with this node's address right. ``listen``: the IP addresses at which the gate listens."""
    hosts = HostStore(agent)
    while True:
        try:
            address = own_address(listen)
            await hosts.set_address((await agent.ask(StatusQuery(), Status)).node.name, address)
            with trio.move_on_after(_REFRESH_INTERVAL_S):
                if address is None:
                    await wait_for_own_address(listen)
                else:
                    await trio.sleep_forever()
        except AgentError:  # there may be no quorum yet
            await trio.sleep(_RETRY_DELAY_S)
