"""Keeps the winner of a conflict from undoing a concurrent narrowing of a file's rights (decision 16). Pure.

The narrowed winner keeps its dot, and its vector gets a mark. So it supersedes what agents of 0.2.0 make of the same
versions. Each narrowing clears a mode bit and sets none, so repeated merges end.
"""

from __future__ import annotations

import stat
from collections.abc import Iterable

from blake3 import blake3
from msgspec.structs import replace

from .acl import ACCESS_ACL, keeping_denials, with_mode
from .entry import OWNER_NAMES, Entry
from .opened_directory import FILES, NOT_OWNER, is_marked
from .replicas import lineage
from .version import MOST_COUNT, MOST_DOTS, VersionVector

_ALL_READ = 0o444
_OF_USERS = (ACCESS_ACL, OWNER_NAMES)


def narrowed(winner: Entry, versions: Iterable[Entry], vector: VersionVector) -> Entry:
    """The winner with the merged ``vector``, and without the rights that a concurrent version denies."""
    file = winner
    for loser in versions if winner.kind in FILES else ():
        if loser.mode != winner.mode and _limits(loser, winner):
            file = _within(file, loser)
    if file.mode == winner.mode:
        return replace(winner, version=vector)
    count = vector.counter(_mark(file))
    if len(vector.dots) >= MOST_DOTS // 2:  # a full vector drops its lowest counters
        count = max(counter for _, counter in vector.dots)
    return replace(file, version=vector.advance(_mark(file), min(count + 1, MOST_COUNT)))


def _mark(file: Entry) -> int:
    """The replica id under which a vector counts the narrowings to this file's mode."""
    return int.from_bytes(blake3(b"narrowed %d" % (file.mode & NOT_OWNER)).digest(length=8), "big")


def _limits(loser: Entry, winner: Entry) -> bool:
    """Whether the loser has rights that a member's user gave to the same file, unknown to the winner's writer."""
    if loser.kind is not winner.kind or loser.found or is_marked(loser):
        return False
    if winner.version.counter(loser.dot[0]) >= loser.dot[1]:
        return loser.version.counter(_mark(loser)) > winner.version.counter(_mark(loser))
    if not lineage(loser.dot[0]) and loser.mtime_ns == winner.mtime_ns and loser.same_content(winner):
        return False  # a repeat yields to a change of the attributes (decision 139)
    return any(winner.version.counter(replica) for replica, _ in loser.version.dots)


def _within(file: Entry, limit: Entry) -> Entry:
    """A file with no more rights than ``limit``, if that keeps out no reader whom both admit. Else it is unchanged."""
    # Whoever may read a file may execute a copy of it, so a concurrent `chmod +x` stays.
    mode = file.mode & (limit.mode | (limit.mode & _ALL_READ) >> 2 | ~NOT_OWNER)
    same_classes = (file.gid, with_mode(_acl(file), 0)) == (limit.gid, with_mode(_acl(limit), 0))
    if limit.uid in (0, file.uid) and (same_classes or not limit.mode & NOT_OWNER):
        return _chmod(file, mode)
    ends_public = file.mode & _ALL_READ == _ALL_READ and not _acl(file) and not limit.mode & stat.S_IROTH
    # Nobody becomes the owner of content that another user wrote.
    if not ends_public or (file.uid != limit.uid and not file.same_content(limit)):
        return file
    xattrs = [one for one in file.xattrs if one[0] not in _OF_USERS]
    xattrs += (one for one in limit.xattrs if one[0] in _OF_USERS)
    file = replace(file, uid=limit.uid, gid=limit.gid, xattrs=tuple(sorted(xattrs)))
    return _chmod(file, mode & ~(stat.S_ISUID | stat.S_ISGID))


def _acl(file: Entry) -> bytes:
    return dict(file.xattrs).get(ACCESS_ACL, b"")


def _chmod(file: Entry, mode: int) -> Entry:
    mode = keeping_denials(mode, file.mode, _acl(file))
    xattrs = tuple((key, with_mode(value, mode) if key == ACCESS_ACL else value) for key, value in file.xattrs)
    return replace(file, mode=mode, xattrs=xattrs)
