"""One shape for the kinds of link that the conformance suite runs on."""

from __future__ import annotations

import os
import select
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Sequence
from random import Random

from l2sync.base.peer_address import DEFAULT_UDP_PORT
from l2sync.base.time_units import MS
from l2sync.cli.demo.lab import INTERFACE, Host, Lab, ip
from l2sync.frames import Keyring
from l2sync.link import Link, LinkDown, PacketLink, Received
from l2sync.link.udp.endpoint import pack_endpoint
from l2sync.link.udp.link import UdpLink
from l2sync.link.udp.udp_socket import UdpSocket, bind_udp
from tests.rig.agents import wait
from tests.rig.simulated_segment import Rules, SimulatedLink, SimulatedSegment

ETHERTYPE = 0x88B5
TAG = b"\x01\x02\x03\x04"
GROUP = b"\x03\x4c" + TAG
UNHURRIED = b"\x08\x17"
"""Kinds of frames that nobody waits for."""


def payload(number: int, size: int = 100, tag: bytes = TAG, kind: int = 0x0C) -> bytes:
    """A payload that the filter lets through, and that can be told from others by its number."""
    return (b"L2\x01" + bytes([kind]) + tag + number.to_bytes(4)).ljust(size, b".")


def _shown(namespace: str, interface: str) -> str:
    return subprocess.check_output(["ip", "-n", namespace, "-details", "link", "show", interface], text=True)


def wait_for_carrier(host: Host) -> None:
    """The kernel brings both ends of a cable up in the background. Frames are lost until then."""
    assert wait(lambda: "state UP" in _shown(host.namespace, host.interface))
    assert wait(lambda: "state forwarding" in _shown(host.lab.bridge, host.port))


class Bench(ABC):
    """Links on one segment, and hands on its cables."""

    links: Sequence[Link]
    overhead = 0
    """The bytes of an interface's MTU that the link's own headers take."""
    copies = 1
    """How many frames a link sends, and counts, for one to all."""
    reports_down = True
    """Whether a link raises LinkDown while its interface is down."""

    @abstractmethod
    def collect(self, index: int, count: int) -> list[Received]:
        """Let everything arrive, and take what link `index` got; `count` payloads are waited for."""

    @abstractmethod
    def stranger(self, tag: bytes) -> Link:
        """One more link at the place of link 0, for another cluster."""

    @abstractmethod
    def interface_down(self, index: int) -> None: ...

    @abstractmethod
    def interface_up(self, index: int) -> None: ...

    @abstractmethod
    def set_mtu(self, mtu: int) -> None: ...

    @abstractmethod
    def shape(self, rate: float) -> None:
        """Mbit/s of each port."""

    @abstractmethod
    def close(self) -> None: ...


class SimulatedBench(Bench):
    def __init__(self, hosts: int) -> None:
        self.segment = SimulatedSegment(Random(1), Rules())
        self.links: list[SimulatedLink] = [SimulatedLink(self.segment, TAG, UNHURRIED) for _ in range(hosts)]
        self.everyone = list(self.links)

    def collect(self, index: int, count: int) -> list[Received]:
        while (when := self.segment.next_time()) is not None:
            for link in self.everyone:
                link.now = when
            for _, port, data, source in self.segment.deliver(when):
                self.everyone[port].arrive(data, source)
        return self.links[index].receive(10_000)

    def stranger(self, tag: bytes) -> Link:
        link = SimulatedLink(self.segment, tag)
        self.everyone.append(link)
        return link

    def interface_down(self, index: int) -> None:
        self.segment.set_down(index)

    def interface_up(self, index: int) -> None:
        self.segment.set_down(index, False)

    def set_mtu(self, mtu: int) -> None:
        self.segment.set_rules(mtu=mtu)

    def shape(self, rate: float) -> None:
        self.segment.set_rules(rate=round(rate * 1e6))

    def close(self) -> None:
        for link in self.everyone:
            link.close()


class PacketBench(Bench):
    """Real sockets; the lab is kept from test to test, since making one costs more than a test."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.links: list[PacketLink] = [self.open(index) for index in range(len(lab.hosts))]
        self.strangers: list[PacketLink] = []
        self.unplugged: list[Host] = []

    def open(self, index: int, tag: bytes = TAG) -> PacketLink:
        with self.lab.hosts[index].entered():
            return PacketLink(INTERFACE, ETHERTYPE, tag, GROUP, UNHURRIED)

    def collect(self, index: int, count: int) -> list[Received]:
        link, received = self.links[index], list[Received]()
        while len(received) < count and select.select([link], [], [], 10.0)[0]:
            received += link.receive(10_000)
        if not count:
            select.select([link], [], [], 0.02)
            received += link.receive(10_000)
        return received

    def stranger(self, tag: bytes) -> Link:
        self.strangers.append(self.open(0, tag))
        return self.strangers[-1]

    def interface_down(self, index: int) -> None:
        self.lab.hosts[index].interface_down()

    def interface_up(self, index: int) -> None:
        self.lab.hosts[index].interface_up()
        wait_for_carrier(self.lab.hosts[index])

    def pull_cable(self, index: int) -> None:
        """Pull a cable, and wait until the kernel has stopped the interface's queue. Before, veth refuses frames."""
        self.unplugged.append(host := self.lab.hosts[index])
        host.pull_cable()
        assert wait(lambda: "state UP" not in _shown(host.namespace, host.interface))

    def set_mtu(self, mtu: int) -> None:
        self.lab.set_mtu(mtu)

    def shape(self, rate: float) -> None:
        self.lab.shape(rate)

    def close(self) -> None:
        for link in [*self.links, *self.strangers]:
            link.close()
        self.lab.shape(0)
        self.lab.set_mtu(1500)
        for host in self.lab.hosts:
            host.interface_up()
        for host in self.unplugged:  # after a failure, which shall not fail the tests that share the lab
            host.plug_cable()
            wait_for_carrier(host)


class UdpBench(PacketBench):
    """Real UDP sockets. Their clock stands still once they have met, so that no beacon comes between the frames."""

    overhead, reports_down = 28, False

    def __init__(self, lab: Lab, has_multicast: bool) -> None:
        self.copies = 1 if has_multicast else len(lab.hosts) - 1
        self._interface, self._now = INTERFACE if has_multicast else "", 0
        for index, host in enumerate(lab.hosts):
            wait_for_carrier(host)
            ip(host.namespace, f"address replace 192.0.2.{index + 1}/24 dev {INTERFACE}")
        super().__init__(lab)
        for link in () if has_multicast else self.links[1:]:
            link.neighbors.set_seeds([pack_endpoint("192.0.2.1", DEFAULT_UDP_PORT)], self._now)
        assert wait(self._have_met, 10)

    def open(self, index: int, tag: bytes = TAG) -> UdpLink:
        def open_socket() -> UdpSocket:
            return UdpSocket(bind_udp(DEFAULT_UDP_PORT), tag, DEFAULT_UDP_PORT, self._interface)

        keyring = Keyring("test", {1: bytes(32)}, 1, lambda: os.urandom(16))
        keyring.tag = tag
        with self.lab.hosts[index].entered():
            return UdpLink(open_socket, keyring, lambda: self._now, Random(index), unhurried=UNHURRIED)

    def _have_met(self) -> bool:
        self._now += 50 * MS
        ready = self.links
        while ready:
            assert not any(link.receive() for link in ready)
            ready = select.select(self.links, [], [], 0.01)[0]
        tables = [link.neighbors for link in self.links]
        return all(len(one.members) == len(tables) - 1 and len(one.to_all) == self.copies for one in tables)

    def stranger(self, tag: bytes) -> Link:
        """Link 0 itself: a link of another cluster would have no neighbor to send to."""
        return self.links[0]


def reopen(bench: Bench, index: int) -> None:
    """Reopen as the agent would, from within the host's own namespace."""
    if isinstance(bench, PacketBench):
        with bench.lab.hosts[index].entered():
            bench.links[index].reopen()
    else:
        bench.links[index].reopen()


def is_down(link: Link) -> bool:
    try:
        link.receive()
    except LinkDown:
        return True
    return False
