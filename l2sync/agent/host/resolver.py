"""Resolves host names. The agent's unit allows no socket for DNS, so there l2sync-resolver@.service does it."""

from __future__ import annotations

import socket
from pathlib import Path

from l2sync.base.addresses import is_ip

RESOLVER_SOCKET = Path("/run/l2sync-resolver.sock")
_TIMEOUT_S = 35.0
"""Longer than the service's RuntimeMaxSec=."""
_MAX_REPLY = 1 << 16


def resolve(host: str) -> list[str]:
    """The IP addresses of a host, at least one. Blocks. Raises OSError."""
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_DGRAM)
    except UnicodeError:
        raise socket.gaierror(socket.EAI_NONAME, "it is no valid host name") from None
    except OSError:
        if _may_open_ip_sockets():
            raise
        return ask_resolver(host)
    return list(dict.fromkeys(str(address[0]) for *_, address in found))


def ask_resolver(host: str, path: Path = RESOLVER_SOCKET) -> list[str]:
    """Send a name to the service, which replies with the output of `getent ahosts`. Raises OSError."""
    try:
        with socket.socket(socket.AF_UNIX) as service, service.makefile("rb") as replies:
            service.settimeout(_TIMEOUT_S)
            service.connect(str(path))
            service.sendall(f"{host}\n".encode())
            reply = replies.read(_MAX_REPLY).decode(errors="replace")
    except OSError as error:
        raise OSError(error.errno, f"l2sync-resolver.socket does not answer ({error.strerror or error})") from None
    complete_lines = reply.split("\n")[:-1]
    addresses = dict.fromkeys(filter(is_ip, (line.partition(" ")[0] for line in complete_lines)))
    if not addresses:
        raise socket.gaierror(socket.EAI_NONAME, "the name is unknown, or no name server answers")
    return list(addresses)


def _may_open_ip_sockets() -> bool:
    try:
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM).close()
    except OSError:
        return False
    return True
