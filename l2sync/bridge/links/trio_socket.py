"""A ZeroMQ socket on trio."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import trio
import zmq

_BATCH_SIZE = 64
"""The most messages that are received before other tasks run."""


class TrioSocket:
    """A ZeroMQ socket driven by trio. While `run` runs, ``receive`` is called with each message."""

    def __init__(
        self,
        socket: zmq.Socket[bytes],
        receive: Callable[[list[zmq.Frame]], None],
        *,
        on_writable: Callable[[bool], None] | None = None,
        on_drained: Callable[[], None] | None = None,
    ) -> None:
        """``on_writable`` is called with True when messages can be sent, and with False when they no longer can.

        ``on_drained`` is called after each batch of received messages.
        """
        self.socket = socket
        self._receive, self._on_writable, self._on_drained = receive, on_writable, on_drained
        self._writable = False
        self._sleep = trio.CancelScope()

    async def run(self) -> None:
        """Receive until cancelled."""
        # This descriptor is readable after each change until somebody looks at the events, and not as long as there are
        # messages. So the events are looked at before each sleep, and after each use of the socket.
        descriptor = int(self.socket.get(zmq.FD))
        while True:
            events = self._events()
            if events & zmq.POLLIN:
                self._receive_batch()
                await trio.lowlevel.checkpoint()
                continue
            with trio.CancelScope() as self._sleep:
                await trio.lowlevel.wait_readable(descriptor)

    def _events(self) -> int:
        events = int(self.socket.get(zmq.EVENTS))
        if self._on_writable is not None and bool(events & zmq.POLLOUT) != self._writable:
            self._writable = not self._writable
            self._on_writable(self._writable)
            events = int(self.socket.get(zmq.EVENTS))
        return events

    def _receive_batch(self) -> None:
        for _ in range(_BATCH_SIZE):
            try:
                message = self.socket.recv_multipart(zmq.NOBLOCK, copy=False)
            except zmq.Again:
                break
            self._receive(message)
        if self._on_drained is not None:
            self._on_drained()

    def send(self, parts: Sequence[bytes]) -> bool:
        """Send a message; returns False if that is not possible now."""
        try:
            self.socket.send_multipart(parts, zmq.NOBLOCK)
        except zmq.ZMQError:  # the queue is full, or nobody is there
            self._sleep.cancel()
            return False
        if int(self.socket.get(zmq.EVENTS)) & zmq.POLLIN:
            self._sleep.cancel()
        return True
