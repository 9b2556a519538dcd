"""Tests whether the kernel grants this process the receive buffer that its link asks for."""

from __future__ import annotations

import os
import socket

from l2sync.agent.config.errors import Fault
from l2sync.link.socket_options import RECEIVE_BUFFER, set_receive_buffer

from .capabilities import effective_capabilities

_CAP_NET_ADMIN = 12


def receive_buffer_fault() -> Fault | None:
    """A warning if the buffer stays smaller. The size is read back, since a user namespace's capability doesn't count.

    The limit is the same for sockets of all families.
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe:
        set_receive_buffer(probe, RECEIVE_BUFFER)
        granted = probe.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF) // 2  # the kernel doubles it: socket(7)
    if granted >= RECEIVE_BUFFER:
        return None
    reason = f"the receive buffer has only {granted >> 10} KiB, so frames of large transfers may be lost and sent again"
    remedy = f"run sysctl net.core.rmem_max={RECEIVE_BUFFER} on the host"
    if not effective_capabilities() >> _CAP_NET_ADMIN & 1:
        remedy += ", or grant CAP_NET_ADMIN"
    return Fault(f"process {os.getpid()}", "net.core.rmem_max", reason, remedy, fatal=False)
