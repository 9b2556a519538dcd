"""The link to nodes of other segments, by way of this host's gate. The agent gives it frames that it has checked.

All far nodes have this host's own address as theirs. So a node sends a frame for one of them to itself, and this link
takes it.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable, Collection, Sequence

from l2sync.link.base import BROADCAST, LinkStatistics, Received
from l2sync.overlay import Reach

ROOM = 32 << 20
LAZY_ROOM = 4 << 20
"""The most bytes of frames that wait for the node: those that wake it, and the others. Interfaces have as much room."""
_KIND_AT = 3
_LOCAL = b"\x02"
"""The first byte of an address that no manufacturer has given (IEEE 802, 8.2)."""
_GROUP = 1
"""The bit in the first byte of an address that is not one interface's alone."""


class _Queue:
    """Frames that wait for the node, in order."""

    def __init__(self, room: int) -> None:
        self.frames = deque[bytes]()
        self._room = room

    def put(self, frame: bytes) -> bool:
        """Add a frame. Returns False if there is no room."""
        if len(frame) > self._room:
            return False
        self._room -= len(frame)
        self.frames.append(frame)
        return True

    def take(self, limit: int) -> list[bytes]:
        """Remove and return the first frames."""
        taken = [self.frames.popleft() for _ in range(min(limit, len(self.frames)))]
        self._room += sum(map(len, taken))
        return taken


class GateLink:
    """Frames to and from the gate. Nothing here blocks, and nothing is refused: what has no room is dropped.

    ``unhurried``: the kinds of frames that must not wake the node.
    """

    interface = "gate"
    queue_full = False

    def __init__(self, unhurried: bytes = b"", mtu: int = 1500) -> None:
        self.hand_over: Callable[[Sequence[bytes], Reach], None] | None = None
        """Takes the frames that the node sends; None while the gate wants none."""
        self.mtu = mtu
        self.mac = _LOCAL + os.urandom(5)
        """The host's own address, which all far nodes share. Without an interface, it is a random one."""
        self._unhurried = frozenset(unhurried)
        self._hurried, self._lazy = _Queue(ROOM), _Queue(LAZY_ROOM)
        self._ready = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._closed = False
        self._frames_in = self._bytes_in = self._frames_out = self._bytes_out = self._dropped = 0

    def fileno(self) -> int:
        """A descriptor that is readable while frames wait that are to wake the node."""
        return self._ready

    # --- for the node -----------------------------------------------------------------------------

    def send(self, payload: bytes, address: bytes | None = None) -> bool:
        """Hand a frame to the gate, if it wants any."""
        return self.send_run((payload,), address) == 1

    def send_run(self, payloads: Sequence[bytes], address: bytes | None = None) -> int:
        """Hand frames to the gate, if it wants any. Returns their number in any case."""
        if (hand_over := self.hand_over) is not None:
            hand_over(payloads, _reach(address))
            self._frames_out += len(payloads)
            self._bytes_out += sum(map(len, payloads))
        return len(payloads)

    def receive(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` waiting frames."""
        if not self._hurried.frames:
            return []
        received = self._hurried.take(limit)
        if not self._hurried.frames:
            os.eventfd_read(self._ready)
        return self._received(received)

    def receive_unhurried(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` waiting frames of the unhurried kinds."""
        return self._received(self._lazy.take(limit))

    def receive_strangers(self, limit: int = 64) -> list[Received]:
        """None: frames of unknown sessions come with the others, because somebody with the key has sealed them."""
        return []

    def _received(self, frames: list[bytes]) -> list[Received]:
        return [(frame, self.mac) for frame in frames]

    # --- for the agent ----------------------------------------------------------------------------

    def deliver(self, payload: bytes) -> None:
        """Give the node a frame that has come from another segment."""
        wakes = payload[_KIND_AT] not in self._unhurried
        queue = self._hurried if wakes else self._lazy
        wakes = wakes and not queue.frames
        if self._closed or not queue.put(payload):
            self._dropped += 1
            return
        self._frames_in += 1
        self._bytes_in += len(payload)
        if wakes:
            os.eventfd_write(self._ready, 1)

    # --- what belongs to an interface -------------------------------------------------------------

    def hear(self, sessions: Collection[int]) -> None:
        """Nothing: strangers can't send here."""

    def connected(self) -> bool:
        """True: there is no cable."""
        return True

    def refresh(self) -> bool:
        """Nothing ever changes."""
        return False

    def reopen(self) -> None:
        """Nothing: it is never down."""

    def statistics(self) -> LinkStatistics:
        """Return the counters. ``kernel_drops`` counts the frames for which there was no room."""
        return LinkStatistics(
            frames_in=self._frames_in,
            bytes_in=self._bytes_in,
            frames_out=self._frames_out,
            bytes_out=self._bytes_out,
            kernel_drops=self._dropped,
        )

    def close(self) -> None:
        """Close the link."""
        if not self._closed:
            self._closed, self.hand_over = True, None
            os.close(self._ready)


def _reach(address: bytes | None) -> Reach:
    if address is None or address == BROADCAST:
        return Reach.ALL
    return Reach.GROUP if address[0] & _GROUP else Reach.ONE
