"""Finds the IP address at which other hosts reach this one."""

from __future__ import annotations

import fcntl
import socket
import struct
from collections.abc import Collection, Iterable
from ipaddress import IPv4Address
from pathlib import Path

import trio

from l2sync.base.addresses import plain_address

_SIOCGIFADDR = 0x8915
"""The ioctl that reads an interface's IPv4 address (netdevice(7))."""
_POLL_INTERVAL_S = 4.0


def own_address(listen: Iterable[str]) -> str | None:
    """An address at which other hosts reach the gate; None: it has none."""
    hosts = map(plain_address, listen)
    external = [host for host in hosts if not host.is_loopback]
    if named := next((host for host in external if not host.is_unspecified), None):
        return str(named)
    return _first_address() if external else None


async def wait_for_own_address(listen: Collection[str]) -> None:
    """Return when `own_address` has one, as after a late DHCP lease. With loopback addresses only, that is never."""
    if all(plain_address(host).is_loopback for host in listen):
        await trio.sleep_forever()
    while own_address(listen) is None:  # noqa: ASYNC110 - the gate's unit allows no netlink
        await trio.sleep(_POLL_INTERVAL_S)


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
