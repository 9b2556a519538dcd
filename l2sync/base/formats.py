"""Versions of stored formats, and the codec of versioned JSON files.

An older version is migrated. A later one raises `LaterFormat`, and its file is left as it is.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Generic, TypeVar

import msgspec

from .decoders import json_decoder

T = TypeVar("T")
VERSION_KEY = "l2sync/format"
"""The key of a JSON file's version. It has a slash, which no node's name has."""
_decode_json = json_decoder(Any)


class LaterFormat(OSError):
    """A file has a format that only a later release knows.

    It is an OSError, so that no caller takes the file for damaged, and replaces it.
    """

    remedy = "install the later release again"

    def __init__(self, what: str, found: int, known: int) -> None:
        self.reason = f"{what} has format {found}, from a later release of l2sync; this one knows formats up to {known}"
        super().__init__(f"{self.reason}; {self.remedy}")
        self.strerror = self.args[0]


class JsonFormat(Generic[T]):
    """The format of a JSON file. ``what``: its name in messages. ``kind``: the type of its content.

    Version 1 is the bare content, which releases without versions read too. Each later version is wrapped:
    ``{"l2sync/format": 2, "data": CONTENT}``. ``migrations[n]`` turns the parsed JSON of version n + 1 into the next.
    """

    def __init__(self, what: str, kind: type[T], migrations: Sequence[Callable[[Any], Any]] = ()) -> None:
        self.what = what
        self.version = 1 + len(migrations)
        self._kind = kind
        self._migrations = migrations

    def decode(self, text: bytes) -> T:
        """The content of a file of this or an older version. Raises LaterFormat, and ValueError if it is damaged."""
        content: Any = _decode_json(text)
        version = 1
        if isinstance(content, dict) and isinstance(content.get(VERSION_KEY), int):
            content, version = content.get("data"), content[VERSION_KEY]
        if version > self.version:
            raise LaterFormat(self.what, version, self.version)
        if version < 1:
            raise ValueError(f"there is no format {version}")
        for migrate in self._migrations[version - 1 :]:
            content = migrate(content)
        return msgspec.convert(content, self._kind)

    def encode(self, content: T) -> bytes:
        """The text of a file of the current version."""
        wrapped = content if self.version == 1 else {VERSION_KEY: self.version, "data": content}
        return msgspec.json.format(msgspec.json.encode(wrapped)) + b"\n"
