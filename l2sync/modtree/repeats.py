"""Repeats: writes that change nothing at their path, made by a rename onto an identical file (decision 139).

A repeat has to beat a concurrent deletion, so it needs a new dot. It must not win the tie with a concurrent change of
the attributes, which has the same modification time. So its dot has an id of lineage 0, below those of all indexes.
"""

from __future__ import annotations

from blake3 import blake3
from msgspec.structs import replace

from .entry import Entry
from .opened_directory import NOT_OWNER
from .replicas import lineage

_WRITER_BITS = 30
"""The low bits of a repeat's id, which name its writer. The six above them rank fewer rights higher."""
_WRITER_MASK = (1 << _WRITER_BITS) - 1


def as_repeat(write: Entry) -> Entry:
    """A new write with the dot of a repeat. Its vector keeps the writer's own dot, too."""
    replica, counter = write.dot
    dot = (~write.mode & NOT_OWNER) << _WRITER_BITS | (lineage(replica) ^ _fingerprint(write)), counter
    return replace(write, version=write.version.advance(*dot), dot=dot)


def write_order(entry: Entry) -> tuple[int, int]:
    """The lineage that wrote an entry, and the write's number. Replica ids wrap around, but this counter doesn't."""
    replica, counter = entry.dot
    if writer := lineage(replica):
        return writer, counter
    writer = (replica & _WRITER_MASK) ^ _fingerprint(entry)
    return max(((writer, count) for one, count in entry.version.dots if lineage(one) == writer), default=(0, counter))


def _fingerprint(entry: Entry) -> int:
    """A hash of content and time. If a host that was rolled back uses a repeat's dot again, it is for the same file."""
    return int.from_bytes(blake3(b"repeat %d " % entry.mtime_ns + entry.content).digest(length=4)) & _WRITER_MASK
