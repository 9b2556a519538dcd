"""The check before every write into a tree: the directory, and all above it, are as the index has them.

A user may have exchanged a directory, to read files that were meant for another one, or to place files where he can't
write. And other hosts know a directory only as the index has it. So the functions that give a file a name in the tree
take a `Checked` descriptor, and only this module makes one (decision 131).
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from typing import NewType

from l2sync.base.display_path import display_path
from l2sync.modtree import ROOT, Kind, TreePath, ancestors, has_copy_name, parent
from l2sync.modtree.access import Access
from l2sync.modtree.acl import ACCESS_ACL, acl_entries
from l2sync.store.fs.libc import suppress_errno
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import Swapped
from l2sync.store.fs.stat import owner_of, signature, signed_owner
from l2sync.store.index.index import Row
from l2sync.store.owners.owner_map import NO_OWNER

Checked = NewType("Checked", int)
"""Descriptor of a directory that may be written in."""


class NotAsIndexed(Swapped):
    """A directory has another owner, group, mode or access control list than the index says, or isn't in the index."""

    def __init__(self, path: TreePath) -> None:
        super().__init__(os.fsdecode(path))
        self.path = path
        self.strerror = f"{directory_name(path)} has just changed, or is not synced: try again, or see l2sync why"


class CheckedDirectories:
    """Opens the directories that one commit, restore, resolve or recovery writes in. Each is checked once.

    ``directories`` must be ``fixed``, so that a path stays the inode that was checked. ``row``: the index's row of a
    path. ``vouched``: whether the operation has itself made the directory at a path, or checked it.
    """

    def __init__(
        self,
        directories: Directories,
        row: Callable[[TreePath], Row | None],
        vouched: Callable[[TreePath], bool] | None = None,
    ) -> None:
        self._directories = directories
        self._row = row
        self._vouched = vouched
        self._checked: set[TreePath] = set()

    def enter(self, path: TreePath) -> Checked:
        """Open a directory to write in it. Raises NotAsIndexed, OSError."""
        directory, checked = self._directories.get(path), []
        for above in () if path in self._checked else (path, *ancestors(path)):
            if above in self._checked:
                break
            if not (self._vouched is not None and self._vouched(above)) and not self.as_indexed(above):
                raise NotAsIndexed(above)
            checked.append(above)
        self._checked.update(checked)
        return Checked(directory)

    def enter_for(self, path: TreePath) -> Checked:
        """As `enter`, for the directory in which the name of the file ``path`` is on disk, or is to be."""
        directory = self.enter(parent(path))
        return Checked(self._directories.holder(path, creating=True)) if has_copy_name(path) else directory

    def as_indexed(self, path: TreePath) -> bool:
        """Whether one directory has the permissions that the index has of it. Raises OSError."""
        row, directory = self._row(path), self._directories.get(path)
        if row is None:
            return path == ROOT  # a directory that the index lacks has no known owner
        if row.kind is not Kind.DIR:
            return False
        status = os.fstat(directory)
        if signature(status) == row.signature:
            return True
        known = indexed_access(row)
        if (signed_owner(row.signature) or known[:3]) != owner_of(status):
            return False
        return not self._directories.system(path).xattrs.keeps(ACCESS_ACL) or _has_acl(directory, known.acl)


def same_place(directory: int) -> Checked:
    """Skip the check for a file that stays in its directory, under its name: nobody new gets to it."""
    return Checked(directory)


def indexed_access(row: Row) -> Access:
    """The permissions of a row's entry, with the ids that its inode had when it was scanned."""
    access = Access.of(row.entry())
    if (seen := signed_owner(row.signature)) is None:
        return access
    return access._replace(mode=access.mode | seen[0], uid=seen[1], gid=seen[2])


def directory_name(path: TreePath) -> str:
    """A directory's path, for messages."""
    return display_path(path) or "the tree's root"


def _has_acl(directory: int, known: bytes) -> bool:
    """Whether an open directory has this list. An account that the index can't map to an id matches any."""
    acl = b""
    with suppress_errno(errno.ENODATA, errno.ENOTSUP):
        acl = os.getxattr(directory, ACCESS_ACL)
    found, wanted = acl_entries(acl), acl_entries(known)
    return len(found) == len(wanted) and all(
        one[:2] == other[:2] and other[2] in (one[2], NO_OWNER) for one, other in zip(found, wanted, strict=True)
    )
