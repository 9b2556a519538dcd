"""Wires and runs the parts of the bridge: links, coordinator, frame router, quorum tunnel and status reports."""

from __future__ import annotations

import contextlib
from functools import partial
from pathlib import Path

import trio
from msgspec.structs import replace

from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.overlay import Role
from l2sync.overlay.segment_port import PortFrame
from l2sync.process.boot_clock import boot_time
from l2sync.schema.overlay import BridgeInfo, SegmentsInfo, TellSegmentsQuery
from l2sync.system.settings import SettingsError

from .agent_port import AgentPort
from .bridge import Bridge
from .coordinator.base import HostRecord, View
from .coordinator.factory import make_coordinator
from .coordinator.listing import ListingFactory
from .coordinator.quorum_access import COORDINATE, QuorumProxy
from .links import Host, JsonHandler, Links, PacketHandler
from .neighbours import desired_peers
from .overview import overview
from .segment_log import log_changes
from .settings import OverlaySettings
from .tunnel import TUNNEL, QuorumTunnel

_TICK_S = 0.25
_REPORT_INTERVAL_S = 4.0
_AGENT_GRACE_S = 1.0
"""A host whose agent is away for longer gives up the lock on its segment."""


class OverlaySession:
    """This host's membership in the overlay, under one name, on one segment and with one set of addresses."""

    def __init__(
        self,
        info: BridgeInfo,
        settings: OverlaySettings,
        control_socket: Path,
        handle_json: JsonHandler,
        make_listing: ListingFactory,
    ) -> None:
        proxy = QuorumProxy(TrioClient(control_socket))
        self._links = Links(
            info,
            settings,
            on_connected=self._on_connected,
            on_closed=self._on_closed,
            packet_handler_for=self._packet_handler_for,
            request_handlers={COORDINATE: proxy.handle_request, TUNNEL: self._handle_tunnel_request},
            handle_json=handle_json,
        )
        self.view = View()
        self._settings = settings
        self._agent = TrioClient(control_socket)
        self._control_socket, self._make_listing = control_socket, make_listing
        self._port = AgentPort(Path(info.socket), self._on_frames)
        self._host = HostRecord(info.node, info.segment, attached=not info.has_interface)
        """This host, without its addresses: those are known once the listeners are bound."""
        self._bridge = Bridge(self._host, self._port, self._links, boot_time)
        self._view_changed = trio.Event()
        self._tunnel = QuorumTunnel(info.node, TrioClient(control_socket), self._links)

    def update_keys(self, info: BridgeInfo) -> None:
        """Apply the cluster's new keys."""
        self._links.update_keys(info)

    async def run(self) -> None:
        """Join this host's segment to the others, until cancelled or until the host has other addresses."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._links.run)
            nursery.start_soon(self._port.run)
            nursery.start_soon(self._tunnel.run)
            await self._links.wait_listening()
            addresses = self._links.addresses()
            here = replace(self._host, addresses=addresses)
            nursery.start_soon(self._coordinate, here)
            nursery.start_soon(self._report_to_agent, here)
            nursery.start_soon(_tick, self._bridge)
            # At boot, the gate may start before the host has an address.
            while self._links.addresses() in (addresses, ()):  # noqa: ASYNC110 - the unit allows no netlink
                await trio.sleep(_REPORT_INTERVAL_S)
            nursery.cancel_scope.cancel()

    def _on_frames(self, frames: list[PortFrame]) -> None:
        self._bridge.on_frames(frames)

    def _on_connected(self, host: Host) -> None:
        self._bridge.on_connected(host)

    def _on_closed(self, host: Host) -> None:
        self._bridge.on_closed(host)

    def _packet_handler_for(self, host: Host) -> PacketHandler:
        return partial(self._bridge.on_packet, host)

    async def _handle_tunnel_request(self, sender: str, body: bytes) -> bytes:
        return await self._tunnel.handle_request(sender, body)

    async def _coordinate(self, here: HostRecord) -> None:
        """Take part in the election of bridges while the agent is connected."""

        def report(view: View) -> None:
            self.view = view
            self._links.connect_to(desired_peers(view, here))
            self._bridge.on_view(view)
            self._view_changed.set()

        while True:
            while not self._port.is_up:
                await self._port.changed.wait()
            try:
                coordinator = make_coordinator(self._settings, self._control_socket, self._links, self._make_listing)
            except SettingsError as error:
                report(View(problem=str(error)))
                await trio.sleep(_REPORT_INTERVAL_S)
                continue
            async with trio.open_nursery() as nursery:
                nursery.start_soon(coordinator.run, here, report)
                while self._port.is_up:
                    await self._port.changed.wait()
                    with trio.move_on_after(_AGENT_GRACE_S):
                        while not self._port.is_up:
                            await self._port.changed.wait()
                nursery.cancel_scope.cancel()
            report(self.view._replace(held=None))

    async def _report_to_agent(self, here: HostRecord) -> None:
        """Send the segments' status to the agent, after each change and periodically."""
        segments = SegmentsInfo()
        while True:
            self._view_changed, before = trio.Event(), segments
            segments = overview(here, self.view, self._bridge.role() is Role.BRIDGE, self._links, self._settings)
            log_changes(before, segments)
            with contextlib.suppress(AgentError):
                await self._agent.request(TellSegmentsQuery(segments), _REPORT_INTERVAL_S)
            with trio.move_on_after(_REPORT_INTERVAL_S):
                await self._view_changed.wait()
            await trio.sleep(_TICK_S)


async def _tick(bridge: Bridge) -> None:
    while True:
        await trio.sleep(_TICK_S)
        bridge.handle_timer()
