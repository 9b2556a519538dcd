"""Endpoints: an IP address, a UDP port and a scope id, packed as `native` takes them."""

from __future__ import annotations

from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import TypeAlias

from l2sync.base.peer_address import PeerAddress
from l2sync.native.udp_twin import ENDPOINT, MAPPED

Endpoint: TypeAlias = bytes


def pack_endpoint(host: str, port: int, scope: int = 0) -> Endpoint:
    """The endpoint of an IP address. ``scope``: the interface index for a link-local one. Raises ValueError."""
    return ENDPOINT.pack((MAPPED + ip_address(host).packed)[-16:], port, scope)


def ip_of(endpoint: Endpoint) -> IPv4Address | IPv6Address:
    """The IP address of an endpoint."""
    address = IPv6Address(endpoint[:16])
    return address.ipv4_mapped or address


def format_endpoint(endpoint: Endpoint) -> str:
    """Address and port, as in `peers`."""
    return str(PeerAddress(str(ip_of(endpoint)), ENDPOINT.unpack(endpoint)[1]))


def is_portable(endpoint: Endpoint) -> bool:
    """Whether an endpoint may name the same host for another member, or after a restart."""
    address, (_, port, scope) = ip_of(endpoint), ENDPOINT.unpack(endpoint)
    is_special = address.is_loopback or address.is_link_local or address.is_multicast or address.is_unspecified
    return bool(port) and not (scope or is_special)


def multicast_groups(cluster_tag: bytes) -> tuple[IPv4Address, IPv6Address]:
    """A cluster's groups: in IPv4's organization-local scope (RFC 2365), and link-local in IPv6 (RFC 3307)."""
    ipv6 = b"\xff\x12" + bytes(10) + bytes([cluster_tag[0] | 0x80]) + cluster_tag[1:]
    return IPv4Address(bytes([239, 192]) + cluster_tag[:2]), IPv6Address(ipv6)
