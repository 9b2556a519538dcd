"""DiMint's JSON requests, its error codes, and the encoding of replies."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from l2sync.base.decoders import json_decoder
from l2sync.client.errors import NoAgent, RequestFailed
from l2sync.schema.dimint_settings import Port

MAX_MESSAGE_BYTES = 128 << 10
"""The limit of a message. A value has at most half as many bytes."""

NOT_FOUND = "DIMINT_NOT_FOUND"
"""There is no such command."""
PARSE_ERROR = "DIMINT_PARSE_ERROR"
"""The request is malformed or invalid."""
NOT_AVAILABLE = "DIMINT_NODE_NOT_AVAILABLE"
"""The request can't be served now."""

_UNSUPPORTED = {
    "incr": "get the value, and set it",
    "decr": "get the value, and set it",
    "move_key": "there is no hash ring, because all values are in the quorum",
    "move_all_key": "there is no hash ring, because all values are in the quorum",
}
"""DiMint commands that are unsupported on purpose, and what to do instead."""


class RequestError(Exception):
    """A failed request, with one of the error codes above. The text says why."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(text)
        self.code = code


class _Envelope(msgspec.Struct, frozen=True):
    cmd: Any


class Connect(msgspec.Struct, frozen=True, kw_only=True):
    """A node's request for a role. DiMint's specification has ``transfer_addr``, its implementation the other two."""

    ip: str
    cmd_receive_port: Port
    push_to_slave_port: Port
    transfer_addr: str | Port | None = None
    transfer_port: Port | None = None
    receive_slave_port: Port | None = None


class Leave(msgspec.Struct, frozen=True):
    """A node's notice that it is about to exit. ``src_node`` is the address of its command socket."""

    node_id: str = ""
    src_node: str = ""


class Get(msgspec.Struct, frozen=True):
    """A request for a value. ``consistency`` is ignored: each reply has the latest value."""

    key: Any


class Set(msgspec.Struct, frozen=True):
    """A request to set a value."""

    key: Any
    value: msgspec.Raw


_decode_envelope = json_decoder(_Envelope)
decode_connect, decode_leave = json_decoder(Connect), json_decoder(Leave)
decode_get, decode_set = json_decoder(Get), json_decoder(Set)


def command(message: bytes) -> str:
    """The command in a message; empty if it is no text. Raises msgspec.DecodeError, and UnicodeDecodeError."""
    message.decode()  # msgspec does not look at what it skips
    name = _decode_envelope(message).cmd
    return name if isinstance(name, str) else ""


def unknown(name: str, known: Mapping[str, object]) -> RequestError:
    """The error for an unknown or unsupported command."""
    if name in _UNSUPPORTED:
        return RequestError(NOT_FOUND, f"{name} is left out: {_UNSUPPORTED[name]}")
    return RequestError(NOT_FOUND, f"{name[:40]!r} is none of {', '.join(known)}")


def as_request_error(error: Exception) -> RequestError:
    """Convert an exception to a `RequestError`. Exceptions that no request can cause are raised again."""
    match error:
        case RequestError():
            return error
        case msgspec.DecodeError() | UnicodeDecodeError():
            return RequestError(PARSE_ERROR, f"this is no request: {error}")
        case RequestFailed(code="failed"):
            return RequestError(PARSE_ERROR, str(error))
        case NoAgent() | RequestFailed():
            return RequestError(NOT_AVAILABLE, str(error))
    raise error


def encode(reply: Mapping[str, object]) -> bytes:
    """Encode a reply."""
    return msgspec.json.encode(reply)


def encode_error(error: RequestError) -> bytes:
    """Encode an error reply. DiMint clients read ``error``; the text is for users."""
    return encode({"error": error.code, "text": str(error)})
