"""Compression of packed entries that repeat much, such as those of files with large holes.

Several threads call these functions. A zstd context is not thread-safe, so each call makes its own.
"""

from __future__ import annotations

import zstandard

from l2sync.modtree.codec import MalformedEntry

_WORTH = 4096
"""Compression is tried from this size on (bytes). It rarely helps, because long entries consist mostly of hashes."""
_MAGIC = zstandard.FRAME_HEADER
"""The first bytes of compressed data. No packed entry begins like that."""


def compact(packed: bytes) -> bytes:
    """Compress packed entries if that saves more than half. If not, the same object is returned."""
    if len(packed) < _WORTH:
        return packed
    small = zstandard.compress(packed, level=1)
    return small if 2 * len(small) < len(packed) else packed


def expand(data: bytes) -> bytes:
    """Reverse `compact`. Raises MalformedEntry."""
    if data[:4] != _MAGIC:
        return data
    try:
        return zstandard.decompress(data)
    except zstandard.ZstdError as error:
        raise MalformedEntry(f"no packed entries: {error}") from error
