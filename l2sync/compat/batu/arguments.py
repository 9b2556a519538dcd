"""Reads what clients of the management API send: a JSON text in a field of a form or of a JSON body."""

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

MOST_BYTES = 100 << 10
"""The most bytes in a body, as in the existing server."""
_MOST_FIELDS = 1000
_LONGEST_COMMAND = 4096
"""The time for splitting a command grows with the square of its length."""
_ENCODINGS = ("utf-8", "utf8", "us-ascii")
_ENTRY = re.compile(r"([^\[]+)\[([^\[\]]+)\]")
"""The name of a field that is one entry of an object, such as ``data[nickname]``."""
_json = json_decoder(Any)


class Refusal(Exception):
    """The request can't be fulfilled. The text, for people, says why."""

    def __init__(self, text: str, status: int = 400) -> None:
        super().__init__(text)
        self.status = status


async def read_fields(request: Request) -> Mapping[str, Any]:
    """The fields of a body: a form, or a JSON object. Other bodies have none. Raises Refusal."""
    kind = Message()
    kind["Content-Type"] = request.headers.get("content-type", "").encode("ascii", "replace").decode()
    body = await request.body()
    if len(body) > MOST_BYTES:
        raise Refusal(f"the body has more than {MOST_BYTES >> 10} KiB", 413)
    if not body.strip():
        return {}
    encoding = str(kind.get_param("charset", "utf-8")).lower()
    packed = request.headers.get("content-encoding", "identity").lower()
    if encoding not in _ENCODINGS or packed != "identity":
        raise Refusal("send the body as UTF-8, and not compressed", 415)
    match kind.get_content_type():
        case "application/json":
            told = _decode(body, "the body")
            return told if isinstance(told, dict) else {}
        case "application/x-www-form-urlencoded":
            return read_form(body.decode(errors="replace"))
    return {}


def read_form(text: str) -> dict[str, Any]:
    """The fields of a form, or of a URL's query. ``data[a]`` and ``data[b]`` are entries of one object. Raises Refusal.

    Of two fields with one name, the last counts.
    """
    try:
        pairs = parse_qsl(text, keep_blank_values=True, max_num_fields=_MOST_FIELDS)
    except ValueError:
        raise Refusal(f"there are more than {_MOST_FIELDS} fields") from None
    fields: dict[str, Any] = {}
    for name, value in pairs:
        entry = _ENTRY.fullmatch(name)
        if entry is None:
            fields[name] = value
        elif isinstance(whole := fields.setdefault(entry[1], {}), dict):
            whole[entry[2]] = value
    return fields


def read_json(value: Any) -> Any:
    """What a field holds: a JSON text, or an object already. Raises Refusal."""
    return _decode(value.encode(errors="replace"), '"data"') if isinstance(value, str) else value


def _decode(text: bytes, what: str) -> Any:
    try:
        return _json(text)
    except (msgspec.DecodeError, UnicodeDecodeError):
        raise Refusal(f"{what} is not JSON") from None


def split_command(text: str) -> list[str]:
    """The words of a command line, as a shell would read them. Raises Refusal."""
    if len(text) > _LONGEST_COMMAND:
        raise Refusal(f"a command has at most {_LONGEST_COMMAND} characters")
    try:
        return shlex.split(text)
    except ValueError as error:
        raise Refusal(f"{text}: {error}") from None
