"""What a host's gate does with frames: as the bridge of its segment, as a stand-by, or as a host without an interface.

The agent is one port of the segment. Each host of the segment that has no interface is another one, over a link.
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

from .coordinator.base import Place, Segment, View
from .links import Host
from .neighbours import own_segment, place_of

_PACKETS = b"HC"
"""How packets begin that are for the forwarder."""


class Port(Protocol):
    """The way to the agent."""

    def want(self, frames: bool) -> None:
        """Say whether it is to hand over frames."""

    def send(self, message: bytes) -> None:
        """Send a message to it."""


class Ways(Protocol):
    """The links."""

    def send(self, link: int, packet: bytes, *, urgent: bool) -> None:
        """Send a packet to a host."""

    def flush(self) -> None:
        """Send what waits."""


class Bridge:
    """``clock``: the time (ns), also while the host is suspended, as locks count it."""

    def __init__(self, here: Place, agent: Port, links: Ways, clock: Callable[[], int]) -> None:
        self._here, self._agent, self._links, self._clock = here, agent, links, clock
        self._view = View()
        self._hosts: dict[int, Host] = {}
        """All hosts with which there is a link."""
        self._far: dict[int, int] = {}
        """The links to other segments, with the segments' numbers. The coordinator has confirmed each."""
        self._ports: dict[int, bytes] = {}
        """The links to hosts of this segment without an interface, with the address that was last seen there."""
        self._to_bridge: int | None = None
        """The link by which this host reaches its segment, if it has no interface."""
        self._forwarder: Forwarder | None = None

    # --- what the coordinator and the links say ---------------------------------------------------

    def role(self) -> Role:
        """What this host does now."""
        return Role.STANDBY if self._forwarder is None else self._forwarder.role(self._clock())

    def view_changed(self, view: View) -> None:
        """The coordinator has told something new."""
        self._view = view
        own = own_segment(view, self._here.segment)
        if own is None:
            return
        if self._forwarder is None or self._forwarder.segment != own.number:
            self._forwarder = Forwarder(own.number)
            self._far.clear()
        self._place_all(own)
        if view.held is not None:  # otherwise a bridge goes on until it has a successor
            self._do(self._forwarder.hold(view.held, self._clock()))
        self._forwarder.fence({segment.number: segment.token for segment in view.segments})
        self._agent.want(self._here.attached or self.role() is Role.BRIDGE)
        self._links.flush()

    def connected(self, host: Host) -> None:
        """There is a link with this host."""
        self._hosts[host.link] = host
        self._place_again()

    def closed(self, host: Host) -> None:
        """There is none any more."""
        self._hosts.pop(host.link, None)
        self._place_again()

    def _place_again(self) -> None:
        own = own_segment(self._view, self._here.segment)
        if own is not None:
            self._place_all(own)

    def _place_all(self, own: Segment) -> None:
        """Find out where each link leads."""
        far, ports, self._to_bridge = dict[int, int](), dict[int, bytes](), None
        for link, host in self._hosts.items():
            found = place_of(self._view, host)
            if found is None:
                continue
            segment, place = found
            if segment.number != own.number:
                far[link] = segment.number
                continue
            if place.attached:
                ports[link] = self._ports.get(link, NO_ADDRESS)
            if self._here.attached and host.name == own.bridge:
                self._to_bridge = link
        self._ports = ports
        assert self._forwarder is not None
        now, before, self._far = self._clock(), self._far, far
        for link in before.keys() - far.keys():
            self._do(self._forwarder.closed(link, now))
        for link, number in far.items():
            if before.get(link) != number:
                self._do(self._forwarder.connected(link, number, now))

    # --- frames -----------------------------------------------------------------------------------

    def taken(self, frames: Iterable[PortFrame]) -> None:
        """The agent has handed over frames: those of its segment, or those of its own node."""
        if self.role() is Role.BRIDGE:
            now = self._clock()
            for one in frames:
                self._heard(one, None, now)
        elif self._to_bridge is not None:
            for one in frames:
                message = one.pack()
                self._links.send(self._to_bridge, message, urgent=is_urgent_frame(message))
        self._links.flush()

    def arrived(self, host: Host, packet: bytes) -> None:
        """A packet has come over a link."""
        if packet[0] in _PACKETS:
            if self._forwarder is not None and host.link in self._far:
                self._do(self._forwarder.arrived(host.link, packet, self._clock()))
            return
        try:
            frame = parse(packet)
        except BadPacket:
            return
        if not isinstance(frame, PortFrame):
            return
        if host.link == self._to_bridge and self.role() is Role.STANDBY:
            self._agent.send(packet)
        elif host.link in self._ports and self.role() is Role.BRIDGE:
            self._heard(frame, host.link, self._clock())

    def _heard(self, one: PortFrame, port: int | None, now: int) -> None:
        """A frame has come on the segment: from the agent, or from a host without an interface."""
        assert self._forwarder is not None
        if port is not None:
            self._ports[port] = one.address
        self._do(self._forwarder.heard(one.frame, one.address, one.reach, now))
        if one.reach is not Reach.ONE and (self._ports or port is not None):
            self._put(ToSegment(mark_crossed(one.frame), one.reach), port, from_agent=port is None)

    def _do(self, out: Iterable[Out]) -> None:
        for one in out:
            if isinstance(one, ToLink):
                self._links.send(one.link, one.packet, urgent=is_urgent(one.packet))
            else:
                self._put(one)

    def _put(self, sent: ToSegment, port: int | None = None, *, from_agent: bool = False) -> None:
        """Put a frame on the segment, but for the port from which it has come."""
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
            self._do(self._forwarder.handle_timer(now))
            self._links.flush()
        self._agent.want(self._here.attached or self.role() is Role.BRIDGE)
