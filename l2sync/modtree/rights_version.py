"""The version of a file's rights: which changes of mode, owners, ACL and capabilities it includes (decision 158). Pure.

Each change leaves a mark in the file's version vector, under a reserved replica id. So a merge can tell a version that
has changed the rights from one that only carries old ones along. Agents that know nothing of marks pass them on.
"""

from __future__ import annotations

import stat
from typing import NamedTuple

from blake3 import blake3
from msgspec.structs import replace

from .acl import ACCESS_ACL
from .entry import Entry, had_other_acl
from .generations import FILE_IDS, was_directory_since, writes
from .opened_directory import FILES
from .replicas import lineage
from .version import MOST_COUNT, MOST_DOTS, VersionVector

CAPABILITY = b"security.capability"
_OWNER_GENERATION = FILE_IDS[0]
"""Its counter is a Lamport clock that advances when the file is taken from an owner other than root."""
_CHANGES, _NARROWINGS = FILE_IDS[1::2], FILE_IDS[2::2]
"""The marks of users' writes, and those of merges."""
_GROUP_EDITS = stat.S_IRGRP | stat.S_IWGRP
_MAX_DOTS_BY_REPLICA = 16
"""A longer vector gets one mark for each lineage, not for each replica id. Else a busy file would fill it."""


class Marks(NamedTuple):
    """Whether there is a mark of a user's ``change``, and one of a merge's ``narrowing``."""

    change: bool
    narrowing: bool


def rights(file: Entry) -> tuple[object, ...]:
    """Mode, owner, group, ACL and capabilities."""
    return file.mode, file.uid, file.gid, *(one for one in file.xattrs if one[0] in (ACCESS_ACL, CAPABILITY))


def with_rights_version(new: Entry, old: Entry | None) -> Entry:
    """A write over ``old``, with a mark if it gives a file other rights."""
    if old is None or new.kind not in FILES or new.found:
        return new
    if old.deleted:
        is_same = (new.mode, new.uid, new.gid) == (old.mode, old.uid, old.gid) and not had_other_acl(old, new)
    else:
        is_same = rights(new) == rights(old)
    if is_same:
        return new
    version = _with_change(new.version, new.dot)
    return replace(new, version=in_next_owner_generation(version) if _takes_from_owner(new, old) else version)


def _takes_from_owner(new: Entry, old: Entry) -> bool:
    """Whether a user other than root loses the file, and not just because another saves a shared one by rename."""
    is_shared = new.mode & stat.S_IROTH or (new.gid == old.gid and new.mode & _GROUP_EDITS == _GROUP_EDITS)
    return old.uid not in (0, new.uid) and (new.uid == 0 or not is_shared or new.same_content(old))


def with_reissued_change(version: VersionVector, replica: int, final: int, dot: tuple[int, int]) -> VersionVector:
    """A vector in which ``dot`` has made the changes that a replica made after its write number ``final``."""
    mark = _mark(replica)
    return _with_change(version.cut(mark, final), dot) if version.counter(mark) > final else version


def with_narrowing(version: VersionVector, file: Entry) -> VersionVector:
    """A vector with the mark of a merge that has given a file its rights. All nodes derive the same."""
    return _incremented(version, _mark(rights(file), _NARROWINGS))


def has_narrowing(version: VersionVector) -> bool:
    """Whether a vector has the mark of any merge's narrowing."""
    return any(replica in _NARROWINGS for replica, _ in version.dots)


def in_next_owner_generation(version: VersionVector) -> VersionVector:
    return _incremented(version, _OWNER_GENERATION)


def unseen_marks(file: Entry, other: Entry) -> Marks:
    """The marks that a version has, and the other lacks."""
    unseen = [replica for replica, count in file.version.dots if count > other.version.counter(replica)]
    return Marks(any(one in _CHANGES for one in unseen), any(one in _NARROWINGS for one in unseen))


def has_former_owner(file: Entry, other: Entry, has_beaten_deletion: bool) -> bool:
    """Whether a version belongs to a user from whom the other has taken the file.

    ``has_beaten_deletion``: it has, and the other hasn't. Its generation may then be that deletion's.
    """
    own, others = (one.version.counter(_OWNER_GENERATION) for one in (file, other))
    is_later = others > own or (has_beaten_deletion and others == own > 0)
    return is_later and file.uid not in (0, other.uid) and not other.deleted and is_rival(other, file)


def is_rival(other: Entry, file: Entry) -> bool:
    """Whether ``other`` is a member's version of the same file, or its tombstone: they have a replica in common."""
    is_same_kind = not was_directory_since(other, file) if other.deleted else other.kind is file.kind
    if not is_same_kind or file.kind not in FILES or other.found:
        return False
    return any(file.version.counter(replica) for replica, _ in writes(other.version))


def _with_change(version: VersionVector, dot: tuple[int, int]) -> VersionVector:
    replica, number = dot
    # A host that was rolled back repeats its numbers, but not its replica ids.
    mark = _mark(replica if len(version.dots) <= _MAX_DOTS_BY_REPLICA else lineage(replica))
    return _incremented(version, mark).advance(mark, number)


def _mark(name: object, ids: range = _CHANGES) -> int:
    return ids[int.from_bytes(blake3(b"rights %a" % (name,)).digest(length=8)) % len(ids)]


def _incremented(version: VersionVector, replica: int) -> VersionVector:
    count = version.counter(replica)
    if len(version.dots) >= MOST_DOTS // 2:  # a full vector drops its lowest counters
        count = max(counter for _, counter in version.dots)
    return version.advance(replica, min(count + 1, MOST_COUNT))
