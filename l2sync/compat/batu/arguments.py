"""Request parsing for the batu API, whose arguments are JSON text in a field of a form or of a JSON body."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from email.message import Message
from typing import Any
from urllib.parse import parse_qsl

import msgspec
from starlette.requests import Request

from l2sync.base.decoders import json_decoder

MAX_BODY_BYTES = 100 << 10
"""Size limit of a request body, as in batu."""
_MAX_FIELDS = 1000
_MAX_COMMAND_LENGTH = 4096
"""The time for splitting a command grows with the square of its length."""
_ENCODINGS = ("utf-8", "utf8", "us-ascii")
_ENTRY = re.compile(r"([^\[]+)\[([^\[\]]+)\]")
"""The name of a field that is one entry of an object, such as ``data[nickname]``."""
_json = json_decoder(Any)


class BatuError(Exception):
    """An error response of the batu API: a message for users, and an HTTP status."""

    def __init__(self, text: str, status: int = 400) -> None:
        super().__init__(text)
        self.status = status


async def read_fields(request: Request) -> Mapping[str, Any]:
    """The fields of a body: a form, or a JSON object. Other bodies have none. Raises Refusal."""
    content_type = Message()
    content_type["Content-Type"] = request.headers.get("content-type", "").encode("ascii", "replace").decode()
    body = await request.body()
    if len(body) > MAX_BODY_BYTES:
        raise BatuError(f"the body has more than {MAX_BODY_BYTES >> 10} KiB", 413)
    if not body.strip():
        return {}
    encoding = str(content_type.get_param("charset", "utf-8")).lower()
    compression = request.headers.get("content-encoding", "identity").lower()
    if encoding not in _ENCODINGS or compression != "identity":
        raise BatuError("send the body as UTF-8, and not compressed", 415)
    match content_type.get_content_type():
        case "application/json":
            parsed = _decode(body, "the body")
            return parsed if isinstance(parsed, dict) else {}
        case "application/x-www-form-urlencoded":
            return read_form(body.decode(errors="replace"))
    return {}


def read_form(text: str) -> dict[str, Any]:
    """The fields of a form, or of a URL's query. ``data[a]`` and ``data[b]`` are entries of one object. Raises Refusal.

    Of two fields with one name, the last counts.
    """
    try:
        pairs = parse_qsl(text, keep_blank_values=True, max_num_fields=_MAX_FIELDS)
    except ValueError:
        raise BatuError(f"there are more than {_MAX_FIELDS} fields") from None
    fields: dict[str, Any] = {}
    for name, value in pairs:
        entry = _ENTRY.fullmatch(name)
        if entry is None:
            fields[name] = value
        elif isinstance(whole := fields.setdefault(entry[1], {}), dict):
            whole[entry[2]] = value
    return fields


def read_json(value: Any) -> Any:
    """Decode a field that holds JSON text or an already decoded value. Raises BatuError."""
    return _decode(value.encode(errors="replace"), '"data"') if isinstance(value, str) else value


def _decode(text: bytes, what: str) -> Any:
    try:
        return _json(text)
    except msgspec.DecodeError, UnicodeDecodeError:
        raise BatuError(f"{what} is not JSON") from None


def check_command_length(text: str) -> None:
    """Raise BatuError if a command line is too long."""
    if len(text) > _MAX_COMMAND_LENGTH:
        raise BatuError(f"a command has at most {_MAX_COMMAND_LENGTH} characters")


def split_command(text: str) -> list[str]:
    """The words of a command line, as a shell would read them. Raises BatuError."""
    check_command_length(text)
    try:
        return shlex.split(text)
    except ValueError as error:
        raise BatuError(f"{text}: {error}") from None
