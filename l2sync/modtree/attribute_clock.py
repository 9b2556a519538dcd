"""The attribute clock of a directory: a Lamport clock that counts the changes of its attributes (decision 16).

Each new or deleted file gives its directory a new version with a later time. The clock keeps that version from
undoing a concurrent ``chmod``, ``chown`` or ``setfacl``. It is a counter in the version vector, under a reserved
replica id, so agents that know nothing of it pass it on.

The vector also tells whether an opening has seen a closing. A closing is marked under a reserved id that follows from
its dot, so a rollback repeats no mark. The mark's counter is odd until a user opens the directory. Without these marks,
agents of 0.3.0 would take each opening for a lost conflict, and restrict the files below it.
"""

from __future__ import annotations

import msgspec
from blake3 import blake3

from .acl import ACCESS_ACL
from .entry import Entry, Kind
from .opened_directory import is_closed
from .version import MOST_COUNT, MOST_DOTS, VersionVector

_CLOCK = (1 << 64) - 1
"""No index has this id, or those below: theirs are less than 2^63 + 2^36."""
_OPENED = _CLOCK - 1
"""Its counter is the value of the attribute clock when a user last opened the directory."""
_CLOSINGS = range((1 << 64) - (1 << 29), _OPENED)
"""The ids of closings."""
FILE_IDS = range((1 << 64) - (1 << 30), _CLOSINGS.start)
"""The other reserved ids, for `rights_version`."""
_GROUP_AND_OTHERS = 0o055


def attribute_clock(entry: Entry) -> int:
    """The attribute clock of a directory; 0 for any other entry."""
    return entry.version.counter(_CLOCK) if entry.kind is Kind.DIR else 0


def was_directory_since(entry: Entry, other: Entry) -> bool:
    """Whether a version has a higher attribute clock than the other, whatever their kinds are now."""
    return entry.version.counter(_CLOCK) > other.version.counter(_CLOCK)


def is_deliberate(closed: Entry, opened: Entry) -> bool:
    """Whether a user has opened a directory after all its closings. Else the closed one has only lost a conflict."""
    if not closed.version.dots or opened.version.counter(_OPENED) <= attribute_clock(closed):
        return False
    if not is_closed(opened) and _closings(opened.version):  # it has beaten what the user opened to fewer
        return False
    return all(opened.version.counter(replica) > counter for replica, counter in _closings(closed.version))


def has_closing(entry: Entry) -> bool:
    """Whether the path is, or was, a directory that a user has closed and none has opened."""
    return bool(_closings(entry.version))


def lacks_closing(directory: Entry, later: Entry) -> bool:
    """Whether a later version of the path includes a closing that is in force, and that the directory has not seen."""
    return any(directory.version.counter(replica) < counter for replica, counter in _closings(later.version))


def with_attribute_clock(new: Entry, old: Entry | None, is_partial: bool = False) -> Entry:
    """A write over ``old``, with the attribute clock advanced if it gives a directory other attributes.

    ``is_partial``: the writer excludes paths. Its user may not know all the content, so no opening `is_deliberate`.
    """
    if new.kind is not Kind.DIR or (old is not None and old.kind is Kind.DIR and _attributes(new) == _attributes(old)):
        return new
    version = new.version
    if old is not None and _attributes(new) != _attributes(old):
        count = min(old.version.counter(_CLOCK) + 1, MOST_COUNT)
        if len(old.version.dots) >= MOST_DOTS // 2:
            count = max(count, new.dot[1])  # a full vector drops its lowest counters
        version = version.advance(_CLOCK, count)
        is_reopened = old.kind not in (Kind.DIR, Kind.TOMBSTONE) and has_closing(old) and not is_closed(new)
        is_opened = _may_open(msgspec.structs.replace(old, kind=Kind.DIR) if old.deleted else old, new)
        if (is_reopened or is_opened) and not is_partial:
            ended = ((replica, min(counter + 1, MOST_COUNT)) for replica, counter in _closings(version))
            version = version.join(VersionVector((*ended, (_OPENED, count))))
    if is_closed(new):
        version = _with_closing(version, new.dot)
    return new if version is new.version else msgspec.structs.replace(new, version=version)


def _may_open(old: Entry, new: Entry) -> bool:
    """Whether agents of 0.3.0 take a directory's change for an opening. In doubt they do, unlike `opens`."""
    if not is_closed(old):
        return False
    if new.mode & ~old.mode & _GROUP_AND_OTHERS or new.uid not in (0, old.uid):
        return True
    old_users, new_users = ((entry.uid, entry.gid, dict(entry.xattrs).get(ACCESS_ACL)) for entry in (old, new))
    return bool(new.mode & _GROUP_AND_OTHERS) and new_users != old_users


def with_reissued_closings(version: VersionVector, replica: int, final: int, dot: tuple[int, int]) -> VersionVector:
    """A vector without the closings by a replica's writes after number ``final``. One in force is made by ``dot``."""
    for first in (final + 1, final + 2):
        mark, counter = _closing((replica, first))
        if (last := version.counter(mark)) >= counter:
            version = version.cut(mark, counter - 1 if final else 0)
            version = _with_closing(version, dot) if last % 2 else version
    return version


def _closing(dot: tuple[int, int]) -> tuple[int, int]:
    """The mark of a closing by this write. Even and odd writes have an id each, so that no two have the same mark."""
    replica, number = dot
    digest = blake3(b"closing %d %d" % (replica, number % 2)).digest(length=8)
    # The write's number, because a full vector drops its lowest counters.
    return _CLOSINGS[int.from_bytes(digest) % len(_CLOSINGS)], number | 1


def _with_closing(version: VersionVector, dot: tuple[int, int]) -> VersionVector:
    mark, counter = _closing(dot)
    return version.advance(mark, min(max(version.counter(mark), counter) | 1, MOST_COUNT))


def _closings(version: VersionVector) -> list[tuple[int, int]]:
    """The dots of the closings that no opening has ended."""
    return [(replica, counter) for replica, counter in version.dots if replica in _CLOSINGS and counter % 2]


def writes(version: VersionVector) -> list[tuple[int, int]]:
    """The dots of a vector, without those of reserved ids."""
    return [dot for dot in version.dots if dot[0] < FILE_IDS.start]


def _attributes(entry: Entry) -> tuple[object, ...]:
    return entry.mode, entry.uid, entry.gid, entry.attributes
