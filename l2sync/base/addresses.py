"""IP addresses, and which of them only this host can use."""

from __future__ import annotations

from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network


def plain_address(host: str) -> IPv4Address | IPv6Address:
    """The address; the IPv4 address if it is one in the form of IPv6. Raises ValueError."""
    address = ip_address(host)
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address


def network_of(host: str) -> str:
    """Whose address this is, as far as it shows: who has one of these addresses can use all of them."""
    try:
        address = plain_address(host)
    except ValueError:
        return "unknown"
    if address.is_loopback:
        return "this host"
    return str(ip_network((address, 64), strict=False) if isinstance(address, IPv6Address) else address)


def is_ip(host: str | None) -> bool:
    """Whether this is an IP address, and no name."""
    try:
        return bool(ip_address(host or ""))
    except ValueError:
        return False


def is_loopback(host: str) -> bool:
    """Whether an IP address is one that only this host can use."""
    try:
        return plain_address(host).is_loopback
    except ValueError:
        return False
