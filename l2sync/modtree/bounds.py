"""The size limits of entries, whether they come from a scan, from another node or from a merge (decision 48).

Each part of an entry has its own limit. A merge can add replicas to the version, and lengthen an author's name or the
name of a conflict copy. The limits allow for that, so the merge of two valid entries is valid. An entry whose parts all
have their largest size has less than `MOST_ENTRY` bytes, and fits in one message.
"""

from __future__ import annotations

from collections.abc import Iterable

from .chunk_lengths import MOST_CHUNK, SHORTEST_CHUNK
from .entry import CHUNK_RECORD, MOVED, Kind, Observation
from .paths import TOO_LONG, is_too_long

_MOST_CHUNKS = 1 << 17
MOST_SIZE = _MOST_CHUNKS * MOST_CHUNK
"""The most bytes of a file: 16 TiB, as on ext4."""
_MORE_CHUNKS = 16
"""The extra chunks at a file's end, each of which has half the length of the one before."""
_MEAN_CHUNK = SHORTEST_CHUNK // 4
"""The least mean length of a file's chunks (bytes). Chunks that are cut by content are no shorter than this."""
MOST_TARGET = 4095
"""The most bytes of a symbolic link's target, as in the kernel."""
MOST_XATTRS = 1 << 20
"""The most bytes of all extended attributes of one path, with their names."""
_MOST_XATTR_LIST = 1 << 16
"""The most bytes of their names, each with a NUL at the end. The kernel can't list more."""
_MOST_XATTR_NAME = 255
_MOST_XATTR_VALUE = 1 << 16
MOST_ENTRY = 6 << 20
"""The most bytes of a packed entry."""


def most_chunks(size: int) -> int:
    """The most chunks that a file of ``size`` bytes may have."""
    return min(size // _MEAN_CHUNK, _MOST_CHUNKS) + _MORE_CHUNKS


def excess(seen: Observation) -> str | None:
    """Describe the limit that an entry exceeds; None if it exceeds none."""
    if is_too_long(seen.path):
        return TOO_LONG
    if seen.kind is Kind.FILE:
        count = len(seen.chunks) // CHUNK_RECORD
        if count > _MORE_CHUNKS and count > most_chunks(seen.size):
            return f"it is cut into {count:,} chunks, more than a file of its size may have"
        if (reason := excess_of_size(seen.size)) is not None:
            return reason
    elif seen.size and seen.size - (seen.kind is Kind.DIR) >= 2 * MOVED:  # a lingering directory has 1 more
        return "its time of deletion is later than any clock can be"
    if len(seen.target) > MOST_TARGET:
        return f"its target is longer than {MOST_TARGET:,} bytes"
    return excess_of_xattrs((name, len(value)) for name, value in seen.xattrs) if seen.xattrs else None


def excess_of_size(size: int) -> str | None:
    """Check a file's size alone, before its content is read. Returns as `excess`."""
    return f"it is larger than {MOST_SIZE >> 40} TiB" if size > MOST_SIZE else None


def excess_of_xattrs(attributes: Iterable[tuple[bytes, int]]) -> str | None:
    """Check extended attributes alone, given by name and length of the value. Returns as `excess`.

    It stops at the first attribute that exceeds a limit, so the caller can read them one by one.
    """
    names = total = 0
    for name, length in attributes:
        names += len(name) + 1
        total += len(name) + length
        if len(name) > _MOST_XATTR_NAME or length > _MOST_XATTR_VALUE:
            return f"one of its extended attributes is larger than {_MOST_XATTR_VALUE >> 10} KiB, or its name too long"
        if names > _MOST_XATTR_LIST:
            return f"the names of its extended attributes are larger than {_MOST_XATTR_LIST >> 10} KiB"
        if total > MOST_XATTRS:
            return f"its extended attributes are larger than {MOST_XATTRS >> 20} MiB"
    return None
