"""A ZeroMQ socket on trio."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import trio
import zmq

_AT_ONCE = 64
"""So many messages are received before other tasks have their turn."""


class TrioSocket:
    """Gives each message that arrives to a function. `run` has to run for it."""

    def __init__(
        self,
        socket: zmq.Socket[bytes],
        receive: Callable[[list[zmq.Frame]], None],
        *,
        changed: Callable[[bool], None] | None = None,
        received: Callable[[], None] | None = None,
    ) -> None:
        """``changed`` is told when messages can be sent, and when they can't any more.

        ``received`` is called when all messages that were there have been received.
        """
        self.socket = socket
        self._receive, self._changed, self._received = receive, changed, received
        self._open = False
        self._sleep = trio.CancelScope()

    async def run(self) -> None:
        """Receive until cancelled."""
        # This descriptor is readable after each change until somebody looks at the events, and not as long as there are
        # messages. So the events are looked at before each sleep, and after each use of the socket.
        descriptor = int(self.socket.get(zmq.FD))
        while True:
            events = self._events()
            if events & zmq.POLLIN:
                self._take()
                await trio.lowlevel.checkpoint()
                continue
            with trio.CancelScope() as self._sleep:
                await trio.lowlevel.wait_readable(descriptor)

    def _events(self) -> int:
        events = int(self.socket.get(zmq.EVENTS))
        if self._changed is not None and bool(events & zmq.POLLOUT) != self._open:
            self._open = not self._open
            self._changed(self._open)
            events = int(self.socket.get(zmq.EVENTS))
        return events

    def _take(self) -> None:
        for _ in range(_AT_ONCE):
            try:
                message = self.socket.recv_multipart(zmq.NOBLOCK, copy=False)
            except zmq.Again:
                break
            self._receive(message)
        if self._received is not None:
            self._received()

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
