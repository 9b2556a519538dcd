"""Limits the connections of those who have shown no key. ZeroMQ itself takes any number, each with a descriptor."""

from __future__ import annotations

import contextlib
import socket
import struct
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

import trio
import zmq

from l2sync.base.addresses import network_of

MOST = 128
"""The most connections to one address by which no message has come yet."""
_EVENT = struct.Struct("=HI")
_AT_ONCE = 512
"""So many events are read before other tasks have their turn."""


class _Ends(NamedTuple):
    """Tells a connection from a later one with the same descriptor."""

    port: int
    host: str
    their_port: int


class PreAuthLimiter:
    """Beyond `MOST`, the network that has the most connections loses its oldest one. So none keeps the others out.

    ZeroMQ accepts in a thread of its own, and tells of it afterwards. So there may be more for a moment.
    """

    def __init__(self, listener: zmq.Socket[bytes]) -> None:
        self._listener = listener
        self._open: dict[int, tuple[str, _Ends]] = {}
        """The network and the ends of each connection, by its descriptor. The oldest one comes first."""
        self._with_key: dict[int, _Ends | None] = {}
        """For each descriptor, the last connection by which a message has come. Its beginning may be told later."""
        place = f"inproc://strangers-{id(self)}"
        listener.monitor(place, zmq.EVENT_ACCEPTED | zmq.EVENT_DISCONNECTED)
        self._events = listener.context.socket(zmq.PAIR)
        self._events.set(zmq.RCVHWM, 0)  # a full queue would stop ZeroMQ's thread, and with it all links
        self._events.connect(place)

    async def run(self) -> None:
        """Keep the limit until cancelled."""
        try:
            while True:
                if self._read():
                    await trio.lowlevel.wait_readable(int(self._events.get(zmq.FD)))
                else:
                    await trio.lowlevel.checkpoint()
        finally:
            self._listener.monitor(None, 0)  # first, because ZeroMQ's thread would wait for a reader for ever
            self._events.close(0)

    def has_key(self, frame: zmq.Frame) -> None:
        """This has come, so its connection is no stranger's."""
        descriptor = int(frame.get(zmq.SRCFD))
        self._open.pop(descriptor, None)
        with contextlib.suppress(OSError), _borrowed(descriptor) as connection:
            self._with_key[descriptor] = _ends(connection)

    def _read(self) -> bool:
        """Note which connections have begun and ended. Returns whether that were all."""
        for _ in range(_AT_ONCE):
            try:
                told, address = self._events.recv_multipart(zmq.NOBLOCK)
            except zmq.Again:
                return True
            event, descriptor = _EVENT.unpack(told)
            self._open.pop(descriptor, None)
            if event == zmq.EVENT_ACCEPTED:
                self._accepted(descriptor, address.decode().rpartition(":")[2])
        return False

    def _accepted(self, descriptor: int, port: str) -> None:
        with contextlib.suppress(OSError), _borrowed(descriptor) as connection:
            ends = _ends(connection)
            if ends is not None and str(ends.port) == port and ends != self._with_key.get(descriptor):
                self._open[descriptor] = network_of(ends.host), ends
        if len(self._open) > MOST:
            self._make_room()

    def _make_room(self) -> None:
        ((greedy, _),) = Counter(network for network, _ in self._open.values()).most_common(1)
        oldest = next(descriptor for descriptor, (network, _) in self._open.items() if network == greedy)
        _, ends = self._open.pop(oldest)
        with contextlib.suppress(OSError), _borrowed(oldest) as connection:
            if _ends(connection) == ends:
                connection.shutdown(socket.SHUT_RDWR)  # then ZeroMQ closes it


@contextlib.contextmanager
def _borrowed(descriptor: int) -> Iterator[socket.socket]:
    """A socket that ZeroMQ may close at any time. It is no copy, because no descriptor may be free. Raises OSError."""
    connection = socket.socket(fileno=descriptor)
    try:
        yield connection
    finally:
        connection.detach()


def _ends(connection: socket.socket) -> _Ends | None:
    match connection.getsockname(), connection.getpeername():
        case (_, int(port), *_), (str(host), int(their_port), *_):
            return _Ends(port, host, their_port)
    return None
