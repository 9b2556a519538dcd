"""Listening TCP sockets that survive a reload: opened here, or inherited by systemd socket activation."""

from __future__ import annotations

import contextlib
import errno
import os
import socket
from collections.abc import Collection, Iterable, Iterator

from .late import log_wait
from .settings import SettingsError, split_address

_LISTEN_FDS_START = 3
"""The first file descriptor from systemd (sd_listen_fds(3))."""
_BACKLOG = 1500
"""Length of the accept queue. Beyond it the kernel drops SYNs, and clients retry only seconds later."""
_IP_FREEBIND = 15
"""Allows to bind to an address that the host does not have yet (ip(7)). It also holds for IPv6 sockets."""


def activated_sockets() -> list[socket.socket]:
    """The sockets that systemd has opened for this process, if it has."""
    if os.environ.get("LISTEN_PID") != str(os.getpid()):
        return []
    count = int(os.environ.get("LISTEN_FDS", "0"))
    return [socket.socket(fileno=number) for number in range(_LISTEN_FDS_START, _LISTEN_FDS_START + count)]


class Listeners:
    """A service's listening sockets. They stay open while the settings change, so that no client is refused.

    ``activated``: sockets from systemd. If there are any, they are used instead of those that the settings name.
    """

    def __init__(self, activated: Iterable[socket.socket]) -> None:
        self._activated = tuple(activated)
        self._opened: dict[str, socket.socket] = {}

    def open(self, addresses: Collection[str]) -> list[socket.socket]:
        """Copies of the sockets for these addresses, for the caller to close.

        Raises SettingsError if an address can't be used. Then those that were open stay so. That includes a new
        address that this host lacks, so that a typing error replaces no socket that works.
        """
        if self._activated:
            return [sock.dup() for sock in self._activated]
        opened: dict[str, socket.socket] = {}
        v6_only = len({":" in split_address(address)[0] for address in addresses}) > 1
        # Only for a change: if the first socket at a port did that, the kernel would let any other gate share it.
        reuse_port = bool(self._opened)
        if self._opened and (absent := absent_addresses(one for one in addresses if one not in self._opened)):
            raise SettingsError(absent[0])
        try:
            with _reusing_ports(self._opened.values()):
                for address in addresses:
                    opened[address] = self._opened.get(address) or listen(address, v6_only, reuse_port)
        except SettingsError:
            _close(opened, self._opened)
            raise
        _set_reuse_port(opened.values(), False)
        _close(self._opened, opened)
        self._opened = opened
        return [sock.dup() for sock in opened.values()]

    def close(self) -> None:
        """Close the sockets. Copies stay open."""
        _close(self._opened, {})
        self._opened = {}


def _close(sockets: dict[str, socket.socket], keep: dict[str, socket.socket]) -> None:
    for address, sock in sockets.items():
        if address not in keep:
            sock.close()


@contextlib.contextmanager
def _reusing_ports(sockets: Iterable[socket.socket]) -> Iterator[None]:
    """Let new sockets share the ports of these: 0.0.0.0 can replace 127.0.0.1 while that is still open."""
    _set_reuse_port(sockets, True)
    try:
        yield
    finally:
        _set_reuse_port(sockets, False)


def _set_reuse_port(sockets: Iterable[socket.socket], allowed: bool) -> None:
    for sock in sockets:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, allowed)


def listen(address: str, v6_only: bool = False, reuse_port: bool = False) -> socket.socket:
    """Listen at an address. If this host lacks it, that is logged, and clients come once it has. Raises SettingsError.

    ``v6_only``: IPv4 has sockets of its own. ``reuse_port``: the port may be in use by this gate.
    """
    host, port = split_address(address)
    listener = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_STREAM)
    try:
        if ":" in host and v6_only:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        _set_reuse_port([listener], reuse_port)
        listener.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
        listener.bind((host, port))
        listener.listen(_BACKLOG)
    except OSError as error:
        listener.close()
        if error.errno == errno.EADDRINUSE:
            raise SettingsError(f"{address} is in use by another program, or by another gate") from None
        raise SettingsError(f"{address}: {error.strerror or error}") from None
    for reason in absent_addresses([address]):
        log_wait(reason)
    return listener


def absent_addresses(addresses: Iterable[str]) -> list[str]:
    """A sentence for each of these addresses, with ports, that this host does not have now. Raises SettingsError."""
    return [f"{one}: this host does not have that address" for one in addresses if _lacks(split_address(one)[0])]


def _lacks(host: str) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_STREAM) as probe:
            probe.bind((host, 0))
    except OSError as error:
        return error.errno == errno.EADDRNOTAVAIL
    return False
