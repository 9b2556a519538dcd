"""Whether a change of a directory may show its content to more users. Pure."""

from __future__ import annotations

from .entry import Kind, Observation

ACCESS_ACL = b"system.posix_acl_access"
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
