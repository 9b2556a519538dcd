"""All parts of a gate that joins segments: links, coordinator, bridge, and what the agent is told of them."""

from __future__ import annotations

import contextlib
from pathlib import Path

import trio

from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.overlay import Role
from l2sync.overlay.segment_port import PortFrame
from l2sync.process.boot_clock import boot_time
from l2sync.schema.overlay import BridgeInfo, SegmentsInfo, TellSegmentsQuery
from l2sync.system.settings import SettingsError

from .agent_port import AgentPort
from .bridge import Bridge
from .coordinator.base import Place, View
from .coordinator.choice import COORDINATE, ForOthers, make_coordinator
from .coordinator.listing import ListingFactory
from .links import Links
from .neighbours import wanted
from .news import log_changes
from .overview import overview
from .settings import OverlaySettings
from .tunnel import TunnelEnd

_TICK_S = 0.25
_TELL_S = 4.0
_PATIENCE_S = 1.0
"""A host whose agent is away for longer gives up the lock on its segment."""


class Joined:
    """One stay in the overlay, under one name and on one segment."""

    def __init__(
        self, info: BridgeInfo, settings: OverlaySettings, control_socket: Path, make_listing: ListingFactory
    ) -> None:
        self.links = Links(info, settings)
        self.view = View()
        self._info, self._settings = info, settings
        self._agent = TrioClient(control_socket)
        self._control_socket, self._make_listing = control_socket, make_listing
        self._port = AgentPort(Path(info.socket), self._taken)
        self._bridge: Bridge | None = None
        self._news = trio.Event()
        self.links.answerers[COORDINATE] = ForOthers(TrioClient(control_socket)).answer
        self._tunnel = TunnelEnd(info.node, TrioClient(control_socket), self.links)

    def renew(self, info: BridgeInfo) -> None:
        """The cluster has other keys."""
        self.links.renew(info)

    async def run(self) -> None:
        """Join this host's segment to the others, until cancelled or until the host has other addresses."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.links.run)
            nursery.start_soon(self._port.run)
            nursery.start_soon(self._tunnel.run)
            await self.links.listening()
            addresses = self.links.addresses()
            here = Place(self._info.node, self._info.segment, addresses, attached=not self._info.has_interface)
            bridge = self._bridge = Bridge(here, self._port, self.links, boot_time)
            self.links.connected, self.links.closed = bridge.connected, bridge.closed
            self.links.arrived = bridge.arrived
            for host in self.links.hosts():
                bridge.connected(host)
            nursery.start_soon(self._coordinate, here, bridge)
            nursery.start_soon(self._tell, here, bridge)
            nursery.start_soon(_tick, bridge)
            # At boot, the gate may start before the host has an address.
            while self.links.addresses() in (addresses, ()):  # noqa: ASYNC110 - the unit allows no netlink
                await trio.sleep(_TELL_S)
            nursery.cancel_scope.cancel()

    def _taken(self, frames: list[PortFrame]) -> None:
        if self._bridge is not None:
            self._bridge.taken(frames)

    async def _coordinate(self, here: Place, bridge: Bridge) -> None:
        """Take part in the choice of bridges as long as the agent is there."""

        def report(view: View) -> None:
            self.view = view
            self.links.connect_to(wanted(view, here))
            bridge.view_changed(view)
            self._news.set()

        while True:
            while not self._port.is_up:
                await self._port.changed.wait()
            try:
                coordinator = make_coordinator(self._settings, self._control_socket, self.links, self._make_listing)
            except SettingsError as error:
                report(View(problem=str(error)))
                await trio.sleep(_TELL_S)
                continue
            async with trio.open_nursery() as nursery:
                nursery.start_soon(coordinator.run, here, report)
                while self._port.is_up:
                    await self._port.changed.wait()
                    with trio.move_on_after(_PATIENCE_S):
                        while not self._port.is_up:
                            await self._port.changed.wait()
                nursery.cancel_scope.cancel()
            report(self.view._replace(held=None))

    async def _tell(self, here: Place, bridge: Bridge) -> None:
        """Tell the agent what is joined, at each change, and again and again."""
        told = SegmentsInfo()
        while True:
            self._news, before = trio.Event(), told
            told = overview(here, self.view, bridge.role() is Role.BRIDGE, self.links, self._settings)
            log_changes(before, told)
            with contextlib.suppress(AgentError):
                await self._agent.request(TellSegmentsQuery(told), _TELL_S)
            with trio.move_on_after(_TELL_S):
                await self._news.wait()
            await trio.sleep(_TICK_S)


async def _tick(bridge: Bridge) -> None:
    while True:
        await trio.sleep(_TICK_S)
        bridge.handle_timer()
