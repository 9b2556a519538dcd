"""ZMTP 3, the protocol of ZeroMQ, for one connection without encryption. No I/O.

The library itself keeps all parts of a message until the last one has come, however many they are. So a stranger could
fill the memory (decision 116).
"""

from __future__ import annotations

import struct
from typing import TypeAlias

Message: TypeAlias = tuple[bytes, ...]
"""The parts of a message."""
TOO_LONG: Message = ()
"""Stands for a message that was longer than allowed. Its content is lost."""

_GREETING = b"\xff" + bytes(8) + b"\x7f\x03\x00" + b"NULL".ljust(20, b"\0") + bytes(32)
_MORE, _LONG, _COMMAND = 1, 2, 4
_LONG_SIZE = struct.Struct(">Q")
_PART = 16
"""What a part counts beside its bytes, so that empty ones are bounded, too."""
_LONGEST_COMMAND = 1024


class NotSpoken(Exception):
    """The other end does not speak this protocol."""


class Connection:
    """Reads what comes on a connection, and puts into ``to_send`` what belongs to the protocol itself.

    ``kind``: the socket of ZeroMQ that this end is, such as ROUTER. ``most``: the most bytes of a message.
    """

    def __init__(self, kind: str, most: int) -> None:
        self.to_send = bytearray(_GREETING)
        self.ready = False
        """Whether the other end has introduced itself."""
        self._kind = kind.encode()
        self._most = most
        self._greeted = False
        self._received = bytearray()
        self._frame: tuple[int, int] | None = None
        """The flags of the frame that has begun, and its bytes that are still to be read."""
        self._parts: list[bytes] = []
        self._size = 0
        """What the message that has begun counts until now. If that is too much, its parts are dropped."""

    def receive(self, data: bytes) -> list[Message]:
        """Take what has come; returns the messages that are complete now. Raises NotSpoken."""
        self._received += data
        found: list[Message] = []
        if self._greeted or self._greet():
            while self._read_frame(found):
                pass
        return found

    def _greet(self) -> bool:
        """Read the greeting; returns whether it is complete."""
        start = self._received
        if start[0:1].strip(b"\xff") or (len(start) > 10 and (not start[9] & 1 or start[10] < 3)):
            raise NotSpoken("it does not speak ZMTP 3, which ZeroMQ has since its version 4")
        if len(start) < len(_GREETING):
            return False
        if start[12:32].rstrip(b"\0") != b"NULL":
            raise NotSpoken("it wants encryption, or a password")
        del self._received[: len(_GREETING)]
        self._greeted = True
        introduction = b"\5READY" + _property(b"Socket-Type", self._kind) + _property(b"Identity", b"")
        self.to_send += _packed(_COMMAND, introduction)
        return True

    def _read_frame(self, found: list[Message]) -> bool:
        """Read a frame, or what has come of it; returns whether it is complete."""
        self._frame = self._frame or self._read_head()
        if self._frame is None:
            return False
        flags, rest = self._frame
        dropped = self._size > self._most and not flags & _COMMAND
        if len(self._received) < rest and not dropped:
            return False
        body = b"" if dropped else bytes(self._received[:rest])
        count = min(rest, len(self._received))
        del self._received[:count]
        if count < rest:
            self._frame = flags, rest - count
            return False
        self._frame = None
        if flags & _COMMAND:
            self._obey(body)
        else:
            self._add(flags, body, found)
        return True

    def _read_head(self) -> tuple[int, int] | None:
        head = self._received
        length = 9 if head and head[0] & _LONG else 2
        if len(head) < length:
            return None
        flags, size = head[0], _LONG_SIZE.unpack_from(head, 1)[0] if length > 2 else head[1]
        if flags & _COMMAND and size > _LONGEST_COMMAND:
            raise NotSpoken("a command is too long")
        if not flags & _COMMAND:
            if not self.ready:
                raise NotSpoken("a message came before the introduction")
            self._size += size + _PART
        del head[:length]
        return flags, size

    def _add(self, flags: int, body: bytes, found: list[Message]) -> None:
        """Add a part to its message."""
        too_long = self._size > self._most
        if too_long:
            self._parts.clear()
        else:
            self._parts.append(body)
        if not flags & _MORE:
            found.append(TOO_LONG if too_long else tuple(self._parts))
            self._parts, self._size = [], 0

    def _obey(self, body: bytes) -> None:
        """Obey a command: its name, behind its length, and what belongs to it."""
        name, rest = body[1 : 1 + body[0]] if body else b"", body[1 + body[0] :] if body else b""
        if name == b"READY":
            self.ready = True
        elif not self.ready:
            raise NotSpoken("it does not introduce itself")
        elif name == b"PING":
            self.to_send += _packed(_COMMAND, b"\4PONG" + rest[2:])


def pack(message: Message) -> bytes:
    """A message as it is sent."""
    last = len(message) - 1
    return b"".join(_packed(_MORE if place < last else 0, part) for place, part in enumerate(message))


def _packed(flags: int, body: bytes) -> bytes:
    if len(body) > 255:
        return bytes([flags | _LONG]) + _LONG_SIZE.pack(len(body)) + body
    return bytes([flags, len(body)]) + body


def _property(name: bytes, value: bytes) -> bytes:
    return bytes([len(name)]) + name + len(value).to_bytes(4, "big") + value
