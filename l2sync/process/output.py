"""The captured output of a supervised command."""

from __future__ import annotations

from collections import deque

_MAX_BYTES = 256 << 10


class Output:
    """A buffer for the last 256 KiB of a command's output."""

    def __init__(self) -> None:
        self._parts: deque[bytes] = deque()
        self._size = 0

    def add(self, part: bytes) -> None:
        """Add what was written, and forget the oldest parts."""
        self._parts.append(part)
        self._size += len(part)
        while self._size - len(self._parts[0]) >= _MAX_BYTES:
            self._size -= len(self._parts.popleft())

    def __bool__(self) -> bool:
        return self._size > 0

    def text(self) -> str:
        """The buffered output, decoded."""
        return b"".join(self._parts)[-_MAX_BYTES:].decode(errors="backslashreplace")
