"""Decides whether an inode may get new attributes in place, or must be replaced by a copy that has them.

An entry describes a path, not an inode. If a file was replaced on one host by a copy with another owner, changing the
old inode on another host would give away a file that somebody has open there, or that has another name. So an inode is
changed in place only if it was on the origin, or if that grants nobody anything new (decision 47).
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable, Mapping

from l2sync.modtree import ROOT, Entry, TreePath, directories_above, parent
from l2sync.modtree.permissions import SET_ID
from l2sync.modtree.rights_version import is_changed_in_place, rights
from l2sync.store.fs.holdings import is_same_inode
from l2sync.store.fs.stat import signed_owner
from l2sync.store.fs.xattrs import CAPABILITY
from l2sync.store.index.index import Index, Row

from .job import Job

_OTHERS_WRITE = 0o022
_ROOT_ONLY = -1


class InPlace:
    """Knows who can write to the directories above the paths that one commit changes, before and after the commit."""

    def __init__(self, index: Index, paths: Iterable[TreePath], entries: Mapping[TreePath, Entry]) -> None:
        """``paths``: where attributes change. ``entries``: all that the commit brings."""
        self._entries = entries
        self._rows: Mapping[TreePath, Row] = index.rows(directories_above(paths))
        self._closed: dict[tuple[TreePath, int], bool] = {}

    def file(self, before: Entry, entry: Entry) -> bool:
        """Whether a file may get these attributes in place. All its names must change alike.

        Set-id bits and capabilities are never set, since somebody may still be able to write to the file. Unless the
        change kept its inode on the origin, the owner must stay the same, and only he and root may be able to write to
        the directories above: else another file could have taken the name. A change of the time is always allowed.
        """
        if (entry.mode & SET_ID or CAPABILITY in dict(entry.xattrs)) and rights(entry) != rights(before):
            return False
        if rights(entry) == rights(before) and entry.attributes == before.attributes:
            return True
        return is_changed_in_place(before, entry) or (entry.uid == before.uid and self._above(entry.path, entry.uid))

    def directory(self, entry: Entry, before: Entry) -> bool:
        """Whether a directory may get these attributes in place, together with all that is in it, ignored files
        included.

        It may if only root and its old owner could have put another directory there: everything in it was theirs
        already.
        """
        less = before.mode & ~entry.mode & stat.S_ISVTX  # without it others may remove what is in there
        more = entry.mode & ~before.mode & ~stat.S_ISVTX
        if not less and not more and (entry.uid, entry.gid, entry.xattrs) == (before.uid, before.gid, before.xattrs):
            return True
        return self._above(entry.path, before.uid)

    def only_roots(self, path: TreePath) -> bool:
        """Whether only root can have put anything at this path."""
        return self._above(path, _ROOT_ONLY)

    def _above(self, path: TreePath, owner: int) -> bool:
        """Whether only root and the owner can have put anything at this path, on any host."""
        passed, only = list[TreePath](), True
        while path != ROOT and only:
            path = parent(path)
            if (known := self._closed.get((path, owner))) is not None:
                only = known
                break
            passed.append(path)
            only = self._guarded(path, owner)
        self._closed.update(((one, owner), only) for one in passed)
        return only

    def _guarded(self, path: TreePath, owner: int) -> bool:
        """Whether only root and the owner can write to a directory, before and after the commit."""
        row, entry = self._rows.get(path), self._entries.get(path)
        states = [(entry.mode, entry.uid)] if entry is not None and not entry.deleted else []
        if row is not None and row.alive:
            before = row.entry()
            states.append((before.mode, before.uid))
            if (seen := signed_owner(row.signature)) is not None:
                states.append(seen[:2])  # the directory on disk may lack the attributes that the index has
        ours = (0, os.geteuid(), owner)
        return bool(states) and all(
            uid in ours and (not mode & _OTHERS_WRITE or bool(mode & stat.S_ISVTX)) for mode, uid in states
        )


def is_same_directory(job: Job, directory: int) -> bool:
    """Whether a job's directory has kept its inode on the origin, and is the indexed inode here. Raises OSError."""
    if job.before is None or job.row is None or not is_changed_in_place(job.before, job.entry):
        return False
    return is_same_inode(directory, job.row.signature)
