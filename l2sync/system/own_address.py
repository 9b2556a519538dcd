"""Finds the IP address at which other hosts reach this one."""

from __future__ import annotations

import fcntl
import socket
import struct
from collections.abc import Iterable
from ipaddress import IPv4Address
from pathlib import Path

from l2sync.base.addresses import plain_address

_SIOCGIFADDR = 0x8915
"""The ioctl that reads an interface's IPv4 address (netdevice(7))."""


def own_address(listen: Iterable[str]) -> str | None:
    """An address at which other hosts reach the gate; None: it has none."""
    hosts = map(plain_address, listen)
    external = [host for host in hosts if not host.is_loopback]
    if named := next((host for host in external if not host.is_unspecified), None):
        return str(named)
    return _first_address() if external else None


def _first_address() -> str | None:
    """The IPv4 address of the first interface that has one, beside the loopback."""
    lines = Path("/proc/self/net/dev").read_text().splitlines()[2:]
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        for name in (line.partition(":")[0].strip() for line in lines):
            try:
                ifreq = fcntl.ioctl(sock, _SIOCGIFADDR, struct.pack("40s", name.encode()))
            except OSError:
                continue  # it has no address
            address = IPv4Address(ifreq[20:24])
            if not address.is_loopback:
                return str(address)
    return None
