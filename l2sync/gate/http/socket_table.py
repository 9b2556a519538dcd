"""Which user of this host owns a TCP socket, as the kernel says."""

from __future__ import annotations

import math
import resource
import struct
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import TypeAlias

import trio

from l2sync.base.addresses import plain_address

from .socket_query import ESTABLISHED, Address, Owner, ask_owner

Ends: TypeAlias = tuple[Address, Address]
"""The addresses of a socket and of its peer."""
TABLES = Path("/proc/self/net/tcp"), Path("/proc/self/net/tcp6")
_SLOW_S, _PATIENCE_S = 0.01, 60.0
"""If an answer takes longer, all further ones are awaited in a thread for so long.

Before Linux 6.9, other users of the host could keep the kernel from answering.
"""


class _Look:
    """One look, for all who have asked before it began."""

    def __init__(self) -> None:
        self.wanted: set[Ends] = set()
        self.found: dict[Ends, Owner] | None = None


class SocketTable:
    """Finds the owners of connected sockets.

    The kernel is asked for each socket. Where it takes no such question, its table of all connections is read. That
    takes it 20 ms and more on a host with much memory, however few connections there are. So it happens in a thread,
    one look serves all who wait, and there is one at a time.
    """

    def __init__(self) -> None:
        self._turn = trio.Lock()
        self._next = _Look()
        self._answers = False
        """Whether the kernel has ever found a socket. Before, it may lack the module."""
        self._patient_until = -math.inf

    async def find(self, socket: Address, peer: Address) -> Owner | None:
        """Who owned the socket with these two addresses at a moment after the call; None: there was none.

        In the moment in which a socket is closed, the kernel may name root. So root must be named twice.

        Raises OSError.
        """
        ends, now = (socket, peer), trio.current_time()
        if self._answers and now >= self._patient_until:
            waits = _waits()
            owner = self._look({ends}).get(ends)
            if trio.current_time() > now + _SLOW_S and _waits() > waits:
                self._patient_until = now + _PATIENCE_S
            return owner
        look = self._next
        look.wanted.add(ends)
        async with self._turn:
            if look.found is None:
                if look is self._next:
                    self._next = _Look()
                look.found = await trio.to_thread.run_sync(self._look, frozenset(look.wanted), abandon_on_cancel=True)
        return look.found.get(ends)

    def _look(self, wanted: Collection[Ends]) -> dict[Ends, Owner]:
        found = self._find_all(wanted)
        if roots := {ends for ends, owner in found.items() if not owner.user}:
            again = self._find_all(roots)
            for ends in roots:
                if again.get(ends) != found[ends]:
                    del found[ends]
        return found

    def _find_all(self, wanted: Collection[Ends]) -> dict[Ends, Owner]:
        with suppress(OSError):  # the service may not ask
            found = {ends: owner for ends in wanted if (owner := ask_owner(*ends))}
            self._answers = self._answers or bool(found)
            if self._answers:
                return found
        return _read(wanted)


def _waits() -> int:
    """How often this thread has waited for something other than a processor."""
    return resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw


def _read(wanted: Collection[Ends]) -> dict[Ends, Owner]:
    """Look for sockets in the table."""
    written = {(_written(socket), _written(peer)): (socket, peer) for socket, peer in wanted}
    found: dict[Ends, Owner] = {}
    for table in TABLES:  # a socket for IPv6 may use IPv4
        if len(found) < len(wanted):
            _read_table(table, written, found)
    return found


def _read_table(table: Path, wanted: dict[tuple[bytes, bytes], Ends], found: dict[Ends, Owner]) -> None:
    with open(table, "rb") as rows:
        next(rows)  # the names of the columns
        for row in rows:
            _, socket, peer, state, _, _, _, user, _, inode, *_ = row.split(None, 10)
            ends = wanted.get((socket.removeprefix(_MAPPED), peer.removeprefix(_MAPPED)))
            # A socket that is closed has no inode, and seems to be root's.
            if ends and int(state, 16) == ESTABLISHED and int(inode):
                found[ends] = Owner(int(user), int(inode))
                if len(found) == len(wanted):
                    return


def _hex(packed: bytes) -> bytes:
    """An address as the table has it: numbers of 32 bits, in this machine's order of bytes."""
    words = struct.unpack(f"={len(packed) // 4}I", packed)
    return "".join(f"{word:08X}" for word in words).encode()


_MAPPED = _hex(bytes(10) + b"\xff\xff")
"""How an address of IPv4 begins in the table of IPv6."""


def _written(address: Address) -> bytes:
    return _hex(plain_address(address[0]).packed) + f":{address[1]:04X}".encode()
