"""What clients and nodes of the existing system send, and the answers that they know."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from l2sync.base.decoders import json_decoder
from l2sync.client.errors import NoAgent, RequestFailed
from l2sync.schema.dimint_settings import Port

LONGEST = 128 << 10
"""The most bytes of a message. A value has half as many at the most."""

UNKNOWN = "DIMINT_NOT_FOUND"
"""There is no such command."""
WRONG = "DIMINT_PARSE_ERROR"
"""This is no request, or it can't be met as it is."""
UNAVAILABLE = "DIMINT_NODE_NOT_AVAILABLE"
"""It can't be met now."""

_LEFT_OUT = {
    "incr": "get the value, and set it",
    "decr": "get the value, and set it",
    "move_key": "there is no hash ring, because all values are in the quorum",
    "move_all_key": "there is no hash ring, because all values are in the quorum",
}
"""Commands of the existing system that are left out on purpose, and what to do instead."""


class Refusal(Exception):
    """A request can't be met. The code is one of those above; the text says why."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(text)
        self.code = code


class _Head(msgspec.Struct, frozen=True):
    cmd: Any


class Connect(msgspec.Struct, frozen=True, kw_only=True):
    """A node is ready for a role. The written protocol has ``transfer_addr``, the program the other two."""

    ip: str
    cmd_receive_port: Port
    push_to_slave_port: Port
    transfer_addr: str | Port | None = None
    transfer_port: Port | None = None
    receive_slave_port: Port | None = None


class Leave(msgspec.Struct, frozen=True):
    """A node is about to end. ``src_node`` is where it takes commands."""

    node_id: str = ""
    src_node: str = ""


class Get(msgspec.Struct, frozen=True):
    """Asks for a value. ``consistency`` means nothing here: each answer is the latest one."""

    key: Any


class Set(msgspec.Struct, frozen=True):
    """Sets a value."""

    key: Any
    value: msgspec.Raw


_decode_head = json_decoder(_Head)
decode_connect, decode_leave = json_decoder(Connect), json_decoder(Leave)
decode_get, decode_set = json_decoder(Get), json_decoder(Set)


def command(message: bytes) -> str:
    """The command in a message; empty if it is no text. Raises msgspec.DecodeError, and UnicodeDecodeError."""
    message.decode()  # msgspec does not look at what it skips
    told = _decode_head(message).cmd
    return told if isinstance(told, str) else ""


def unknown(name: str, known: Mapping[str, object]) -> Refusal:
    """The refusal of a command that isn't there."""
    if name in _LEFT_OUT:
        return Refusal(UNKNOWN, f"{name} is left out: {_LEFT_OUT[name]}")
    return Refusal(UNKNOWN, f"{name[:40]!r} is none of {', '.join(known)}")


def refusal_of(error: Exception) -> Refusal:
    """The refusal that tells of an error. Other errors than those of requests are raised again."""
    match error:
        case Refusal():
            return error
        case msgspec.DecodeError() | UnicodeDecodeError():
            return Refusal(WRONG, f"this is no request: {error}")
        case RequestFailed(code="failed"):
            return Refusal(WRONG, str(error))
        case NoAgent() | RequestFailed():
            return Refusal(UNAVAILABLE, str(error))
    raise error


def encode(answer: Mapping[str, object]) -> bytes:
    """An answer as it is sent."""
    return msgspec.json.encode(answer)


def encode_refusal(refusal: Refusal) -> bytes:
    """A refusal as it is sent. Clients of the existing system know ``error``; the text is for people."""
    return encode({"error": refusal.code, "text": str(refusal)})
