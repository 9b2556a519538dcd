"""What waits for a wide link: in which order it goes, and how fast.

A wide link is a stream with acks, over a path that others use too. What the stream's own buffers hold can't be
overtaken any more. So this queue lets only as much go as the path carries. A ping can pass the rest.

How much may be on its way (the window) follows the delay, in the manner of LEDBAT (RFC 6817): the acks tell how long
each message took. Beyond the shortest time of the last minute, it has waited in queues. If that is longer than
`TARGET`, the window shrinks. So the link yields to traffic that fills the path's queues, and takes what is left.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import NamedTuple

from l2sync.base.time_units import MS, SECOND

TARGET = 50 * MS
"""How long the link's own packets may wait in the path's queues."""
LONGEST_WAIT = SECOND
"""What has waited longer is dropped. Its sender has sent it again by then."""
MOST_WAITING = 4096
MOST_WAITING_BYTES = MOST_WAITING * 1500
"""The most that waits, of each kind. A bridge rejects a crossing that 8192 later ones have overtaken."""
LEAST_WINDOW, MOST_WINDOW = 6000, 32 << 20
"""In bytes."""
LARGEST_MESSAGE = 32 << 10
"""Packets go together in one message, up to this many bytes. A single packet may be longer."""
_AHEAD = 64 << 10
"""Urgent packets may exceed the window by this many bytes."""
_GAIN = 0.25
"""By which part the window changes in a round trip at the most."""
_SAMPLES = 4
"""The shortest of so many delays counts, because a busy host adds to some."""
_AGE = 10 * SECOND
_AGES = 6
_BURST = 5 * MS
"""With a highest rate, what may be sent at once."""


class Message(NamedTuple):
    """Packets to send together. The receiver acks the number."""

    number: int
    packets: list[bytes]


@dataclass(slots=True)
class _Delays:
    """The delays of the last minute. The clocks of sender and receiver may differ by any constant time."""

    _shortest: deque[int] = field(default_factory=lambda: deque(maxlen=_AGES))
    _latest: deque[int] = field(default_factory=lambda: deque(maxlen=_SAMPLES))
    _until: int = 0

    def add(self, delay: int, now: int) -> int:
        """Note a delay. Returns how long packets wait in queues now."""
        if now >= self._until:
            self._until = now + _AGE
            self._shortest.append(delay)
        self._shortest[-1] = min(self._shortest[-1], delay)
        self._latest.append(delay)
        return min(self._latest) - min(self._shortest)


class WideQueue:
    """The sending side of one wide link. All times are in ns."""

    def __init__(self, most_rate: int | None = None) -> None:
        """``most_rate``: the highest rate in bytes per second."""
        self.most_rate = most_rate
        self.sent = 0
        """Bytes so far."""
        self.dropped = 0
        """Packets so far."""
        self.round_trip: int | None = None
        self.window = 10 * LEAST_WINDOW
        """How many bytes may be on their way."""
        self._waiting: tuple[deque[tuple[int, bytes]], deque[tuple[int, bytes]]] = deque(), deque()
        """The urgent packets and the others, each with the time when it came."""
        self._waiting_bytes = [0, 0]
        self._on_way: deque[tuple[int, int, int]] = deque()
        """For each message that is not acked: its number, its bytes, and when it was sent."""
        self._bytes_on_way = 0
        self._number = 0
        self._delays = _Delays()
        self._starting = True
        """The window grows fast, until packets begin to wait in the path's queues."""
        self._free_at = 0
        """When the highest rate allows the next packet."""

    def put(self, packet: bytes, urgent: bool, now: int) -> None:
        """Add a packet. If too many wait, the oldest of its kind is dropped."""
        kind = int(not urgent)
        self._waiting[kind].append((now, packet))
        self._waiting_bytes[kind] += len(packet)
        while len(self._waiting[kind]) > MOST_WAITING or self._waiting_bytes[kind] > MOST_WAITING_BYTES:
            self._remove_oldest(kind)
            self.dropped += 1

    def _remove_oldest(self, kind: int) -> None:
        self._waiting_bytes[kind] -= len(self._waiting[kind].popleft()[1])

    def take(self, now: int) -> Message | None:
        """The next message to send now; None if nothing may be sent yet: see `next_deadline`."""
        packets, size = list[bytes](), 0
        for kind, room in enumerate(self._room(now)):
            while self._waiting[kind]:
                since, packet = self._waiting[kind][0]
                if now - since > LONGEST_WAIT:
                    self.dropped += 1
                elif room <= 0 or (packets and size + len(packet) > self._largest()):
                    break
                else:
                    packets.append(packet)
                    size += len(packet)
                    room -= len(packet)
                self._remove_oldest(kind)
        if not packets:
            return None
        self._number += 1
        self._on_way.append((self._number, size, now))
        self._bytes_on_way += size
        self.sent += size
        if self.most_rate:
            self._free_at = max(self._free_at, now - _BURST) + size * SECOND // self.most_rate
        return Message(self._number, packets)

    def _room(self, now: int) -> tuple[int, int]:
        """How many bytes may go now: of urgent packets, and of others."""
        room = self.window - self._bytes_on_way
        return room + _AHEAD, room if not self.most_rate or now >= self._free_at else 0

    def _largest(self) -> int:
        """A message that takes long to send would hold up what is urgent."""
        return min(self.window // 8, LARGEST_MESSAGE)

    def next_deadline(self) -> int | None:
        """When `take` has to be called again, if neither an ack nor a packet comes before; None: not before."""
        return self._free_at if self.most_rate and self._waiting[1] and self._bytes_on_way < self.window else None

    def urgent_waiting(self) -> int:
        """How many urgent packets wait."""
        return len(self._waiting[0])

    def acked(self, number: int, delay: int, now: int) -> None:
        """All messages up to this one have arrived. ``delay``: the receiver's time then, less that of the sending."""
        on_way, arrived, sent_at = self._bytes_on_way, 0, now
        while self._on_way and self._on_way[0][0] <= number:
            _, size, sent_at = self._on_way.popleft()
            arrived += size
        if not arrived:
            return
        self._bytes_on_way -= arrived
        trip = now - sent_at
        self.round_trip = trip if self.round_trip is None else (7 * self.round_trip + trip) // 8
        queued = self._delays.add(delay, now)
        off_target = max(-1.0, 1 - queued / TARGET)
        if off_target < 0.5:
            self._starting = False
        if off_target > 0 and 2 * on_way < self.window:
            return  # it would grow although nobody needs it, and then let a burst go
        change = arrived if self._starting else int(_GAIN * off_target * arrived)
        self.window = min(max(self.window + change, LEAST_WINDOW), MOST_WINDOW)

    def rate(self) -> int:
        """The bytes per second that may be sent now; 0: not known yet."""
        if not self.round_trip:
            return self.most_rate or 0
        found = self.window * SECOND // self.round_trip
        return min(found, self.most_rate) if self.most_rate else found
