"""The markers that a root had before a new index took it over: the file `.l2sync/former`.

A tree whose name is mistyped gets a new index, which replaces the marker. When the name is corrected, the earlier index
finds its marker here. That is valid only as long as no other tree's entries were put into the root.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from l2sync.store.fs.descriptor import opened

_FILE = b"former"
_HEADER = b"version 1\n"
_MAX_MARKERS = 8
_MAX_BYTES = 4096
_FLAGS = os.O_NONBLOCK | os.O_NOFOLLOW | os.O_CLOEXEC


class FormerMarker(NamedTuple):
    """A marker that was replaced, and the content that `.l2sync/written` had then."""

    mark: bytes
    revision: int
    written: bytes


def read_former(private: int) -> list[FormerMarker]:
    """The former markers in an open private directory, oldest first.

    Those that can't be read are left out, so their tree is held.
    """
    try:
        with opened(os.open(_FILE, os.O_RDONLY | _FLAGS, dir_fd=private)) as fd:
            data = os.read(fd, _MAX_BYTES)
    except OSError:
        return []
    lines = data.split(b"\n")[1:-1] if data.startswith(_HEADER) else []
    rows = (line.split(b"\t") for line in lines)
    return [FormerMarker(row[0], int(row[1]), row[2]) for row in rows if len(row) == 3 and row[1].isdigit()]


def write_former(private: int, markers: Sequence[FormerMarker]) -> None:
    """Replace the former markers, durably. Raises OSError."""
    with suppress(FileNotFoundError):
        os.unlink(_FILE, dir_fd=private)
    if markers:
        with opened(os.open(_FILE, os.O_WRONLY | os.O_CREAT | os.O_EXCL | _FLAGS, 0o600, dir_fd=private)) as fd:
            os.write(fd, _HEADER + b"".join(b"%s\t%d\t%s\n" % one for one in markers[-_MAX_MARKERS:]))
            os.fsync(fd)
    os.fsync(private)
