"""Copies of a busy file's chunks, as they were when they were hashed (decision 123)."""

from __future__ import annotations

import contextlib
import errno
import os
import secrets
import threading
from collections.abc import Container

from .descriptor import close_in_background
from .libc import suppress_errno

_BLOCK = 4096
_FLAGS = os.O_RDWR | os.O_EXCL | os.O_CLOEXEC


class KeptChunks:
    """Chunks by hash, in a file without a name: no user can open it, and the kernel frees it if the agent is killed.

    A chunk takes a slot whose length is a power of two. Free slots are used again. Any thread may call the methods.
    """

    def __init__(self, directory: int) -> None:
        """``directory``: a private one on the busy file's own file system. Raises OSError."""
        self.size = 0
        """Bytes of all slots, free ones included."""
        self.limit = 0
        """The file grows only up to this many bytes."""
        self._fd = _unnamed_file(directory)
        self._lock = threading.Lock()
        self._places: dict[bytes, tuple[int, int]] = {}
        """Offset and length of each chunk, by hash."""
        self._free: dict[int, list[int]] = {}
        """Offsets of the free slots, by their length."""

    def add(self, digest: bytes, data: bytes | memoryview) -> None:
        """Keep a chunk, if there is room. Raises nothing: a chunk that isn't kept is read from its file."""
        slot = _slot(len(data))
        with self._lock, contextlib.suppress(OSError):
            if digest in self._places or self._fd < 0:
                return
            free = self._free.setdefault(slot, [])
            if not free and self.size + slot <= self.limit:
                free.append(self.size)
                self.size += slot
            if free and os.pwrite(self._fd, data, free[-1]) == len(data):
                self._places[digest] = free.pop(), len(data)

    def get(self, digest: bytes) -> bytes | None:
        """The chunk with this hash; None if it isn't kept, or can't be read."""
        with self._lock, contextlib.suppress(OSError):
            if (place := self._places.get(digest)) is not None:
                return os.pread(self._fd, place[1], place[0])
        return None

    def retain(self, needed: Container[bytes]) -> None:
        """Free the slots of all chunks but those with these hashes."""
        with self._lock:
            for digest in [digest for digest in self._places if digest not in needed]:
                offset, length = self._places.pop(digest)
                self._free[_slot(length)].append(offset)

    def close(self) -> None:
        """Free all space. No chunk is kept from now on."""
        with self._lock:
            fd, self._fd = self._fd, -1
            self._places.clear()
        if fd >= 0:
            close_in_background(fd)


def _slot(length: int) -> int:
    return max(_BLOCK, 1 << (length - 1).bit_length())


def _unnamed_file(directory: int) -> int:
    with suppress_errno(errno.EOPNOTSUPP):
        return os.open(b".", _FLAGS | os.O_TMPFILE, 0o600, dir_fd=directory)
    name = f"kept.{secrets.token_hex(8)}"
    fd = os.open(name, _FLAGS | os.O_CREAT, 0o600, dir_fd=directory)
    with contextlib.suppress(OSError):
        os.unlink(name, dir_fd=directory)
    return fd
