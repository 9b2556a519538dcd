"""Keeps the content of small files from their scan until it is sent, so that each is read and hashed once."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Mapping

from l2sync.base.time_units import SECOND

MAX_BYTES = 32 << 20
LIFETIME = 5 * SECOND
"""After so long (ns) without a scan or a request, no peer is taking the content."""
_EACH = 200
"""Bytes of memory that a file takes besides its content."""


class ScannedContent:
    """The content of files by their chunk lists. The oldest goes first if there is more than `MAX_BYTES`."""

    def __init__(self) -> None:
        self._content: dict[bytes, bytes] = {}
        self._added = deque[list[bytes]]()
        self._size = self._used_at = 0

    def add(self, content: Mapping[bytes, bytes]) -> int:
        """Keep the content of some files. Returns the bytes that are new."""
        new = {chunks: data for chunks, data in content.items() if data and chunks not in self._content}
        self._content |= new
        self._added.append(list(new))
        self._size += (size := sum(map(len, new.values()))) + _EACH * (len(new) + 1)
        self._used_at = time.monotonic_ns()
        while self._size > MAX_BYTES:
            self.take(oldest := self._added.popleft())
            self._size -= _EACH * (len(oldest) + 1)
        return size

    def take(self, chunk_lists: list[bytes]) -> list[bytes | None]:
        """Remove and return the content with each of these chunk lists; None where it isn't kept."""
        found = [self._content.pop(chunks, None) for chunks in chunk_lists]
        if size := sum(map(len, filter(None, found))):
            self._size, self._used_at = self._size - size, time.monotonic_ns()
        return found

    def expire(self) -> None:
        """Free everything if none of it has been used for a while."""
        if not 0 <= time.monotonic_ns() - self._used_at < LIFETIME:
            self._content, self._added, self._size = {}, deque(), 0
