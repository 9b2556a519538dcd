"""Reads the files that people write for agent, gate and witness: configurations, keys, tokens and passwords."""

from __future__ import annotations

import os
import stat
from pathlib import Path
from typing import NamedTuple

from l2sync.base.text import decode_text

MAX_BYTES = 1 << 20
"""The size limit of such a file."""


class TextFileError(ValueError):
    """A file can't be used, with the ``reason`` and the ``remedy``."""

    def __init__(self, reason: str, remedy: str) -> None:
        super().__init__(f"{reason}; {remedy}")
        self.reason, self.remedy = reason, remedy


class MissingFileError(TextFileError):
    """The file does not exist."""


class TextFile(NamedTuple):
    """The ``text`` of a file, as `decode_text` gives it, and the ``status`` of the very file that was read."""

    text: str
    status: os.stat_result


def read_text_file(path: str | Path) -> TextFile:
    """Read a regular file of up to `MAX_BYTES`, or /dev/null. Never waits for a writer. Raises TextFileError."""
    try:
        with open(path, "rb", opener=_open_at_once) as file:
            status = os.fstat(file.fileno())
            regular = stat.S_ISREG(status.st_mode) or os.fspath(path) == os.devnull
            data = file.read(MAX_BYTES + 1) if regular else None
    except FileNotFoundError as error:
        raise MissingFileError(error.strerror or str(error), "create it, or correct the path") from None
    except IsADirectoryError:
        data = None
    except PermissionError as error:
        raise TextFileError(error.strerror or str(error), "make it readable for the user who runs this") from None
    except (OSError, ValueError) as error:  # ValueError: a NUL in the path
        raise TextFileError(getattr(error, "strerror", None) or str(error), "correct the path") from None
    if data is None:
        raise TextFileError("it is not a regular file", "give the path of the file itself")
    if len(data) > MAX_BYTES:
        raise TextFileError(f"it is larger than {MAX_BYTES >> 20} MiB", "correct the path, or shorten the file")
    try:
        return TextFile(decode_text(data), status)
    except ValueError as error:
        raise TextFileError(str(error), "save it as UTF-8") from None


def _open_at_once(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NONBLOCK | os.O_NOCTTY)
