"""The handshake between two gates: DiMint's `connect` request and its reply, with more fields."""

from __future__ import annotations

import contextlib
from typing import Annotated, Any

import msgspec

from l2sync.base.decoders import json_decoder

_Text = Annotated[str, msgspec.Meta(max_length=255)]


class Hello(msgspec.Struct, frozen=True, kw_only=True):
    """A gate's identity. ``instance`` is random for each start, so a gate detects itself and a peer's restart."""

    cluster: _Text
    name: Annotated[str, msgspec.Meta(min_length=1, max_length=255)]
    segment: _Text
    instance: _Text


class Connect(Hello, frozen=True, kw_only=True):
    """The dialer's first message. DiMint requires the fields that `Hello` lacks."""

    cmd: str = "connect"
    ip: str = ""
    cmd_receive_port: int = 0
    transfer_port: int = 0
    push_to_slave_port: int = 0
    receive_slave_port: int = 0


class Rejection(msgspec.Struct, frozen=True):
    """The reply to a gate whose handshake is refused."""

    error: str


_decode_hello = json_decoder(Hello)
_decode_rejection = json_decoder(Rejection)
_decode_reply = json_decoder(dict[str, Any])


def parse_hello(message: bytes) -> Hello | Rejection | None:
    """Parse a JSON message as a `Hello` or a `Rejection`; None if it is neither."""
    for decode in (_decode_hello, _decode_rejection):
        with contextlib.suppress(msgspec.DecodeError):
            return decode(message)
    return None


def with_hello(reply: bytes | None, hello: Hello) -> bytes:
    """DiMint's reply to `connect`, with the fields of a `Hello` added."""
    own = {field: getattr(hello, field) for field in Hello.__struct_fields__}
    try:
        fields = _decode_reply(reply or b"{}")
    except msgspec.DecodeError:
        fields = {}
    return msgspec.json.encode(fields | own)
