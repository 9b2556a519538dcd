"""One established connection to another gate: pacing, acks and keep-alives."""

from __future__ import annotations

import time
from collections.abc import Callable

import trio

from l2sync.base.time_units import SECOND
from l2sync.overlay.wide_queue import WideQueue

from .handshake import Hello
from .messages import Ack, pack_packets, parse

IDLE_TIMEOUT = 5 * SECOND
"""A connection that has received nothing for this long is closed."""
_KEEPALIVE_INTERVAL = SECOND


class Connection:
    """A connection after the handshake. Paces packets, and acks what arrives. Times are monotonic, in ns."""

    def __init__(
        self,
        hello: Hello,
        key: str,
        send: Callable[[bytes], bool],
        close: Callable[[], None],
        on_packet: Callable[[bytes], None],
        dirty: set[Connection],
        max_rate: int | None,
    ) -> None:
        """``key``: the client key that it was made with. ``close`` closes it, and may be called more than once.

        ``dirty``: the set to which it adds itself when it has to be flushed.
        """
        self.hello, self.key, self.close = hello, key, close
        self.queue = WideQueue(max_rate)
        self.received = 0
        self._on_packet = on_packet
        self._received_at = self._sent_at = time.monotonic_ns()
        self._send, self._dirty = send, dirty
        self._pending_ack: Ack | None = None
        self._urgent_sent = trio.Event()

    def receive(self, data: bytes) -> None:
        """Handle a received message. Raises BadMessage."""
        now = self._received_at = time.monotonic_ns()
        message = parse(data)
        self._dirty.add(self)
        if isinstance(message, Ack):
            self.queue.acked(message.number, message.delay, now)
            return
        if message.number:
            self._pending_ack = Ack(message.number, now - message.sent_at)
        self.received += len(data)
        for packet in message.packets:
            self._on_packet(packet)

    def put(self, packet: bytes, urgent: bool) -> None:
        """Add a packet. `flush` sends it."""
        self.queue.put(packet, urgent, time.monotonic_ns())
        self._dirty.add(self)

    def flush(self) -> None:
        """Ack what has come, and send what may be sent."""
        if self._pending_ack is not None:
            ack, self._pending_ack = self._pending_ack, None
            self._send(ack.pack())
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

    def on_closed(self) -> None:
        """Wake the tasks that wait in `send`."""
        self._urgent_sent.set()

    def keep_alive(self) -> None:
        """Send something if nothing was sent for a while, and end if nothing has come."""
        now = time.monotonic_ns()
        if now - self._received_at > IDLE_TIMEOUT:
            self.close()
        elif now - self._sent_at >= _KEEPALIVE_INTERVAL:
            self._sent_at = now
            self._send(pack_packets(0, now, ()))  # number 0 needs no ack
