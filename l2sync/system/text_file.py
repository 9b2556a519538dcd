"""Reads the files that people write for agent, gate and witness: configurations, keys, tokens and passwords."""

from __future__ import annotations

import os
import select
import stat
import time
from pathlib import Path
from typing import NamedTuple

from l2sync.base.text import decode_text

MAX_BYTES = 1 << 20
"""The size limit of such a file."""
PIPE_TIMEOUT_S = 5.0
"""How long the writer of a pipe may take, as in ``--config <(...)``."""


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
    """Read a regular file or pipe of up to `MAX_BYTES`, or /dev/null. Raises TextFileError."""
    try:
        with open(path, "rb", opener=_open_nonblocking) as file:
            status = os.fstat(file.fileno())
            regular = stat.S_ISREG(status.st_mode) or os.fspath(path) == os.devnull
            data = file.read(MAX_BYTES + 1) if regular else None
            if stat.S_ISFIFO(status.st_mode):
                data = _read_pipe(file.fileno())
    except TimeoutError:
        reason = f"it is a pipe that its writer has not closed within {PIPE_TIMEOUT_S:g} s"
        raise TextFileError(reason, "give the path of a file") from None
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


def _read_pipe(descriptor: int) -> bytes:
    """Read up to the end, or until it is more than `MAX_BYTES`. Raises TimeoutError."""
    data, deadline = bytearray(), time.monotonic() + PIPE_TIMEOUT_S
    readable = select.poll()
    readable.register(descriptor, select.POLLIN)
    while len(data) <= MAX_BYTES:
        if not readable.poll(max(0, deadline - time.monotonic()) * 1000):
            raise TimeoutError
        if not (part := os.read(descriptor, 1 << 16)):
            break
        data += part
    return bytes(data)


def _open_nonblocking(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NONBLOCK | os.O_NOCTTY)
