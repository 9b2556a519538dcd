"""Repeats the move of a directory by one rename (decision 167)."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from itertools import takewhile

from l2sync.modtree import TreePath, ancestors, covers, directories_above, name, parent
from l2sync.modtree.moves import MoveTargets
from l2sync.modtree.opened_directory import is_closed
from l2sync.store.fs import selinux
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import RENAME_NOREPLACE, rename_beneath
from l2sync.store.fs.stat import signed_identity
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.index.index import Index
from l2sync.store.scan.moved_rows import MovedRows
from l2sync.store.staging.checked_directories import indexed_access

from .touched_directories import TouchedDirectories

_OTHERS_WRITE = 0o022


class DirectoryMove:
    """One commit of `MoveTargets`. Its methods raise sqlite3.Error. ``note`` gets the errors of the disk."""

    def __init__(self, beneath: Beneath, index: Index, targets: MoveTargets, note: Callable[[OSError], object]) -> None:
        self._beneath, self._note = beneath, note
        self._source, self._target, self._count = targets.source, targets.target, len(targets) // 2
        self._moved = MovedRows(index, self._source, self._target)
        self._above = index.rows(directories_above((self._source, self._target)))
        self.known = self._moved.rows | index.subtree(self._target)
        """The rows that the targets replace."""
        self.signatures: dict[TreePath, bytes] = {}
        """Those of the new paths."""
        self.is_confirmed = False
        """Whether the directory was found unchanged after its rename. Else a scan has to look into all of it."""

    def is_possible(self, ignore: IgnoreMatcher) -> bool:
        """Whether one rename does what the ordinary entries would, and the directory is as the index has it."""
        beneath, moved = self._beneath, self._moved
        if not beneath.plain or beneath.has_fuse or beneath.long_tick or selinux.policy is not None:
            return False
        if len(moved.rows) != self._count or sum(row.alive for row in self.known.values()) != self._count:
            return False
        if ignore.any_above(self._target) or ignore(self._target, True) or not self._gives_no_right():
            return False
        with suppress(OSError):
            if moved.are_usual(ignore, ignore.has_rules_for) and (found := moved.signatures(beneath, self._source)):
                self.signatures = dict(zip(moved.new_paths, found, strict=True))
        return bool(self.signatures)

    def _gives_no_right(self) -> bool:
        """Whether nobody gains by what he puts at the old path, or into the directory, between check and rename."""
        if self._above.keys() != directories_above((self._source, self._target)):
            return False
        left = list(takewhile(lambda path: not covers(path, self._target), ancestors(self._source)))
        old, new = (indexed_access(self._above[parent(path)]) for path in (self._source, self._target))
        is_roots = old.uid in (0, os.geteuid()) and not old.mode & _OTHERS_WRITE
        return (old == new or is_roots) and not any(is_closed(self._above[path].entry()) for path in left)

    def run(self) -> bool:
        """Rename the directory, durably. Returns False if nothing was changed. Raises OSError after the rename."""
        with Directories(self._beneath, fixed=True) as directories:
            written = TouchedDirectories(self._beneath, directories, self._above, (), {}, self._note)
            try:
                old, new = written.enter(parent(self._source)), written.enter(parent(self._target))
                if (status := directories.stat(self._source)) is None:
                    return False
                if status.st_ino != signed_identity(self.signatures[self._target]):
                    return False
                rename_beneath(name(self._source), old, name(self._target), new, RENAME_NOREPLACE)
            except OSError as error:
                self._note(error)
                return False
            written.restore(())
            if not written.sync_each():
                self._beneath.sync()
        # What a user has changed since the check was reported under the old path, where no scan finds it.
        with suppress(OSError):
            if found := self._moved.signatures(self._beneath, self._target):
                self.signatures, self.is_confirmed = dict(zip(self._moved.new_paths, found, strict=True)), True
        return True
