"""The UDP socket that systemd passes to the agent, whose unit forbids it to open one."""

from __future__ import annotations

import functools
import socket

from l2sync.system.listeners import activated_sockets

APPLY_COMMAND = "l2sync service enable agent"
"""Makes systemd pass the socket that the configuration needs."""


def passed_udp_socket(port: int) -> socket.socket | None:
    """A duplicate of the passed socket, for the caller to close; None unless one is bound to this UDP port."""
    for passed in claim_passed_sockets():
        is_udp = passed.family in (socket.AF_INET, socket.AF_INET6) and passed.type == socket.SOCK_DGRAM
        if is_udp and passed.getsockname()[1] == port:
            return passed.dup()
    return None


@functools.cache
def claim_passed_sockets() -> list[socket.socket]:
    """Make the passed sockets this process's alone; call it early. The cache keeps them open for later sessions.

    systemd sets SO_REUSEADDR. With that, any local user can bind the same UDP port, and gets its datagrams.
    """
    sockets = activated_sockets()
    for passed in sockets:
        passed.set_inheritable(False)
        passed.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)
    return sockets
