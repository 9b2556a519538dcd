"""Routes frames between the agent and the links: as the segment's bridge, as a standby, or as an attached host.

The agent is one port of the segment. Each attached host (one without an interface) is another, reached over a link.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Protocol

from l2sync.overlay import BadPacket, Forwarder, Reach, Role, ToLink, ToSegment
from l2sync.overlay.forwarder import Out
from l2sync.overlay.packets import is_urgent
from l2sync.overlay.sealed_frame import mark_crossed
from l2sync.overlay.segment_port import NO_ADDRESS, PortFrame, parse
from l2sync.overlay.segment_port import is_urgent as is_urgent_frame

from .coordinator.base import HostRecord, Segment, View
from .links import Host
from .neighbours import find_segment, locate

_FORWARDER_PACKETS = b"HC"
"""The first bytes of the packets that are for the forwarder."""


class Port(Protocol):
    """The connection to the agent. `AgentPort` implements it."""

    def subscribe(self, subscribed: bool) -> None:
        """Ask the agent to start or to stop passing frames."""

    def send(self, message: bytes) -> None:
        """Send a message to the agent."""


class Transport(Protocol):
    """The sending side of the links to other gates. `Links` implements it."""

    def send(self, link: int, packet: bytes, *, urgent: bool) -> None:
        """Send a packet to a host."""

    def flush(self) -> None:
        """Send the queued packets."""


class Bridge:
    """This host's frame router. Does no I/O itself.

    ``clock`` returns the time (ns), and has to count suspension too, as locks do.
    """

    def __init__(self, here: HostRecord, agent: Port, links: Transport, clock: Callable[[], int]) -> None:
        self._here, self._agent, self._links, self._clock = here, agent, links, clock
        self._view = View()
        self._hosts: dict[int, Host] = {}
        """All hosts with which there is a link."""
        self._remote_links: dict[int, int] = {}
        """The links to other segments, with the segments' numbers. The coordinator has confirmed each."""
        self._ports: dict[int, bytes] = {}
        """The links to hosts of this segment without an interface, with the address that was last seen there."""
        self._uplink: int | None = None
        """The link by which this host reaches its segment, if it has no interface."""
        self._forwarder: Forwarder | None = None

    # --- what the coordinator and the links say ---------------------------------------------------

    def role(self) -> Role:
        """What this host does now."""
        return Role.STANDBY if self._forwarder is None else self._forwarder.role(self._clock())

    def on_view(self, view: View) -> None:
        """Apply a new view of the coordinator."""
        self._view = view
        own = find_segment(view, self._here.segment)
        if own is None:
            return
        if self._forwarder is None or self._forwarder.segment != own.number:
            self._forwarder = Forwarder(own.number)
            self._remote_links.clear()
        self._classify_links(own)
        if view.held is not None:  # otherwise a bridge goes on until it has a successor
            self._emit(self._forwarder.hold(view.held, self._clock()))
        self._forwarder.fence({segment.number: segment.token for segment in view.segments})
        self._agent.subscribe(self._here.attached or self.role() is Role.BRIDGE)
        self._links.flush()

    def on_connected(self, host: Host) -> None:
        """Add the link to a host."""
        self._hosts[host.link] = host
        self._reclassify_links()

    def on_closed(self, host: Host) -> None:
        """Remove the link to a host."""
        self._hosts.pop(host.link, None)
        self._reclassify_links()

    def _reclassify_links(self) -> None:
        own = find_segment(self._view, self._here.segment)
        if own is not None:
            self._classify_links(own)

    def _classify_links(self, own: Segment) -> None:
        """Find out where each link leads."""
        remote, ports, self._uplink = dict[int, int](), dict[int, bytes](), None
        for link, host in self._hosts.items():
            found = locate(self._view, host)
            if found is None:
                continue
            segment, record = found
            if segment.number != own.number:
                remote[link] = segment.number
                continue
            if record.attached:
                ports[link] = self._ports.get(link, NO_ADDRESS)
            if self._here.attached and host.name == own.bridge:
                self._uplink = link
        self._ports = ports
        assert self._forwarder is not None
        now, before, self._remote_links = self._clock(), self._remote_links, remote
        for link in before.keys() - remote.keys():
            self._emit(self._forwarder.closed(link, now))
        for link, number in remote.items():
            if before.get(link) != number:
                self._emit(self._forwarder.connected(link, number, now))

    # --- frames -----------------------------------------------------------------------------------

    def on_frames(self, frames: Iterable[PortFrame]) -> None:
        """Route frames from the agent: those of its segment, or those of its own node."""
        if self.role() is Role.BRIDGE:
            now = self._clock()
            for one in frames:
                self._on_segment_frame(one, None, now)
        elif self._uplink is not None:
            for one in frames:
                message = one.pack()
                self._links.send(self._uplink, message, urgent=is_urgent_frame(message))
        self._links.flush()

    def on_packet(self, host: Host, packet: bytes) -> None:
        """Route a packet that arrived over a link."""
        if packet[0] in _FORWARDER_PACKETS:
            if self._forwarder is not None and host.link in self._remote_links:
                self._emit(self._forwarder.arrived(host.link, packet, self._clock()))
            return
        try:
            frame = parse(packet)
        except BadPacket:
            return
        if not isinstance(frame, PortFrame):
            return
        if host.link == self._uplink and self.role() is Role.STANDBY:
            self._agent.send(packet)
        elif host.link in self._ports and self.role() is Role.BRIDGE:
            self._on_segment_frame(frame, host.link, self._clock())

    def _on_segment_frame(self, one: PortFrame, port: int | None, now: int) -> None:
        """Forward a frame of this segment, which came from the agent (``port`` is None) or from an attached host."""
        assert self._forwarder is not None
        if port is not None:
            self._ports[port] = one.address
        self._emit(self._forwarder.heard(one.frame, one.address, one.reach, now))
        if one.reach is not Reach.ONE and (self._ports or port is not None):
            self._send_to_segment(ToSegment(mark_crossed(one.frame), one.reach), port, from_agent=port is None)

    def _emit(self, out: Iterable[Out]) -> None:
        for one in out:
            if isinstance(one, ToLink):
                self._links.send(one.link, one.packet, urgent=is_urgent(one.packet))
            else:
                self._send_to_segment(one)

    def _send_to_segment(self, sent: ToSegment, port: int | None = None, *, from_agent: bool = False) -> None:
        """Send a frame to the ports of this segment, except the one that it came from."""
        message = PortFrame(sent.reach, sent.address or NO_ADDRESS, sent.frame).pack()
        for link, address in self._ports.items():
            if sent.address == address:
                self._links.send(link, message, urgent=is_urgent_frame(message))
                return
            if sent.address is None and link != port:
                self._links.send(link, message, urgent=is_urgent_frame(message))
        if not from_agent:
            self._agent.send(message)

    def handle_timer(self) -> None:
        """Keep the links alive. Has to be called a few times a second."""
        if self._forwarder is None:
            return
        now = self._clock()
        if now >= self._forwarder.next_deadline():
            self._emit(self._forwarder.handle_timer(now))
            self._links.flush()
        self._agent.subscribe(self._here.attached or self.role() is Role.BRIDGE)
