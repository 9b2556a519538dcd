"""This host's IP addresses, for an invitation and for the choice of an interface. Nothing here sends a packet."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

from l2sync.base.peer_address import parse_peer
from l2sync.link.ethernet.interfaces import parse_attributes

LOCAL_INTERFACES = ("veth", "docker", "br-", "virbr", "vnet", "tap", "ifb", "dummy")
"""Prefixes of interfaces that usually lead to this host's own containers and VMs."""
# linux/netlink.h, linux/rtnetlink.h, linux/if_addr.h
_HEADER = struct.Struct("=IHHII")
_IFADDRMSG = struct.Struct("=BxBBI")
_RTM_NEWADDR, _RTM_GETADDR = 20, 22
_NLM_F_REQUEST_DUMP = 0x301
_IFA_ADDRESS, _IFA_LOCAL = 1, 2
_RT_SCOPE_LINK = 253
_UNSTABLE = 0x01 | 0x08 | 0x20
"""IFA_F_SECONDARY (as a floating address is; for IPv6, temporary), IFA_F_DADFAILED and IFA_F_DEPRECATED."""


def own_addresses(interfaces: Sequence[str] = ()) -> dict[str, str]:
    """The addresses that other hosts may reach, each with its interface: those of ``interfaces``, if they have any."""
    stable = {address: name for address, name, flags in _addresses() if not flags & _UNSTABLE}
    named = {address: name for address, name in stable.items() if name in interfaces}
    return (
        named or {address: name for address, name in stable.items() if not name.startswith(LOCAL_INTERFACES)} or stable
    )


def udp_interfaces(peers: Iterable[str]) -> list[str]:
    """The interface that leads to the peers, or else the only one with an address. Empty if there are several."""
    sources = set(map(_source_address, peers))
    names = {name for address, name, _ in _addresses() if address in sources} or set(own_addresses().values())
    return sorted(names - {"lo"}) if len(names) == 1 else []


def _source_address(peer: str) -> str | None:
    """The address that the routing table chooses for a peer; None for a name, or without a route."""
    with suppress(OSError):
        family, *_, address = socket.getaddrinfo(*parse_peer(peer), flags=socket.AI_NUMERICHOST)[0]
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect(address)
            return str(probe.getsockname()[0])
    return None


def _addresses() -> Iterator[tuple[str, str, int]]:
    """Each routable address, with its interface and flags; none where netlink is forbidden."""
    with suppress(OSError):
        for message in _dump_addresses():
            family, flags, scope, index = _IFADDRMSG.unpack_from(message)
            if family in (socket.AF_INET, socket.AF_INET6) and scope < _RT_SCOPE_LINK:
                values = parse_attributes(message[_IFADDRMSG.size :])
                # On a point-to-point link, IFA_ADDRESS is the other end.
                packed = values.get(_IFA_LOCAL) or values[_IFA_ADDRESS]
                yield socket.inet_ntop(family, packed), socket.if_indextoname(index), flags


def _dump_addresses() -> Iterator[bytes]:
    request = _HEADER.pack(_HEADER.size + _IFADDRMSG.size, _RTM_GETADDR, _NLM_F_REQUEST_DUMP, 0, 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.send(request + bytes(_IFADDRMSG.size))
        rest = b""
        while rest := rest or kernel.recv(1 << 16):
            length, kind, *_ = _HEADER.unpack_from(rest)
            if kind != _RTM_NEWADDR:
                return
            yield rest[_HEADER.size : length]
            rest = rest[(length + 3) & ~3 :]
