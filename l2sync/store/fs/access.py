"""Reads the permissions of an open directory."""

from __future__ import annotations

import os
import stat

from l2sync.modtree.access import Access
from l2sync.modtree.acl import ACCESS_ACL, DEFAULT_ACL

from .xattrs import Xattrs


def read_access(fd: int, xattrs: Xattrs) -> Access:
    """The permissions of an open directory. Raises OSError."""
    status, lists = os.fstat(fd), dict(xattrs.read(fd))
    acls = lists.get(ACCESS_ACL, b""), lists.get(DEFAULT_ACL, b"")
    return Access(stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid, *acls)
