"""The DiMint overlord as a service of the gate: opens its listeners, and restarts it after errors."""

from __future__ import annotations

import socket
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import structlog
import trio

from l2sync.base.addresses import is_loopback
from l2sync.bridge.coordinator.base import View
from l2sync.bridge.coordinator.listing import Listing
from l2sync.bridge.links.base import Caller
from l2sync.bridge.settings import OverlaySettings
from l2sync.client.trio_client import TrioClient
from l2sync.system.listeners import Listeners
from l2sync.system.own_address import own_address, wait_for_own_address
from l2sync.system.settings import SettingsError

from .overlord import Overlord
from .roles import address

if TYPE_CHECKING:
    from l2sync.bridge.coordinator.zookeeper_client import ZookeeperClient

_CHECKS_PER_SESSION = 5
"""How often each node is probed within ``session_s``."""
_RETRY_DELAY_S = 5
_MAX_CLIENT_CONNECTIONS = 8
"""The most connections to the agent for requests of clients."""


def make_listing(client: ZookeeperClient, settings: OverlaySettings) -> Listing:
    """The znodes that show this host to DiMint programs."""
    from .zookeeper_listing import ZookeeperListing  # most gates never need kazoo

    return ZookeeperListing(client, settings.zookeeper_root, settings.foreign_clients)


class OverlordService:
    """The supervisor of the `Overlord` and its listeners. ``view`` returns the coordinator's latest view."""

    def __init__(self, settings: OverlaySettings, control_socket: Path, view: Callable[[], View]) -> None:
        self._settings, self._view = settings, view
        self._agent, self._own_agent = TrioClient(control_socket, _MAX_CLIENT_CONNECTIONS), TrioClient(control_socket)
        self._overlord = self._make_overlord()
        self._scope = trio.CancelScope()
        self._client_listeners, self._node_listeners = Listeners(()), Listeners(())
        self._log = structlog.get_logger()

    def _make_overlord(self) -> Overlord:
        check_interval_s = self._settings.session_s / _CHECKS_PER_SESSION
        return Overlord(
            self._agent,
            self._view,
            self._settings.zookeeper,
            check_interval_s=check_interval_s,
            own_agent=self._own_agent,
        )

    def reconfigure(self, settings: OverlaySettings) -> None:
        """Apply new settings. If they differ, the connections of DiMint programs close, and those reconnect."""
        if settings == self._settings:
            return
        self._settings = settings
        self._overlord = self._make_overlord()
        self._scope.cancel()

    async def handle_json(self, message: bytes, caller: Caller) -> bytes:
        """The reply to a JSON message of a program that has a key of the cluster."""
        return await self._overlord.handle_json(message, caller)

    async def run(self) -> None:
        """Answer foreign programs until cancelled. No error ends it."""
        while True:
            with trio.CancelScope() as self._scope:
                try:
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(self._serve_clients, self._settings.foreign_clients)
                        nursery.start_soon(self._serve_nodes, self._settings.foreign_nodes)
                        await trio.sleep_forever()
                except* Exception as errors:
                    self._log.error("overlord_failed", reason=repr(errors), again_s=_RETRY_DELAY_S, exc_info=errors)
                await trio.sleep(_RETRY_DELAY_S)

    async def _serve_clients(self, addresses: Sequence[str]) -> None:
        sockets = await self._open(self._client_listeners, addresses, "clients")
        bound = [one.getsockname()[:2] for one in sockets]
        local = [address(host, port) for host, port in bound if is_loopback(host)]
        public = [address(own, port) for host, port in bound if (own := own_address([host]))]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._overlord.serve_clients, sockets, public, local)
            if len(local) + len(public) < len(bound):  # a wildcard, and the host has no address to announce yet
                await wait_for_own_address([host for host, _ in bound if not own_address([host])])
                self._scope.cancel()

    async def _serve_nodes(self, addresses: Sequence[str]) -> None:
        await self._overlord.serve_nodes(await self._open(self._node_listeners, addresses, "nodes"))

    async def _open(self, listeners: Listeners, addresses: Sequence[str], whom: str) -> list[socket.socket]:
        """Open the sockets. If that fails, the gate goes on, and it is tried again."""
        if not addresses:
            listeners.close()
            return []
        logged = ""
        while True:
            try:
                return listeners.open(tuple(addresses))
            except SettingsError as error:
                if str(error) != logged:
                    logged = str(error)
                    remedy = f"set foreign_{whom} under [overlay] to another address, or to []"
                    self._log.warning("no_foreign", whom=whom, reason=logged, remedy=remedy)
                await trio.sleep(_RETRY_DELAY_S)
