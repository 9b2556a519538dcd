"""Redirects: what a partial host records at the old name of a directory that it has renamed (decision 150). Pure.

A redirect has the new name and the host's patterns. From it and an excluded entry, every node derives the same two
entries: the `followed` one at the new name, and the `vacated` old name.
"""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import NamedTuple

from blake3 import blake3
from msgspec.structs import replace

from .attribute_clock import FILE_IDS, writes
from .entry import CONTENT_NAME, DELETED_NAME, MOVED, POINTER_STRIDE, Entry, Kind, Observation, as_written, to_entry
from .exclude_rules import MAX_BYTES, ExcludeRules
from .paths import InvalidPath, TreePath, covers, tree_path
from .version import MOST_COUNT, MOST_DOTS, VersionVector

_PREFIX = bytes(DELETED_NAME) + b"redirect"
"""A redirect is a value of `CONTENT_NAME`, which no release stores on disk. The zeros say that it names no content."""
_HEAD = struct.Struct(">QQQ")
"""The dot of the rename, and its time (s since 1970). The new name, a NUL and the patterns follow."""
_ID_BITS = 48
_FOLLOWED, _VACATED = 0xF000, 0xF001
"""The upper bits of derived replica ids. No index has them."""
_MAX_POINTER = MOST_COUNT - MOST_COUNT % POINTER_STRIDE
_MAX_WRITES = 16
"""Of a longer history only the last write follows. Else renaming back and forth would double a vector each time."""


class Redirect(NamedTuple):
    """One rename of a directory. ``key`` tells it from all others; ``renamed_at`` is in seconds since 1970."""

    old: TreePath
    new: TreePath
    exclude: ExcludeRules
    key: bytes
    renamed_at: int
    author: str


def with_redirect(entry: Entry, new: TreePath, exclude: ExcludeRules, wall: int | None) -> Entry:
    """The tombstone or symbolic link that has taken a renamed directory's place, with the redirect."""
    value = _PREFIX + _HEAD.pack(*entry.dot, wall or 0) + new + b"\0" + exclude.text
    return replace(entry, xattrs=tuple(sorted((*entry.attributes, (CONTENT_NAME, value)))))


def redirect_of(entry: Entry) -> Redirect | None:
    """An entry's redirect; None if it has none, or an invalid one."""
    if not entry.xattrs or not (value := dict(entry.xattrs).get(CONTENT_NAME, b"")).startswith(_PREFIX):
        return None
    name, _, patterns = value[len(_PREFIX) + _HEAD.size :].partition(b"\0")
    try:
        new = tree_path(name)
    except InvalidPath:
        return None
    if not new or covers(entry.path, new) or as_written(entry).kind not in (Kind.TOMBSTONE, Kind.LINK):
        return None
    renamed_at, key = _HEAD.unpack_from(value, len(_PREFIX))[2] % MOVED, blake3(value).digest()
    return Redirect(entry.path, new, _rules(patterns[:MAX_BYTES]), key, renamed_at, entry.host)


@lru_cache(8)
def _rules(patterns: bytes) -> ExcludeRules:
    return ExcludeRules([patterns.decode(errors="replace")])


def followed(entry: Entry, redirect: Redirect) -> Entry:
    """An entry below the old name, as a pointer at the new one.

    Each replica id is replaced by a hash of it. So the versions of one path keep their order, whichever nodes derive
    them, and all are concurrent with whatever else the new path has had.
    """

    def translated(dot: tuple[int, int]) -> tuple[int, int]:
        replica, count = dot
        if replica >= FILE_IDS.start:  # the marks of rights mean the same at any path
            return dot
        count = count if replica >> _ID_BITS == _FOLLOWED else min(count * POINTER_STRIDE, _MAX_POINTER)
        return _derived_id(_FOLLOWED, redirect, b"%d " % replica + entry.path), count

    is_short = len(writes(entry.version)) <= _MAX_WRITES
    dots = (dot for dot in entry.version.dots if is_short or dot[0] >= FILE_IDS.start)
    dot = translated(entry.dot)
    version = VersionVector(dict(map(translated, dots)).items()).advance(*dot)
    path = TreePath(redirect.new + entry.path[len(redirect.old) :])
    return replace(entry, path=path, version=version, dot=dot, author=entry.host)


def vacated(entry: Entry, redirect: Redirect) -> Entry:
    """The deletion of an entry's old name. A version that it doesn't include beats it, and then follows in its turn."""
    dots = entry.version.dots
    replica = _derived_id(_VACATED, redirect, b"".join(b"%x:%d " % dot for dot in dots) + entry.path)
    # A full vector drops its lowest counters.
    count = 1 if len(dots) < MOST_DOTS // 2 else min(max(count for _, count in dots) + 1, MOST_COUNT)
    gone = Observation(path=entry.path, kind=Kind.TOMBSTONE, size=redirect.renamed_at | MOVED)
    return to_entry(gone, entry, replica, count, redirect.author)


def has_followed(entry: Entry) -> bool:
    """Whether an entry is `followed`, and nobody has written its path since."""
    return entry.dot[0] >> _ID_BITS == _FOLLOWED and entry.is_pointer


def is_vacated(entry: Entry) -> bool:
    """Whether an entry is `vacated`."""
    return entry.dot[0] >> _ID_BITS == _VACATED and as_written(entry).moved


def _derived_id(upper_bits: int, redirect: Redirect, subject: bytes) -> int:
    return upper_bits << _ID_BITS | int.from_bytes(blake3(subject, key=redirect.key).digest(length=_ID_BITS // 8))
