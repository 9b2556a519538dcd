"""Whether a change of a directory may show its content to more users, and the restriction of a file in it. Pure."""

from __future__ import annotations

import msgspec
from blake3 import blake3

from .entry import Entry, Kind, Observation

ACCESS_ACL = b"system.posix_acl_access"
NOT_OWNER = 0o077
"""The mode bits of group and others."""
_GROUP_AND_OTHERS = 0o055
"""The mode bits that let them list and search a directory."""


def is_closed(seen: Observation) -> bool:
    """Whether this is a directory that may keep out a user."""
    if seen.kind is not Kind.DIR:
        return False
    return seen.mode & _GROUP_AND_OTHERS != _GROUP_AND_OTHERS or any(key == ACCESS_ACL for key, _ in seen.xattrs)


def opens(old: Observation | None, new: Observation | None) -> bool:
    """Whether both are directories, and the new one may let in a user whom the old one kept out. In doubt, it may."""
    if old is None or new is None or not is_closed(old) or new.kind is not Kind.DIR:
        return False
    old_acl, new_acl = (dict(one.xattrs).get(ACCESS_ACL) for one in (old, new))
    if new.mode & ~old.mode & _GROUP_AND_OTHERS or new.uid not in (0, old.uid):
        return True
    return bool(new.mode & _GROUP_AND_OTHERS) and (new.uid, new.gid, new_acl) != (old.uid, old.gid, old_acl)


def owner_only(file: Entry) -> Entry:
    """The same write without rights for group and others. All nodes derive the same entry.

    It supersedes ``file``. It keeps the dot, so whatever a user writes over ``file`` replaces it without a conflict.
    """
    mark = mark_of(file)
    return msgspec.structs.replace(
        file,
        mode=file.mode & ~NOT_OWNER,
        xattrs=tuple(one for one in file.xattrs if one[0] != ACCESS_ACL),
        link_group=b"",
        version=file.version.advance(mark, file.version.counter(mark) + 1),
    )


def is_marked(file: Entry) -> bool:
    """Whether a node has derived `owner_only` from this write."""
    return file.version.counter(mark_of(file)) > 0


def mark_of(file: Entry) -> int:
    """The replica id by which a vector shows `owner_only`."""
    return int.from_bytes(blake3(b"owner only %d %d" % file.dot).digest(length=8), "big")
