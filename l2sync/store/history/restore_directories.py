"""The directories above restored files: what stands there now, and how the missing ones are made again."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from l2sync.base.time_units import SECOND
from l2sync.modtree import ROOT, Entry, Kind, TreePath, ancestors, name, parent
from l2sync.modtree.access import Access
from l2sync.store.fs.access import read_access
from l2sync.store.fs.file_handle import make, narrowed, set_time
from l2sync.store.fs.libc import suppress_errno
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import NOT_THERE
from l2sync.store.fs.stat import kind_of
from l2sync.store.fs.statx import birth_time
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.index import Index
from l2sync.store.root.privileges import Privileges
from l2sync.store.staging.checked_directories import CheckedDirectories, directory_name, indexed_access
from l2sync.store.staging.staging import StagedBatch
from l2sync.store.staging.swap import Raced, Swapper

from .ancestor_records import read_record
from .exposure import agent_only, lets_more_through
from .kept import Kept
from .versions import deletions_of, is_by


class CannotRestore(Exception):
    """A version doesn't exist or can't be restored. The text says why."""


class Level(NamedTuple):
    """A directory above a version. ``missing``: the entry from which it is to be made; None if it stands."""

    path: TreePath
    access: Access
    missing: Entry | None = None


def paths_above(kept: Kept) -> list[TreePath]:
    """The directories that a version needs, the root first. A kept directory is the last of its own."""
    return [*reversed(list(ancestors(kept.path))), *([kept.path] if kept.kind is Kind.DIR else [])]


class RestoreDirectories:
    """The directories of one restore of ``versions``. Its methods raise CannotRestore, OSError."""

    def __init__(
        self,
        beneath: Beneath,
        index: Index,
        directories: Directories,
        trust: Privileges,
        versions: Sequence[Kept],
        as_deleted: bool,
    ) -> None:
        """``as_deleted``: a directory gets no rights that its tombstone lacks."""
        self._as_deleted = as_deleted
        self._beneath, self._index = beneath, index
        self._directories, self._trust = directories, trust
        self._vouched: set[TreePath] = set()
        self.checked = CheckedDirectories(directories, index.row, self._vouched.__contains__)
        """Opens the directories for writing."""
        self._standing: dict[TreePath, Level] = {}
        self._made: dict[TreePath, int] = {}
        """The directories that were made, with their times in ns."""
        self._deletions: dict[TreePath, list[Kept]] = {}
        self._models: dict[TreePath, Kept] = {}
        """For each directory, the version whose record says how it was: the newest file in it."""
        for kept in sorted(versions, key=lambda one: (one.kind is Kind.DIR, -one.kept_ns)):
            for path in reversed(paths_above(kept)):
                if self._models.setdefault(path, kept) is not kept:
                    break

    def plan(self, kept: Kept) -> list[Level]:
        """The directories as they will be when a version is in place, the root first. Changes nothing."""
        levels = list[Level]()
        for path in paths_above(kept):
            if (level := None if levels and levels[-1].missing is not None else self._find(path)) is None:
                entry = self._as_it_was(path)
                level = Level(path, Access.of(entry), entry)
            levels.append(level)
        return levels

    def _find(self, path: TreePath) -> Level | None:
        if path in self._standing:
            return self._standing[path]
        if (status := self._directories.stat(path)) is None:
            return None
        if kind_of(status) is not Kind.DIR:
            raise CannotRestore(f"{directory_name(path)} is not a directory now: move it away first")
        row = self._index.row(path)
        if row is not None and self.checked.as_indexed(path):
            self._vouched.add(path)
            access = indexed_access(row)
        else:
            access = read_access(self._directories.get(path), self._beneath.system(path).xattrs)
            # No other host has this one yet. It will be sent with the file, and is as we would have made it.
            if (row is None or not row.alive) and (path == ROOT or access == Access.of(self._as_it_was(path))):
                self._vouched.add(path)
        return self._standing.setdefault(path, Level(path, access))

    def _as_it_was(self, path: TreePath) -> Entry:
        """The entry of a missing directory. If its permissions are unknown or refused, only the agent may enter it."""
        model, row = self._models[path], self._index.row(path)
        last = row.entry() if row is not None else None
        if last is not None and not last.mode & 0o100:  # that of a file
            last = None
        record, depth = read_record(self._beneath, model.place), len(list(ancestors(path)))
        access = record[depth] if len(record) >= len(paths_above(model)) else None
        if last is not None and (Access.of(last)[1:] == access[1:] if access else self._first_deletion(path, model)):
            mode = narrowed(last.mode, access.mode, False, Access.of(last).acl) if access else last.mode
            entry = _directory(path, Access.of(last)._replace(mode=mode), last.mtime_ns)
            entry = msgspec.structs.replace(entry, xattrs=last.xattrs)
        else:
            if self._as_deleted and access and last is not None:
                deleted = Access.of(last)._replace(mode=access.mode & last.mode)
                access = agent_only() if lets_more_through(access, deleted) else deleted
            entry = _directory(path, access or agent_only(), time.time_ns() if last is None else last.mtime_ns)
        refused = self._trust.refuses(entry, self._beneath) is not None
        return _directory(path, agent_only(), entry.mtime_ns) if refused else entry

    def was_deleted(self, level: Level, kept: Kept) -> bool:
        """Whether a directory is known to have been deleted since a version in it was kept."""
        if level.path == ROOT:
            return False
        if level.missing is not None or level.path in self._made or self._deleted_since(level.path, kept):
            return True
        return birth_time(self._directories.get(level.path)) > kept.kept_ns

    def is_another(self, level: Level, kept: Kept) -> bool:
        """Whether somebody else than this restore is known to have made a directory again since a version was kept."""
        if level.missing is not None or level.path in self._made:
            return not self._first_deletion(level.path, kept)
        return self.was_deleted(level, kept)

    def _first_deletion(self, path: TreePath, kept: Kept) -> bool:
        """Whether the index has the tombstone of the directory that held a version, not that of a later one."""
        since, tombstone = self._deleted_since(path, kept), self._index.entry(path)
        if len(since) != 1 or tombstone is None or not tombstone.deleted:
            return False
        return is_by(since[0], tombstone.host) and (tombstone.deleted_at or 0) * SECOND <= since[0].kept_ns

    def _deleted_since(self, path: TreePath, kept: Kept) -> list[Kept]:
        if path not in self._deletions:
            self._deletions[path] = deletions_of(self._beneath, path)
        return [one for one in self._deletions[path] if one.kept_ns >= kept.kept_ns]

    def make(self, level: Level, swapper: Swapper, batch: StagedBatch) -> None:
        """Make a missing directory. It has its permissions before it has its name (decision 47)."""
        assert level.missing is not None
        path, above = level.path, self.checked.enter(parent(level.path))
        staged, area = batch.fresh_name(), batch.at(path)
        made = make(level.missing, staged, area, self._beneath.system(path).xattrs)
        try:
            made = swapper.put(staged, area, name(path), above, None) or made
        except Raced:
            raise CannotRestore(f"something else was just made at {directory_name(path)}: try again") from None
        self._directories.hold(path, made)
        self._vouched.add(path)
        self._standing[path], self._made[path] = Level(path, level.access), level.missing.mtime_ns
        with suppress_errno(*NOT_THERE):
            os.fsync(above)

    def end(self) -> None:
        """Set the times of the directories that were made: last, since what is put into one changes its time."""
        for path in sorted(self._made, reverse=True):
            with contextlib.suppress(OSError):
                set_time(self._directories.get(path), self._made[path])


def _directory(path: TreePath, access: Access, mtime_ns: int) -> Entry:
    mode, uid, gid = access[:3]
    return Entry(path=path, kind=Kind.DIR, mode=mode, uid=uid, gid=gid, mtime_ns=mtime_ns, xattrs=access.xattrs)
