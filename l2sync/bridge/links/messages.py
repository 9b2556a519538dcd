"""The codec of the messages between two gates after the handshake. The first byte is the message type.

- ``M``: packets, with a number, and the sender's clock.
- ``A``: the ack of all messages up to a number, and how long that one took by the clocks of both.
- ``?``: the receiver doesn't know who sends this, and wants a new handshake.

A packet begins with a letter, too: ``H`` and ``C`` are for the bridge (`l2sync.overlay.packets`), ``F`` and ``W`` for a
segment (`l2sync.overlay.segment_port`), ``Q`` and ``R`` are requests and replies.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import NamedTuple, TypeAlias

UNKNOWN_PEER = b"?"
_MESSAGE, _ACK = b"M", b"A"
_HEADER = struct.Struct(">cQQ")
_ACKED = struct.Struct(">cQq")
_SIZE = struct.Struct(">I")


class BadMessage(Exception):
    """A message is malformed."""


class Packets(NamedTuple):
    """Packets that travel together. ``sent_at``: the sender's clock (ns)."""

    number: int
    sent_at: int
    packets: list[bytes]


class Ack(NamedTuple):
    """The ack of all messages up to ``number``. ``delay``: the receiver's clock at arrival, less the sender's (ns)."""

    number: int
    delay: int

    def pack(self) -> bytes:
        """Encode the ack."""
        return _ACKED.pack(_ACK, *self)


Message: TypeAlias = Packets | Ack


def pack_packets(number: int, sent_at: int, packets: Iterable[bytes]) -> bytes:
    """Encode a message with packets."""
    parts = [_HEADER.pack(_MESSAGE, number, sent_at)]
    for packet in packets:
        parts += (_SIZE.pack(len(packet)), packet)
    return b"".join(parts)


def parse(message: bytes) -> Message:
    """Parse a message. Raises BadMessage."""
    try:
        if message[:1] == _ACK:
            return Ack(*_ACKED.unpack(message)[1:])
        kind, number, sent_at = _HEADER.unpack_from(message)
        if kind != _MESSAGE:
            raise BadMessage("an unknown kind")
        packets, at = list[bytes](), _HEADER.size
        while at < len(message):
            (size,) = _SIZE.unpack_from(message, at)
            at += _SIZE.size + size
            packets.append(message[at - size : at])
    except struct.error:
        raise BadMessage("it ends too early") from None
    if at != len(message) or not all(packets):
        raise BadMessage("lengths that do not fit")
    if sent_at >> 63:
        raise BadMessage("a time that no ack can answer")
    return Packets(number, sent_at, packets)
