"""What an agent gets in place of its UDP socket."""

from __future__ import annotations

import socket
from collections import deque
from collections.abc import Callable, Collection, Sequence
from itertools import groupby

from l2sync.base.peer_address import DEFAULT_UDP_PORT
from l2sync.frames.beacon import BEACON_MAGIC, BEACON_SIZE
from l2sync.link import Received, ReceivedRun
from l2sync.link.udp.endpoint import Endpoint, multicast_groups, pack_endpoint
from l2sync.native import FrameRun

from .kernel import MS
from .simulated_io import Switch

_HEADERS = 28
_GROUP_MAC = b"\x01\x00\x5e\x40\x00\x01"


def ip_address_of(port: int) -> str:
    """The address of the host at a port of the switch."""
    return f"192.0.2.{port + 1}"


def _endpoint(port: int) -> Endpoint:
    return pack_endpoint(ip_address_of(port), DEFAULT_UDP_PORT)


class SimulatedUdpSocket:
    """A `DatagramSocket` at a port of the switch. The first ``hosts`` ports are members', the others are strangers'.

    Its descriptor is one end of a socket pair, whose other end makes it readable and writable.
    """

    name = f"UDP port {DEFAULT_UDP_PORT}"

    def __init__(
        self,
        switch: Switch,
        port: int,
        hosts: int,
        cluster_tag: bytes,
        has_multicast: bool,
        gather: Callable[..., FrameRun],
    ) -> None:
        """``gather``: that function of the agent's release."""
        self._gather = gather
        self.mtu = switch.segment.rules.mtu - _HEADERS
        self.group = pack_endpoint(str(multicast_groups(cluster_tag)[0]), DEFAULT_UDP_PORT) if has_multicast else None
        self._switch, self._port, self._tag = switch, port, cluster_tag
        self._macs = {_endpoint(one): switch.segment.mac(one) for one in range(hosts)}
        self._endpoints = {mac: endpoint for endpoint, mac in self._macs.items()}
        self._own, self._stranger = _endpoint(port), _endpoint(hosts)
        self._admitted: Collection[Endpoint] = ()
        self._inbox = deque[Received]()
        self._near, self._far = socket.socketpair(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        self._near.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 0)
        self._is_full = False
        switch.links[port] = self

    def fileno(self) -> int:
        return self._near.fileno()

    def send(self, payloads: Sequence[bytes], destination: Endpoint, may_fragment: bool = True) -> int:
        switch, mac = self._switch, _GROUP_MAC if destination == self.group else self._macs.get(destination)
        for sent, payload in enumerate(payloads):
            if destination == self._own:
                self._enqueue(payload, destination)
            elif mac is not None and not switch.segment.is_down(self._port):
                if switch.jams[self._port] or not switch.segment.transmit(
                    self._port, payload, mac, switch.timeline.now
                ):
                    self._block_writers()
                    return sent
                switch.tap(payload)
                switch.plan()
        return len(payloads)

    def _block_writers(self) -> None:
        if not self._is_full:
            self._is_full = True
            self._near.send(bytes(1 << 16))
            self._switch.timeline.at(self._switch.timeline.now + 2 * MS, self._wake_writers)

    def _wake_writers(self) -> None:
        self._is_full = False
        self._far.recv(1 << 16)

    def wake(self) -> None:
        """Nothing: a UDP socket doesn't notice a pulled cable."""

    def arrive(self, payload: bytes, source: bytes) -> None:
        """A stranger sends each datagram from his own address, and from that of each member."""
        for endpoint in [self._endpoints[source]] if source in self._endpoints else [self._stranger, *self._macs]:
            self._enqueue(payload, endpoint)

    def _enqueue(self, payload: bytes, source: Endpoint) -> None:
        is_short_beacon = len(payload) == BEACON_SIZE and payload[:2] == BEACON_MAGIC[:2]
        if payload[4:8] == self._tag and (source in self._admitted or is_short_beacon):
            if not self._inbox:
                self._far.send(b"!")
            self._inbox.append((payload, source))

    def receive(self, limit: int) -> list[ReceivedRun]:
        taken = [self._inbox.popleft() for _ in range(min(limit, len(self._inbox)))]
        if taken and not self._inbox:
            self._near.recv(1)
        received = list[ReceivedRun]()
        for source, group in groupby(taken, key=lambda one: one[1]):
            datagrams, at = list(group), 0
            while at < len(datagrams):
                run = self._gather(datagrams, at)
                received.append((run if len(run) > 1 else run[0], source))
                at += len(run)
        return received

    def admit(self, sources: Collection[Endpoint], sampling: int, silent: int) -> None:
        self._admitted = sources

    def refresh(self) -> None:
        pass

    def drops(self) -> int:
        return 0

    def close(self) -> None:
        """The descriptor stays open, because the tasks of a killed agent still wait for it."""
        if self._switch.links.get(self._port) is self:
            del self._switch.links[self._port]
