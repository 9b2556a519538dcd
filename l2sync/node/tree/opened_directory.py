"""Whether a change of a directory may show its content to more users. Pure."""

from __future__ import annotations

from l2sync.modtree import Kind, Observation

_ACCESS_ACL = b"system.posix_acl_access"
_GROUP_AND_OTHERS = 0o055
"""The mode bits that let them list and search a directory."""


def opens(old: Observation | None, new: Observation | None) -> bool:
    """Whether both are directories, and the new one may let in a user whom the old one kept out. In doubt, it may."""
    if old is None or new is None or old.kind is not Kind.DIR or new.kind is not Kind.DIR:
        return False
    old_acl, new_acl = (dict(one.xattrs).get(_ACCESS_ACL) for one in (old, new))
    if old.mode & _GROUP_AND_OTHERS == _GROUP_AND_OTHERS and old_acl is None:
        return False
    if new.mode & ~old.mode & _GROUP_AND_OTHERS or new.uid not in (0, old.uid):
        return True
    return bool(new.mode & _GROUP_AND_OTHERS) and (new.uid, new.gid, new_acl) != (old.uid, old.gid, old_acl)
