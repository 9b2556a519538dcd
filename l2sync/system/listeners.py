"""The sockets at which the service listens: its own, or those that systemd has opened for it."""

from __future__ import annotations

import contextlib
import errno
import os
import socket
from collections.abc import Collection, Iterable, Iterator

from .settings import SettingsError, split_address

_FIRST_GIVEN = 3
"""The first file descriptor from systemd (sd_listen_fds(3))."""
_BACKLOG = 1500
"""How many clients may wait to be accepted. Beyond that, the kernel drops what they send, and they try again seconds
later.
"""


def given_sockets() -> list[socket.socket]:
    """The sockets that systemd has opened for this process, if it has."""
    if os.environ.get("LISTEN_PID") != str(os.getpid()):
        return []
    count = int(os.environ.get("LISTEN_FDS", "0"))
    return [socket.socket(fileno=number) for number in range(_FIRST_GIVEN, _FIRST_GIVEN + count)]


class Listeners:
    """Keeps sockets open while the settings change, so that no client is turned away.

    ``given``: sockets from systemd. If there are any, they are used instead of those that the settings name.
    """

    def __init__(self, given: Iterable[socket.socket]) -> None:
        self._given = tuple(given)
        self._opened: dict[str, socket.socket] = {}

    def open(self, addresses: Collection[str]) -> list[socket.socket]:
        """Copies of the sockets for these addresses, for the caller to close.

        Raises SettingsError if an address can't be used. Then those that were open stay so.
        """
        if self._given:
            return [one.dup() for one in self._given]
        opened: dict[str, socket.socket] = {}
        both = len({":" in split_address(address)[0] for address in addresses}) > 1
        # Only for a change: if the first socket at a port did that, the kernel would let any other gate share it.
        share = bool(self._opened)
        try:
            with _shared(self._opened.values()):
                for address in addresses:
                    opened[address] = self._opened.get(address) or listen(address, both, share)
        except SettingsError:
            _close(opened, self._opened)
            raise
        _share(opened.values(), False)
        _close(self._opened, opened)
        self._opened = opened
        return [one.dup() for one in opened.values()]

    def close(self) -> None:
        """Close the sockets. Copies stay open."""
        _close(self._opened, {})
        self._opened = {}


def _close(sockets: dict[str, socket.socket], but: dict[str, socket.socket]) -> None:
    for address, one in sockets.items():
        if address not in but:
            one.close()


@contextlib.contextmanager
def _shared(sockets: Iterable[socket.socket]) -> Iterator[None]:
    """Let new sockets share the ports of these: 0.0.0.0 can replace 127.0.0.1 while that is still open."""
    _share(sockets, True)
    try:
        yield
    finally:
        _share(sockets, False)


def _share(sockets: Iterable[socket.socket], allowed: bool) -> None:
    for one in sockets:
        one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, allowed)


def listen(address: str, both: bool = False, share: bool = False) -> socket.socket:
    """Listen at an address. Raises SettingsError.

    ``both``: IPv4 has sockets of its own. ``share``: the port may be in use by this gate.
    """
    host, port = split_address(address)
    listener = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_STREAM)
    try:
        if ":" in host and both:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        _share([listener], share)
        listener.bind((host, port))
        listener.listen(_BACKLOG)
    except OSError as error:
        listener.close()
        if error.errno == errno.EADDRINUSE:
            raise SettingsError(f"{address} is in use by another program, or by another gate") from None
        raise SettingsError(f"{address}: {error.strerror or error}") from None
    return listener
