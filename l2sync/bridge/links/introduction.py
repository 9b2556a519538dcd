"""How two gates introduce themselves: the `connect` of an existing system, with more fields."""

from __future__ import annotations

import contextlib
from typing import Annotated, Any

import msgspec

from l2sync.base.decoders import json_decoder

_Text = Annotated[str, msgspec.Meta(max_length=255)]


class Introduction(msgspec.Struct, frozen=True, kw_only=True):
    """Who a gate is. ``instance``: a random text, drawn at its start. So a gate knows itself, and a restart shows."""

    cluster: _Text
    name: Annotated[str, msgspec.Meta(min_length=1, max_length=255)]
    segment: _Text
    instance: _Text


class Connect(Introduction, frozen=True, kw_only=True):
    """The first message of who has made the connection. The existing system wants the other fields."""

    cmd: str = "connect"
    ip: str = ""
    cmd_receive_port: int = 0
    transfer_port: int = 0
    push_to_slave_port: int = 0
    receive_slave_port: int = 0


class Refusal(msgspec.Struct, frozen=True):
    """The answer to a gate that is not welcome."""

    error: str


_decode_introduction = json_decoder(Introduction)
_decode_refusal = json_decoder(Refusal)
_decode_answer = json_decoder(dict[str, Any])


def read_introduction(message: bytes) -> Introduction | Refusal | None:
    """The introduction in a JSON message, or why there is none; None: it is neither."""
    for decode in (_decode_introduction, _decode_refusal):
        with contextlib.suppress(msgspec.DecodeError):
            return decode(message)
    return None


def merge(answer: bytes | None, introduction: Introduction) -> bytes:
    """The answer that the existing system gives, with the introduction of this gate."""
    own = {field: getattr(introduction, field) for field in Introduction.__struct_fields__}
    try:
        told = _decode_answer(answer or b"{}")
    except msgspec.DecodeError:
        told = {}
    return msgspec.json.encode(told | own)
