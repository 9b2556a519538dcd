"""The messages on the socket between an agent and its gate, by which frames come from the segment and go to it.

The socket is of the kind SOCK_SEQPACKET, so each message arrives whole, or not at all. Each has a letter, and what
belongs to it:

- ``F``: a frame, or a train of them (`trains`). The agent names the Ethernet address that it came from; the gate the
  one that it goes to.
- ``W``: the gate wants frames of the segment from now on, or (``0``) none.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

from .packets import BadPacket, Reach
from .sealed_frame import SHORTEST, has_content

_HEAD = struct.Struct(">cB6s")
_FRAME, _WANT = b"F", b"W"
NO_ADDRESS = bytes(6)
"""As the receiver: there is none, because the frame goes to all, or to the group."""
LONGEST = _HEAD.size + 65535
"""Bytes of the longest message."""


class PortFrame(NamedTuple):
    """A frame that has come on the segment from ``address``, or is to be sent there."""

    reach: Reach
    address: bytes
    frame: bytes

    def pack(self) -> bytes:
        """The message."""
        return _HEAD.pack(_FRAME, self.reach, self.address) + self.frame


class Want(NamedTuple):
    """Whether the gate wants the segment's frames. A gate that stands by needs none."""

    frames: bool

    def pack(self) -> bytes:
        """The message."""
        return _WANT + (b"1" if self.frames else b"0")


def parse(message: bytes) -> PortFrame | Want:
    """Parse a message. Raises BadPacket."""
    if message[:1] == _WANT and message[1:] in (b"0", b"1"):
        return Want(message[1:] == b"1")
    if message[:1] != _FRAME or len(message) < _HEAD.size + SHORTEST:
        raise BadPacket("neither a frame nor a wish")
    _, reach, address = _HEAD.unpack_from(message)
    if reach > Reach.ONE:
        raise BadPacket("a reach that does not exist")
    return PortFrame(Reach(reach), address, message[_HEAD.size :])


def is_urgent(message: bytes) -> bool:
    """Whether a message goes before those that carry the content of files."""
    return message[:1] != _FRAME or not has_content(message, _HEAD.size)
