"""ZMTP 3, the wire protocol of ZeroMQ, for one unencrypted connection. No I/O.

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
_PART_OVERHEAD = 16
"""What a part counts beside its bytes, so that empty ones are bounded, too."""
_MAX_COMMAND_BYTES = 1024


class ProtocolError(Exception):
    """The peer violates ZMTP 3, or wants a mechanism other than NULL."""


class Connection:
    """The state machine of a ZMTP connection. Parses input, and queues its own protocol output in ``to_send``.

    ``kind``: this end's socket type, such as ROUTER. ``max_bytes``: the limit of a message.
    """

    def __init__(self, kind: str, max_bytes: int) -> None:
        self.to_send = bytearray(_GREETING)
        self.ready = False
        """Whether the peer has sent READY."""
        self._kind = kind.encode()
        self._max_bytes = max_bytes
        self._greeted = False
        self._received = bytearray()
        self._frame: tuple[int, int] | None = None
        """The flags of the frame that has begun, and its bytes that are still to be read."""
        self._parts: list[bytes] = []
        self._size = 0
        """What the message that has begun counts until now. If that is too much, its parts are dropped."""

    def receive(self, data: bytes) -> list[Message]:
        """Parse received bytes; returns the messages that they complete. Raises ProtocolError."""
        self._received += data
        messages: list[Message] = []
        if self._greeted or self._read_greeting():
            while self._read_frame(messages):
                pass
        return messages

    def _read_greeting(self) -> bool:
        """Read the greeting; returns whether it is complete."""
        start = self._received
        if start[0:1].strip(b"\xff") or (len(start) > 10 and (not start[9] & 1 or start[10] < 3)):
            raise ProtocolError("it does not speak ZMTP 3, which ZeroMQ has since its version 4")
        if len(start) < len(_GREETING):
            return False
        if start[12:32].rstrip(b"\0") != b"NULL":
            raise ProtocolError("it wants encryption, or a password")
        del self._received[: len(_GREETING)]
        self._greeted = True
        ready = b"\5READY" + _property(b"Socket-Type", self._kind) + _property(b"Identity", b"")
        self.to_send += _frame_bytes(_COMMAND, ready)
        return True

    def _read_frame(self, messages: list[Message]) -> bool:
        """Read a frame, or what has come of it; returns whether it is complete."""
        self._frame = self._frame or self._read_header()
        if self._frame is None:
            return False
        flags, rest = self._frame
        dropped = self._size > self._max_bytes and not flags & _COMMAND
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
            self._handle_command(body)
        else:
            self._add(flags, body, messages)
        return True

    def _read_header(self) -> tuple[int, int] | None:
        header = self._received
        length = 9 if header and header[0] & _LONG else 2
        if len(header) < length:
            return None
        flags, size = header[0], _LONG_SIZE.unpack_from(header, 1)[0] if length > 2 else header[1]
        if flags & _COMMAND and size > _MAX_COMMAND_BYTES:
            raise ProtocolError("a command is too long")
        if not flags & _COMMAND:
            if not self.ready:
                raise ProtocolError("a message came before the introduction")
            self._size += size + _PART_OVERHEAD
        del header[:length]
        return flags, size

    def _add(self, flags: int, body: bytes, messages: list[Message]) -> None:
        """Add a part to its message."""
        too_long = self._size > self._max_bytes
        if too_long:
            self._parts.clear()
        else:
            self._parts.append(body)
        if not flags & _MORE:
            messages.append(TOO_LONG if too_long else tuple(self._parts))
            self._parts, self._size = [], 0

    def _handle_command(self, body: bytes) -> None:
        """Handle a command frame: the length of its name, the name, and the data."""
        name, rest = body[1 : 1 + body[0]] if body else b"", body[1 + body[0] :] if body else b""
        if name == b"READY":
            self.ready = True
        elif not self.ready:
            raise ProtocolError("it does not introduce itself")
        elif name == b"PING":
            self.to_send += _frame_bytes(_COMMAND, b"\4PONG" + rest[2:])


def pack(message: Message) -> bytes:
    """Encode a message."""
    last = len(message) - 1
    return b"".join(_frame_bytes(_MORE if index < last else 0, part) for index, part in enumerate(message))


def _frame_bytes(flags: int, body: bytes) -> bytes:
    if len(body) > 255:
        return bytes([flags | _LONG]) + _LONG_SIZE.pack(len(body)) + body
    return bytes([flags, len(body)]) + body


def _property(name: bytes, value: bytes) -> bytes:
    return bytes([len(name)]) + name + len(value).to_bytes(4, "big") + value
