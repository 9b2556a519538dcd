"""Keeps a conflict's winner and copies from undoing a concurrent narrowing of a file's rights (decision 158). Pure.

The narrowed winner keeps its dot, and its vector gets a mark. So it supersedes what agents of 0.2.0 make of the same
versions. A narrowing sets no mode bit, and copies owners only from a later rights version, so repeated merges end.
"""

from __future__ import annotations

import stat
from collections.abc import Iterable

from msgspec.structs import replace

from .acl import ACCESS_ACL, Permissions, intersection
from .entry import OWNER_NAMES, Entry, had_other_acl
from .opened_directory import NOT_OWNER, is_marked
from .replicas import lineage
from .rights_version import CAPABILITY, has_narrowing, is_rival, rights, unseen_marks, with_narrowing
from .version import VersionVector

_ALL_READ = 0o444
_SET_ID = stat.S_ISUID | stat.S_ISGID
_OF_USERS = (ACCESS_ACL, OWNER_NAMES)


def narrowed(winner: Entry, versions: Iterable[Entry], vector: VersionVector) -> Entry:
    """The winner with the merged ``vector``, and without the rights that a concurrent change denies."""
    file = winner
    for loser in versions:
        if loser is winner or not is_rival(loser, winner):
            continue
        theirs, own = unseen_marks(loser, winner), unseen_marks(winner, loser)
        if any(theirs):
            is_stale = not own.change and (theirs.change or not own.narrowing)
            file = _within(file, loser, is_stale and file is winner)
        elif not any(own) and _may_be_unmarked_change(loser, winner):
            file = _within(file, loser, is_stale=False)
    return replace(file, version=vector if rights(file) == rights(winner) else with_narrowing(vector, file))


def narrowed_copy(copy: Entry, loser: Entry, winner: Entry) -> Entry:
    """The loser's conflict copy, without the rights that a concurrent change of the winner denies.

    Nodes may copy one loser before and after a narrowing. The marks make their copies merge to the narrowest.
    """
    is_limited = not loser.found and is_rival(winner, loser) and any(unseen_marks(winner, loser))
    file = _within(copy, winner, is_stale=False) if is_limited else copy
    if rights(file) == rights(copy) and not has_narrowing(loser.version):
        return copy
    return replace(file, version=with_narrowing(copy.version, file))


def _may_be_unmarked_change(loser: Entry, winner: Entry) -> bool:
    """Whether the loser's other rights may be new, although no mark shows it: agents of 0.2.0 make none."""
    if loser.deleted or is_marked(loser) or winner.version.counter(loser.dot[0]) >= loser.dot[1]:
        return False
    # A repeat yields to a change of the attributes (decision 139).
    return bool(lineage(loser.dot[0])) or loser.mtime_ns != winner.mtime_ns or not loser.same_content(winner)


def _within(file: Entry, limit: Entry, is_stale: bool) -> Entry:
    """A file that gives nobody but its owner more than ``limit``. ``is_stale``: only that has changed the rights."""
    if limit.deleted and had_other_acl(limit, file):  # a tombstone doesn't tell whom that denied
        limit = replace(limit, mode=limit.mode & ~NOT_OWNER)
    if rights(limit) == rights(file):
        return file
    xattrs, of_limit, allowed = dict(file.xattrs), dict(limit.xattrs), limit.mode
    if xattrs.get(CAPABILITY) != of_limit.get(CAPABILITY):
        xattrs.pop(CAPABILITY, None)
    if (file.uid, file.gid) != (limit.uid, limit.gid):
        allowed &= ~_SET_ID
    if not (is_stale or file.mode & allowed & _SET_ID or CAPABILITY in xattrs):
        # Whoever may read a file may execute a copy of it, so the winner's own `chmod +x` stays.
        allowed |= (allowed & _ALL_READ) >> 2
    if is_stale and _may_take_owners(file, limit):
        xattrs = {key: value for key, value in xattrs.items() if key not in _OF_USERS}
        xattrs |= {key: value for key, value in limit.xattrs if key in _OF_USERS}
        file, allowed = replace(file, uid=limit.uid, gid=limit.gid, mode=limit.mode), allowed & file.mode
    mode, _, acl = intersection(
        Permissions(file.mode, file.gid, xattrs.get(ACCESS_ACL, b"")),
        Permissions(limit.mode | allowed, limit.gid, of_limit.get(ACCESS_ACL, b"")),
        allowed,
    )
    return replace(file, mode=mode, xattrs=tuple(sorted((xattrs | {ACCESS_ACL: acl} if acl else xattrs).items())))


def _may_take_owners(file: Entry, limit: Entry) -> bool:
    """Whether the other's owners and ACL show nobody new content, and make nobody the owner of what a user wrote."""
    if limit.deleted or is_marked(file) or is_marked(limit):
        return False
    is_public = file.mode & _ALL_READ == _ALL_READ and ACCESS_ACL not in dict(file.xattrs)
    is_roots = file.uid == 0 and not file.mode & (stat.S_IWGRP | stat.S_IWOTH)
    return file.same_content(limit) or (is_public and (file.uid == limit.uid or is_roots))
