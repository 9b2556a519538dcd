"""Decoders for what others have sent. They raise one kind of error, whatever they get.

msgspec raises others for data that is nested too deeply, or is not UTF-8. A message in the log of a quorum that raises
one would end each member again and again.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar, overload

import msgspec

_T = TypeVar("_T")


@overload
def msgpack_decoder(kind: type[_T]) -> Callable[[bytes], _T]: ...
@overload
def msgpack_decoder(kind: Any) -> Callable[[bytes], Any]: ...
def msgpack_decoder(kind: Any) -> Callable[[bytes], Any]:
    """A function that decodes MessagePack as an object of this type. It raises msgspec.DecodeError only."""
    return _careful(msgspec.msgpack.Decoder(kind).decode)


@overload
def json_decoder(kind: type[_T]) -> Callable[[bytes], _T]: ...
@overload
def json_decoder(kind: Any) -> Callable[[bytes], Any]: ...
def json_decoder(kind: Any) -> Callable[[bytes], Any]:
    """The same for JSON."""
    return _careful(msgspec.json.Decoder(kind).decode)


def _careful(decode: Callable[[bytes], _T]) -> Callable[[bytes], _T]:
    def decode_carefully(data: bytes) -> _T:
        try:
            return decode(data)
        except RecursionError:
            raise msgspec.DecodeError("it is nested too deeply") from None
        except UnicodeDecodeError:
            raise msgspec.DecodeError("a text in it is not UTF-8") from None

    return decode_carefully
