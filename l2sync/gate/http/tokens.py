"""Tokens of people and programs, each with a role. The file has only their hashes."""

from __future__ import annotations

import hashlib
import hmac
import os
import secrets
from pathlib import Path
from typing import Annotated, Literal, TypeAlias

import msgspec
import structlog

from l2sync.base.formats import JsonFormat
from l2sync.system.text_file import MissingFileError, TextFileError, read_text_file

RoleName: TypeAlias = Literal["read", "operate", "admin"]
PREFIX = "l2sync_"
"""Programs that look for leaked secrets know them by their beginning."""


class Token(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What the file says of a token. ``since``: the day on which it was made."""

    role: RoleName
    sha256: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$")]
    since: str


FORMAT = JsonFormat("the token file", dict[str, Token])


def new_token(role: RoleName, since: str) -> tuple[str, Token]:
    """Make a token. Returns its text, and what the file says of it.

    The text has 256 random bits. So a plain hash is enough, and anybody may see it.
    """
    text = PREFIX + secrets.token_urlsafe(32)
    return text, Token(role, _hash(text), since)


def read_tokens(file: Path) -> dict[str, Token]:
    """All tokens, by name; none if there is no file. Raises LaterFormat, OSError, and ValueError if damaged."""
    try:
        return FORMAT.decode(read_text_file(file).text.encode())
    except MissingFileError:
        return {}
    except TextFileError as error:
        raise OSError(None, str(error)) from None


def write_tokens(tokens: dict[str, Token]) -> bytes:
    """The content of the file."""
    return FORMAT.encode(tokens)


class TokenFile:
    """The tokens that are valid now. A change of the file counts at once."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._read: tuple[int, int, int] | None = None
        self._tokens: dict[str, Token] = {}

    def find(self, text: str) -> tuple[str, RoleName] | None:
        """The name and the role of a token; None if there is no such token."""
        self._refresh()
        given, found = _hash(text), None
        for name, token in self._tokens.items():  # all of them, so that the time tells nothing
            if hmac.compare_digest(token.sha256, given):
                found = name, token.role
        return found

    def _refresh(self) -> None:
        try:
            status = os.stat(self._file)
            version = status.st_ino, status.st_mtime_ns, status.st_size
        except OSError:
            version = None
        if version == self._read:
            return
        self._read, self._tokens = version, {}
        try:
            self._tokens = read_tokens(self._file)
        except (OSError, ValueError) as error:
            structlog.get_logger().error("tokens_unreadable", file=str(self._file), reason=_reason(error))


def _reason(error: Exception) -> str:
    return getattr(error, "strerror", None) or str(error)


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()
