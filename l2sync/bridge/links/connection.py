"""One connection to another gate, after both have introduced themselves."""

from __future__ import annotations

import time
from collections.abc import Callable

import trio

from l2sync.base.time_units import SECOND
from l2sync.overlay.wide_queue import WideQueue

from .introduction import Introduction
from .messages import Ack, pack_packets, parse

SILENT_AFTER = 5 * SECOND
"""A connection on which nothing has come for this long has ended."""
_ALIVE_EVERY = SECOND


class Connection:
    """Sends packets as fast as the path carries them, and acks what comes. Times are in ns of the monotonic clock."""

    def __init__(
        self,
        who: Introduction,
        key: str,
        send: Callable[[bytes], bool],
        end: Callable[[], None],
        busy: set[Connection],
        most_rate: int | None,
    ) -> None:
        """``key``: the client key under which it was made. ``end`` ends it. It may be called more than once.

        ``busy`` gets each connection that has to be flushed.
        """
        self.who, self.key, self.end = who, key, end
        self.queue = WideQueue(most_rate)
        self.received = 0
        self.take: Callable[[bytes], None] = lambda packet: None
        """Gets each packet that comes."""
        self._heard_at = self._sent_at = time.monotonic_ns()
        self._send, self._busy = send, busy
        self._owed: Ack | None = None
        self._urgent_sent = trio.Event()

    def receive(self, data: bytes) -> None:
        """Take a message. Raises BadMessage."""
        now = self._heard_at = time.monotonic_ns()
        message = parse(data)
        self._busy.add(self)
        if isinstance(message, Ack):
            self.queue.acked(message.number, message.delay, now)
            return
        if message.number:
            self._owed = Ack(message.number, now - message.sent_at)
        self.received += len(data)
        for packet in message.packets:
            self.take(packet)

    def put(self, packet: bytes, urgent: bool) -> None:
        """Add a packet. `flush` sends it."""
        self.queue.put(packet, urgent, time.monotonic_ns())
        self._busy.add(self)

    def flush(self) -> None:
        """Ack what has come, and send what may be sent."""
        if self._owed is not None:
            owed, self._owed = self._owed, None
            self._send(owed.pack())
        now = time.monotonic_ns()
        while (message := self.queue.take(now)) is not None:
            self._sent_at = now
            self._send(pack_packets(message.number, now, message.packets))
        if not self.queue.urgent_waiting():
            self._urgent_sent.set()

    async def send(self, packet: bytes) -> None:
        """Send an urgent packet, and wait until all urgent ones have been sent, or the connection has ended."""
        self.put(packet, urgent=True)
        if self._urgent_sent.is_set():
            self._urgent_sent = trio.Event()
        self.flush()
        await self._urgent_sent.wait()

    def ended(self) -> None:
        """Nobody need wait for it any more."""
        self._urgent_sent.set()

    def keep_alive(self) -> None:
        """Send something if nothing was sent for a while, and end if nothing has come."""
        now = time.monotonic_ns()
        if now - self._heard_at > SILENT_AFTER:
            self.end()
        elif now - self._sent_at >= _ALIVE_EVERY:
            self._sent_at = now
            self._send(pack_packets(0, now, ()))  # number 0 needs no ack
