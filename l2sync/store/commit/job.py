"""One target of a commit, and how far it has come."""

from __future__ import annotations

import os
from dataclasses import dataclass, field

from l2sync.modtree import Entry, Kind, Observation, TreePath
from l2sync.modtree.rights_version import differs_only_in_rights, is_changed_in_place, rights
from l2sync.store.fs.stat import signed_identity
from l2sync.store.fs.xattrs import Attributes
from l2sync.store.index.index import Row


@dataclass(slots=True)
class Job:
    """One target of a commit: ``entry`` is to be at the path, ``row`` is what the index has, ``before`` the entry in
    that row if the path exists. ``staged`` is the name of the staged file.
    """

    entry: Entry
    row: Row | None
    before: Entry | None
    staged: bytes | None = None
    parts: bool = False
    """Whether the path needs a new inode, because other names keep the one that it has."""
    status: os.stat_result | None = None
    """What stood at the path when its precondition was checked."""

    inode: int = 0
    """Inode of the staged file. It identifies the file in its place."""
    area: int | None = None
    """Descriptor of the transit directory that holds the staged file; None if the batch's directory does."""
    narrowed: os.stat_result | None = None
    """The directory's status after its permissions were narrowed."""
    attributes: Attributes | None = None
    """The extended attributes that a directory had when it was checked; None if no later change is to be kept."""
    made: bool = False
    """Whether this commit has made the directory."""

    path: TreePath = field(init=False)
    """The entry's path."""

    def __post_init__(self) -> None:
        self.path = self.entry.path

    def is_inode(self, status: os.stat_result) -> bool:
        """Whether this may be the inode that the job has put in place or changed."""
        if self.staged is not None:
            return not self.inode or self.inode == status.st_ino
        return self.status is None or self.status.st_ino == status.st_ino

    @property
    def was_directory(self) -> bool:
        """Whether the index has a directory at the path."""
        return self.before is not None and self.before.kind is Kind.DIR

    @property
    def keeps_content(self) -> bool:
        """Whether only attributes change."""
        before = self.before
        if before is None or before.kind is not self.entry.kind or self.parts:
            return False
        return self.entry.kind is Kind.DIR or self.entry.same_content(before)

    @property
    def sets_rights(self) -> bool:
        """Whether the job repeats a ``chmod``, ``chown`` or ``setfacl`` on a file's inode, whatever that holds now."""
        before, entry = self.before, self.entry
        if before is None or entry.kind is not Kind.FILE or self.parts:
            return False
        return differs_only_in_rights(before, entry) and is_changed_in_place(before, entry)

    def commutes_with(self, signed: bytes, seen: Observation) -> bool:
        """Whether the job only sets rights, and a scan has found a write to the same inode that has left them alone.

        The node merges both afterwards. Else the scans of a busy log could overtake the job again and again.
        """
        before, entry = self.before, self.entry
        if before is None or self.row is None or signed_identity(signed) != signed_identity(self.row.signature):
            return False
        sets_rights = self.sets_rights or (entry.kind is Kind.DIR and is_changed_in_place(before, entry))
        return sets_rights and seen.kind is before.kind and rights(seen) == rights(before) != rights(entry)

    @property
    def alike_by_name(self) -> bool:
        """Whether the file has the entry's content only by its name, since their chunks differ (decision 88)."""
        before = self.before
        return before is not None and self.entry.chunks != before.chunks and self.entry.same_content(before)
