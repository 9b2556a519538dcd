"""Limits unauthenticated connections. ZeroMQ itself accepts any number, and each costs a descriptor."""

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

MAX_UNAUTHENTICATED = 128
"""The most connections to one address by which no message has come yet."""
_EVENT = struct.Struct("=HI")
_BATCH_SIZE = 512
"""The most events that are read before other tasks run."""


class _Endpoints(NamedTuple):
    """A connection's ports and peer address, which distinguish it from a later one with the same descriptor."""

    port: int
    host: str
    peer_port: int


class PreAuthLimiter:
    """Limits a listener's unauthenticated connections. When full, evicts the oldest one of the busiest network.

    ZeroMQ accepts in its own thread, and reports it afterwards. So the limit may be exceeded for a moment.
    """

    def __init__(self, listener: zmq.Socket[bytes]) -> None:
        self._listener = listener
        self._open: dict[int, tuple[str, _Endpoints]] = {}
        """The network and the ends of each connection, by its descriptor. The oldest one comes first."""
        self._authenticated: dict[int, _Endpoints | None] = {}
        """For each descriptor, the last connection by which a message has come. Its beginning may be reported later."""
        endpoint = f"inproc://pre-auth-{id(self)}"
        listener.monitor(endpoint, zmq.EVENT_ACCEPTED | zmq.EVENT_DISCONNECTED)
        self._events = listener.context.socket(zmq.PAIR)
        self._events.set(zmq.RCVHWM, 0)  # a full queue would stop ZeroMQ's thread, and with it all links
        self._events.connect(endpoint)

    async def run(self) -> None:
        """Keep the limit until cancelled."""
        try:
            while True:
                if self._read_events():
                    await trio.lowlevel.wait_readable(int(self._events.get(zmq.FD)))
                else:
                    await trio.lowlevel.checkpoint()
        finally:
            self._listener.monitor(None, 0)  # first, because ZeroMQ's thread would wait for a reader for ever
            self._events.close(0)

    def mark_authenticated(self, frame: zmq.Frame) -> None:
        """Exempt the connection on which this frame arrived from the limit."""
        descriptor = int(frame.get(zmq.SRCFD))
        self._open.pop(descriptor, None)
        with contextlib.suppress(OSError), _borrowed(descriptor) as connection:
            self._authenticated[descriptor] = _endpoints(connection)

    def _read_events(self) -> bool:
        """Read a batch of accept and disconnect events. Returns whether none is left."""
        for _ in range(_BATCH_SIZE):
            try:
                message, address = self._events.recv_multipart(zmq.NOBLOCK)
            except zmq.Again:
                return True
            event, descriptor = _EVENT.unpack(message)
            self._open.pop(descriptor, None)
            if event == zmq.EVENT_ACCEPTED:
                self._accepted(descriptor, address.decode().rpartition(":")[2])
        return False

    def _accepted(self, descriptor: int, port: str) -> None:
        with contextlib.suppress(OSError), _borrowed(descriptor) as connection:
            endpoints = _endpoints(connection)
            if (
                endpoints is not None
                and str(endpoints.port) == port
                and endpoints != self._authenticated.get(descriptor)
            ):
                self._open[descriptor] = network_of(endpoints.host), endpoints
        if len(self._open) > MAX_UNAUTHENTICATED:
            self._evict()

    def _evict(self) -> None:
        ((busiest, _),) = Counter(network for network, _ in self._open.values()).most_common(1)
        oldest = next(descriptor for descriptor, (network, _) in self._open.items() if network == busiest)
        _, endpoints = self._open.pop(oldest)
        with contextlib.suppress(OSError), _borrowed(oldest) as connection:
            if _endpoints(connection) == endpoints:
                connection.shutdown(socket.SHUT_RDWR)  # then ZeroMQ closes it


@contextlib.contextmanager
def _borrowed(descriptor: int) -> Iterator[socket.socket]:
    """A socket that ZeroMQ may close at any time. It is no copy, because no descriptor may be free. Raises OSError."""
    connection = socket.socket(fileno=descriptor)
    try:
        yield connection
    finally:
        connection.detach()


def _endpoints(connection: socket.socket) -> _Endpoints | None:
    match connection.getsockname(), connection.getpeername():
        case (_, int(port), *_), (str(host), int(peer_port), *_):
            return _Endpoints(port, host, peer_port)
    return None
