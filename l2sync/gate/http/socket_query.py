"""Asks the kernel for one TCP socket of this host, which takes microseconds (sock_diag(7))."""

from __future__ import annotations

import socket
import struct
from typing import NamedTuple, TypeAlias

from l2sync.base.addresses import plain_address

Address: TypeAlias = tuple[str, int]

# linux/netlink.h, linux/sock_diag.h, linux/inet_diag.h
_SOCK_DIAG = 4
_BY_FAMILY = 20
_REQUEST = 1
_HEAD = struct.Struct("=IHHII")
_ASKED = struct.Struct("=BBBxI")
_NO_COOKIE = b"\xff" * 8
_LOOPBACK = 1
"""The interface of the connection, for clients that have bound their socket to it."""
_TOLD = struct.Struct("=BBxx48x12xII")
ESTABLISHED = 1


class Owner(NamedTuple):
    """An open socket's user, and its inode."""

    user: int
    inode: int


def ask_owner(ours: Address, peer: Address) -> Owner | None:
    """Who owns the connected socket with these two addresses of this host; None: there is none.

    Raises OSError if this process may not ask. A kernel without the module for it says that there is none.
    """
    here, there = plain_address(ours[0]), plain_address(peer[0])
    family = socket.AF_INET if here.version == 4 else socket.AF_INET6
    ports = struct.pack("!HH", ours[1], peer[1])
    ends = ports + here.packed.ljust(16, b"\0") + there.packed.ljust(16, b"\0") + struct.pack("=I", _LOOPBACK)
    asked = _ASKED.pack(family, socket.IPPROTO_TCP, 0, 1 << ESTABLISHED) + ends + _NO_COOKIE
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, _SOCK_DIAG) as kernel:
        kernel.send(_HEAD.pack(_HEAD.size + len(asked), _BY_FAMILY, _REQUEST, 0, 0) + asked)
        answer = kernel.recv(1 << 12)  # it is there when the request is sent
    if _HEAD.unpack_from(answer)[1] != _BY_FAMILY:
        return None
    _, state, user, inode = _TOLD.unpack_from(answer, _HEAD.size)
    # Instead of a connection, the kernel may name the socket that listens at its port. One that is closed has no inode.
    return Owner(user, inode) if state == ESTABLISHED and inode else None
