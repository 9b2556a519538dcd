"""The address of a peer as users write it: a host name or an IP address, and perhaps a UDP port."""

from __future__ import annotations

import re
from typing import NamedTuple

from .addresses import is_ip, plain_address

DEFAULT_UDP_PORT = 5560
_HOST_AND_PORT = re.compile(r"(?:\[(?P<ip>[^\]]+)\]|(?P<host>[^:\[\]]+))(?::(?P<port>[0-9]{1,9}))?")
_HOST_NAME = re.compile(r"(?:\w[\w-]{0,62}\.)*(?![0-9]+\.?$)\w[\w-]{0,62}\.?", re.ASCII)
_MAX_HOST_NAME = 254


class PeerAddress(NamedTuple):
    """A host name or IP address, without brackets, and a port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def parse_peer(text: str, default_port: int = DEFAULT_UDP_PORT) -> PeerAddress:
    """Parse ``HOST``, ``HOST:PORT`` or ``[IPV6]:PORT``. Raises ValueError with the reason."""
    host, port = text.strip(), default_port
    if not is_ip(host) and (found := _HOST_AND_PORT.fullmatch(host)):
        host, port = found["ip"] or found["host"], int(found["port"] or port)
    if not 0 < port <= 0xFFFF:
        raise ValueError(f"the port of {text!r} is not within 1 to 65535")
    if is_ip(host):
        address = plain_address(host)
        if address.is_multicast or address.is_unspecified or str(address) == "255.255.255.255":
            raise ValueError(f"{text!r} is not the address of one host")
    elif len(host) > _MAX_HOST_NAME or not _HOST_NAME.fullmatch(host):
        raise ValueError(f"{text!r} is neither an IP address nor a host name")
    return PeerAddress(host, port)
