from __future__ import annotations

import msgspec
import pytest

from l2sync.base.decoders import json_decoder, msgpack_decoder


class Named(msgspec.Struct):
    name: str


@pytest.mark.parametrize(
    ("decode", "sent"),
    [
        (json_decoder(Named), b'{"new":' + b"[" * 500_000 + b"]" * 500_000 + b',"name":"a"}'),
        (msgpack_decoder(Named), b"\x82\xa3new" + b"\x91" * 500_000 + b"\x90\xa4name\xa1a"),
        (json_decoder(Named), b"\xff"),
        (msgpack_decoder(Named), b"\x81\xa4name\xa1\xff"),
        (msgpack_decoder(Named), b""),
    ],
)
def test_whatever_is_sent_raises_the_same_error(decode, sent: bytes) -> None:
    with pytest.raises(msgspec.DecodeError):
        decode(sent)
