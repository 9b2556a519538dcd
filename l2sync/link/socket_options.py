"""Options and ioctls for the sockets of all links. Each function raises OSError."""

from __future__ import annotations

import ctypes
import fcntl
import os
import socket
import struct

RECEIVE_BUFFER = 32 << 20
SEND_BUFFER = 256 << 10
"""The send buffer (bytes). The kernel doubles it for its own overhead, so it has room for about 220 full frames."""

# Not in the socket module: asm-generic/socket.h, linux/sockios.h
_SO_ATTACH_FILTER = 26
_SO_SNDBUFFORCE = 32
_SO_RCVBUFFORCE = 33
_SIOCGIFCONF = 0x8912
_SIOCGIFMTU = 0x8921
_IFCONF = struct.Struct("@iP")
_IFREQ_SIZE = 16 + struct.calcsize("@LLHBBB0L")


def attach_filter(raw: socket.socket, program: bytes) -> None:
    """Have the kernel drop what this BPF program doesn't let in."""
    # struct sock_fprog: a count and a pointer. The kernel reads the program during the call only.
    buffer = ctypes.create_string_buffer(program, len(program))
    raw.setsockopt(
        socket.SOL_SOCKET, _SO_ATTACH_FILTER, struct.pack("@HP", len(program) // 8, ctypes.addressof(buffer))
    )


def set_receive_buffer(raw: socket.socket, size: int) -> None:
    """Set it, in bytes. Only with CAP_NET_ADMIN may it exceed net.core.rmem_max."""
    _set_buffer(raw, _SO_RCVBUFFORCE, socket.SO_RCVBUF, size)


def set_send_buffer(raw: socket.socket, size: int) -> None:
    """Set it, in bytes. Only with CAP_NET_ADMIN may it exceed net.core.wmem_max."""
    _set_buffer(raw, _SO_SNDBUFFORCE, socket.SO_SNDBUF, size)


def _set_buffer(raw: socket.socket, forced: int, plain: int, size: int) -> None:
    try:
        raw.setsockopt(socket.SOL_SOCKET, forced, size)
    except PermissionError:
        raw.setsockopt(socket.SOL_SOCKET, plain, size)


def ask_interface(raw: socket.socket, interface: str, request: int) -> bytes:
    """Return the union in `struct ifreq` that follows the name. ENODEV: there is no such interface."""
    return fcntl.ioctl(raw.fileno(), request, struct.pack("16s24x", interface.encode()))[16:]


def read_mtu(raw: socket.socket, interface: str) -> int:
    """The MTU of an interface, in bytes."""
    return int(struct.unpack_from("=i", ask_interface(raw, interface, _SIOCGIFMTU))[0])


def ipv4_interfaces(raw: socket.socket) -> set[str]:
    """The interfaces that have an IPv4 address. Unlike SIOCGIFADDR, this works with a socket of any family."""
    size = _IFCONF.unpack(fcntl.ioctl(raw.fileno(), _SIOCGIFCONF, _IFCONF.pack(0, 0)))[0]
    buffer = ctypes.create_string_buffer(size)
    fcntl.ioctl(raw.fileno(), _SIOCGIFCONF, _IFCONF.pack(size, ctypes.addressof(buffer)))
    listed = buffer.raw
    labels = (listed[at : at + 16].partition(b"\0")[0] for at in range(0, size, _IFREQ_SIZE))
    return {os.fsdecode(label.partition(b":")[0]) for label in labels}
