"""The one socket of a UDP link: its options, its multicast groups, and the offloads. No call blocks."""

from __future__ import annotations

import errno
import mmap
import socket
import struct
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Protocol

from l2sync.link.base import ReceivedRun
from l2sync.link.socket_options import (
    RECEIVE_BUFFER,
    SEND_BUFFER,
    ask_interface,
    attach_filter,
    ipv4_interfaces,
    read_mtu,
    set_receive_buffer,
    set_send_buffer,
)
from l2sync.native import Buffer, FrameRun
from l2sync.native.batch_loops import receive_datagrams, send_datagrams
from l2sync.native.udp_twin import MAX_DATAGRAM, MAX_SEGMENTS, UDP_GRO, UDP_SEGMENT

from .endpoint import Endpoint, multicast_groups, pack_endpoint
from .socket_filter import socket_filter

_IPV4_HEADERS, _IPV6_HEADERS = 28, 48
_USUAL_MTU, _MAX_MTU = 1500, 9216
_MAX_OFFLOAD = 64_000
"""Bytes in one call with `UDP_SEGMENT`. With its headers, it must fit one IP packet."""
_UNRESOLVED_BYTES = 128 << 10
"""Datagrams that wait for an ARP reply count against the send buffer, up to twice this (unres_qlen_bytes)."""
_READ_BUFFER = (2 << 20) + MAX_DATAGRAM

# Not in the socket module: linux/in.h, linux/in6.h, linux/sockios.h, linux/sock_diag.h
_MTU_DISCOVER = (socket.IPPROTO_IP, 10), (socket.IPPROTO_IPV6, 23)
_PMTUDISC_WANT, _PMTUDISC_DO = 1, 2
_SIOCGIFINDEX = 0x8933
_SO_MEMINFO, _MEMINFO = 55, struct.Struct("=32xI")
_NO_OFFLOAD = frozenset({errno.EIO, errno.EINVAL, errno.EMSGSIZE})
"""The route can't segment, as through IPsec, or its MTU is less than a segment."""


class DatagramSocket(Protocol):
    """What a `UdpLink` needs of a socket, real or simulated."""

    name: str
    """For people."""
    mtu: int
    """The longest payload, in bytes."""
    group: Endpoint | None
    """The multicast group to send to; None without an interface."""

    def fileno(self) -> int:
        """The descriptor to wait for."""

    def send(self, payloads: Sequence[bytes], destination: Endpoint, may_fragment: bool = True) -> int:
        """Send a datagram for each payload. Returns how many had room; those that have no route count as sent."""

    def receive(self, limit: int) -> list[ReceivedRun]:
        """Waiting datagrams with their sources, valid until the next call. The last run may exceed ``limit``."""

    def admit(self, sources: Collection[Endpoint], sampling: int, silent: int) -> None:
        """Adapt to the neighbors: their endpoints, and the number of silent ones. See `socket_filter`."""

    def refresh(self) -> None:
        """Read `mtu` and `group` again."""

    def drops(self) -> int:
        """The number of incoming datagrams that the kernel has dropped, also by the filter."""

    def close(self) -> None:
        """Close the socket."""


def bind_udp(port: int) -> socket.socket:
    """A socket on a port of all addresses: dual-stack, unless the kernel lacks IPv6. Raises OSError."""
    try:
        udp = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
    except OSError:
        udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    try:
        if udp.family == socket.AF_INET6:
            udp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        udp.bind(("", port))
    except OSError:
        udp.close()
        raise
    return udp


class UdpSocket:
    """A `DatagramSocket` that takes over a bound socket. ``port`` and ``interface`` (or none) are for multicast.

    The interface may be missing or down at any time: unicast follows the routing table.
    """

    def __init__(self, udp: socket.socket, cluster_tag: bytes, port: int, interface: str = "") -> None:
        self.name = f"UDP port {port}"
        self.mtu = _USUAL_MTU - _IPV4_HEADERS
        self.group: Endpoint | None = None
        self._udp, self._tag, self._port, self._interface = udp, cluster_tag, port, interface
        self._index = 0
        self._buffer = memoryview(mmap.mmap(-1, _READ_BUFFER, mmap.MAP_PRIVATE))
        udp.setblocking(False)
        set_receive_buffer(udp, RECEIVE_BUFFER)
        self._segments = MAX_SEGMENTS if self._try(socket.SOL_UDP, UDP_SEGMENT, 0) else 1
        self._try(socket.SOL_UDP, UDP_GRO, 1)
        self._try(socket.IPPROTO_IP, socket.IP_MULTICAST_LOOP, 0)
        self._try(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
        self._set_discovery(_PMTUDISC_WANT)
        self.admit((), 1, 0)
        self.refresh()

    def _try(self, level: int, option: int, value: int | bytes) -> bool:
        """Set an option that the kernel or the address family may lack."""
        try:
            self._udp.setsockopt(level, option, value)
        except OSError:
            return False
        return True

    def _set_discovery(self, mode: int) -> None:
        for level, option in _MTU_DISCOVER:
            self._try(level, option, mode)

    def fileno(self) -> int:
        return self._udp.fileno()

    def send(self, payloads: Sequence[bytes], destination: Endpoint, may_fragment: bool = True) -> int:
        if not may_fragment:
            self._set_discovery(_PMTUDISC_DO)
            try:
                return self.send(payloads, destination)
            finally:
                self._set_discovery(_PMTUDISC_WANT)
        if isinstance(payloads, FrameRun) and payloads.stride == payloads.size:
            frames = memoryview(payloads.buffer)[: payloads.size * len(payloads)]
            return self._send(frames, payloads.size, destination, min(self._segments, _MAX_OFFLOAD // payloads.size))
        for sent, payload in enumerate(payloads):
            if not self._send(payload, len(payload), destination, 1):
                return sent
        return len(payloads)

    def _send(self, frames: Buffer, size: int, destination: Endpoint, segments: int) -> int:
        sent, code = send_datagrams(self._udp.fileno(), destination, frames, size, segments)
        if code in _NO_OFFLOAD and segments > 1:
            return sent + self._send(frames[sent * size :], size, destination, 1)
        return sent if code == errno.EAGAIN else len(frames) // size

    def receive(self, limit: int) -> list[ReceivedRun]:
        received, at = list[ReceivedRun](), 0
        for source, count, size in receive_datagrams(self._udp.fileno(), self._buffer, limit):
            frames, at = self._buffer[at : at + count * size], at + count * size
            received.append((bytes(frames) if count == 1 else FrameRun(frames, size, size, count), source))
        return received

    def admit(self, sources: Collection[Endpoint], sampling: int, silent: int) -> None:
        set_send_buffer(self._udp, SEND_BUFFER + silent * _UNRESOLVED_BYTES)
        try:
            attach_filter(self._udp, socket_filter(self._tag, sources, sampling))
        except OSError:  # beyond net.core.optmem_max; the link checks each source anyway
            with suppress(OSError):
                attach_filter(self._udp, socket_filter(self._tag, None, sampling))

    def refresh(self) -> None:
        try:
            index = struct.unpack_from("=i", ask_interface(self._udp, self._interface, _SIOCGIFINDEX))[0]
            mtu = min(read_mtu(self._udp, self._interface), _MAX_MTU)
            has_ipv4 = self._interface in ipv4_interfaces(self._udp)
        except OSError:
            self.group = None
            return
        if index != self._index:
            self._leave_groups()
            self._index = index
            self._set_groups(socket.IP_ADD_MEMBERSHIP, socket.IPV6_JOIN_GROUP)
            self._try(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, struct.pack("=8xi", index))
        ipv4, ipv6 = multicast_groups(self._tag)
        if has_ipv4:
            self.mtu, self.group = mtu - _IPV4_HEADERS, pack_endpoint(str(ipv4), self._port)
        else:
            self.mtu, self.group = mtu - _IPV6_HEADERS, pack_endpoint(str(ipv6), self._port, index)

    def _set_groups(self, ipv4_option: int, ipv6_option: int) -> None:
        ipv4, ipv6 = multicast_groups(self._tag)
        self._try(socket.IPPROTO_IP, ipv4_option, struct.pack("=4s4xi", ipv4.packed, self._index))
        self._try(socket.IPPROTO_IPV6, ipv6_option, struct.pack("=16si", ipv6.packed, self._index))

    def _leave_groups(self) -> None:
        if self._index:
            self._set_groups(socket.IP_DROP_MEMBERSHIP, socket.IPV6_LEAVE_GROUP)

    def drops(self) -> int:
        try:
            return int(_MEMINFO.unpack(self._udp.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, _MEMINFO.size))[0])
        except OSError:
            return 0

    def close(self) -> None:
        self._leave_groups()  # systemd may hold the socket, too
        self._udp.close()
