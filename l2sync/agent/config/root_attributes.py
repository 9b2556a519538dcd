"""Reads owner and mode of a tree's root, for a further host."""

from __future__ import annotations

import grp
import os
import pwd
import stat

from l2sync.schema.trees import RootAttributes

from .file import TreeSection


def root_attributes(tree: TreeSection) -> RootAttributes | None:
    """Owner and mode of a tree's root, as other hosts get them; None if they are unknown."""
    try:
        status = os.stat(tree.path)
        by_name = tree.owners == "name"
        user = pwd.getpwuid(status.st_uid).pw_name if by_name and status.st_uid else status.st_uid
        group = grp.getgrgid(status.st_gid).gr_name if by_name and status.st_gid else status.st_gid
    except OSError, KeyError:
        return None
    return RootAttributes(user, group, stat.S_IMODE(status.st_mode))
