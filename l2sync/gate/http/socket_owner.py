"""Finds the user of this host who has opened a connection to it, as identd did."""

from __future__ import annotations

import os
import socket
from collections.abc import Awaitable, Callable
from functools import cache
from pathlib import Path

import trio

from l2sync.base.addresses import network_of
from l2sync.process.rights import Rights

from .socket_query import Owner
from .socket_table import SocketTable

_ESTABLISHED = 1
_ATTEMPTS = 3
_table = SocketTable()


class Peer:
    """The other end of a connection of this process. Raises OSError if it has gone already."""

    def __init__(self, ours: trio.SocketStream) -> None:
        self._ours = ours
        self.tls: trio.SSLStream[trio.SocketStream] | None = None
        self._owner: int | None = None
        self.inode = 0
        """Of the client's socket, once `owner` has found it."""
        self.rights: Rights | None = None
        """Those of the local process that has that socket, once they are known."""
        self._network = network_of(ours.socket.getpeername()[0])
        self.known_as = ""
        """The name of the caller, once it has sent a request with the right to do so."""
        self.go_on: Callable[[trio.abc.Stream], Awaitable[None]] | None = None
        """Has the connection from the end of the current request on. It sends the rest of the answer."""
        self.at_end: list[Callable[[], None]] = []
        """What to do when the connection has ended."""

    @property
    def client(self) -> str:
        """Whose connections are counted together. Users of this host are told apart after their first request."""
        if self.known_as:
            return self.known_as  # whatever address he has
        return self._network if self._owner is None else f"user {self._owner}"

    def certificate_name(self) -> str:
        """The common name in the client's certificate, which TLS has checked; empty: there is none."""
        certificate = self.tls.getpeercert() if self.tls else None
        parts = [part for group in (certificate or {}).get("subject", ()) for part in group]
        return next((text for kind, text in parts if kind == "commonName"), "")

    async def owner(self) -> int | None:
        """The number of the user who has opened the connection; None: it is another host's, or has ended.

        Somebody may close his socket, so that another program gets its addresses. Then our end is no longer connected:
        while it is, no other socket can have them.
        """
        if self._owner is None:
            try:
                here, there = self._ours.socket.getsockname()[:2], self._ours.socket.getpeername()[:2]
                found = await self._find(there, here)
                state = self._ours.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)
            except OSError:
                return None
            if state[0] == _ESTABLISHED and found is not None and found.user != overflow_user():
                self._owner, self.inode = found
        return self._owner

    async def _find(self, client: tuple[str, int], server: tuple[str, int]) -> Owner | None:
        for _ in range(_ATTEMPTS):  # while the table changes, a look may miss a row
            if owner := await _table.find(client, server):
                return owner
        return None


@cache
def overflow_user() -> int:
    """The number that stands for all users that this process can't see. Root may set it while the host starts."""
    try:
        return int(Path("/proc/sys/kernel/overflowuid").read_text())
    except OSError, ValueError:
        return 65534


def own_user() -> int | None:
    """The user of this process; None if others may have the same number."""
    user = os.geteuid()
    return None if user == overflow_user() else user
