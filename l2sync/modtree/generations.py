"""The generation of a directory: a Lamport clock that counts the changes of its attributes (decision 16).

Each new or deleted file gives its directory a new version with a later time. The generation keeps that version from
undoing a concurrent ``chmod``, ``chown`` or ``setfacl``. It is a counter in the version vector, under a reserved
replica id, so agents that know nothing of it pass it on.
"""

from __future__ import annotations

import msgspec

from .entry import Entry, Kind
from .opened_directory import opens
from .version import MOST_COUNT, MOST_DOTS, VersionVector

_GENERATION, _OPENED = (1 << 64) - 1, (1 << 64) - 2
"""No index has these ids: theirs are below 2^63 + 2^36."""


def generation(entry: Entry) -> int:
    """The generation of a directory; 0 for any other entry."""
    return entry.version.counter(_GENERATION) if entry.kind is Kind.DIR else 0


def opened_in(entry: Entry) -> int:
    """The generation in which a user last opened a directory to more users; 0 if none has (decision 135)."""
    return entry.version.counter(_OPENED)


def with_generation(new: Entry, old: Entry | None) -> Entry:
    """A write over ``old``, in the next generation if it gives a directory other attributes."""
    if new.kind is not Kind.DIR or old is None or _attributes(new) == _attributes(old):
        return new
    count = min(old.version.counter(_GENERATION) + 1, MOST_COUNT)
    if len(old.version.dots) >= MOST_DOTS // 2:
        count = max(count, new.dot[1])  # a full vector drops its lowest counters
    version = new.version.advance(_GENERATION, count)
    if opens(msgspec.structs.replace(old, kind=Kind.DIR) if old.deleted else old, new):
        version = version.advance(_OPENED, count)
    return msgspec.structs.replace(new, version=version)


def writes(version: VersionVector) -> list[tuple[int, int]]:
    """The dots of a vector, without the generations."""
    return [dot for dot in version.dots if dot[0] not in (_GENERATION, _OPENED)]


def _attributes(entry: Entry) -> tuple[object, ...]:
    return entry.mode, entry.uid, entry.gid, entry.xattrs
