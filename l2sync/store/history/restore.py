"""Restores kept versions. A restored file is a copy and counts as the user's own change; the version stays kept."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterable

import msgspec

from l2sync.base.display_path import display_path
from l2sync.modtree import ROOT, Entry, Kind, TreePath, name, parent
from l2sync.store.fs.chunker import READ
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import FileHandle, make, set_time
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import DIRECTORY, NOT_THERE
from l2sync.store.fs.stat import kind_of
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.index import Index
from l2sync.store.root.privileges import Privileges
from l2sync.store.root.root_guard import pausing
from l2sync.store.staging.staging import StagedBatch
from l2sync.store.staging.swap import Raced, put

from .versions import Keeping, Kept, kept_versions

_LABEL = "restore"


class CannotRestore(Exception):
    """A version doesn't exist or can't be restored. The text says why."""


def wanted(beneath: Beneath, path: TreePath, version: bytes | None) -> list[Kept]:
    """Choose what to restore: the named version, or the newest one of the path, or of each missing path below it.

    Raises CannotRestore.
    """
    found = list(kept_versions(beneath, path))
    own = [kept for kept in found if kept.path == path]
    if version is not None:
        chosen = [kept for kept in own if kept.id == version]
        if not chosen:
            raise CannotRestore(f"no version {_text(version)} of {_text(path)} is kept; l2sync versions lists them")
        return chosen
    if own:
        return [max(own, key=lambda kept: kept.kept_ns)]
    newest: dict[TreePath, Kept] = {}
    for kept in sorted(found, key=lambda kept: kept.kept_ns):
        newest[kept.path] = kept
    with Directories(beneath) as directories:
        gone = [kept for kept in newest.values() if _is_gone(kept.path, directories)]
    if not gone:
        what = "no version of a missing file is kept below it" if newest else "no version of it is kept"
        raise CannotRestore(f"{_text(path)}: {what}")
    return sorted(gone, key=lambda kept: kept.path)


def _is_gone(path: TreePath, directories: Directories) -> bool:
    try:
        return directories.stat(path) is None
    except OSError:  # a file system is mounted there
        return False


def restore(
    beneath: Beneath, index: Index, keeping: Keeping, versions: Iterable[Kept], trust: Privileges
) -> tuple[list[TreePath], dict[TreePath, str]]:
    """Put copies of these versions in place. What stands there becomes a kept version.

    Returns the changed paths, to be scanned, and the paths that failed, with the reason. Raises OSError if the whole
    tree has a problem.
    """
    batch = StagedBatch(beneath, _LABEL)
    changed: list[TreePath] = []
    failed: dict[TreePath, str] = {}
    try:
        with Directories(beneath, fixed=True) as directories:
            restorer = _Restorer(beneath, index, keeping, batch, directories, trust)
            for kept in versions:
                try:
                    changed += restorer.bring_back(kept)
                except CannotRestore as error:
                    failed[kept.path] = str(error)
                except OSError as error:
                    if pausing(error, beneath.home.private):
                        raise
                    failed[kept.path] = error.strerror or str(error)
            restorer.end()
            keeping.sync()
    finally:
        batch.close()
    return changed, failed


def restore_missing(
    beneath: Beneath, index: Index, keeping: Keeping, paths: Iterable[TreePath], trust: Privileges
) -> tuple[list[TreePath], list[TreePath]]:
    """Restore the newest version of each of these paths at which nothing stands.

    Returns the changed paths, to be scanned, and the paths that are still missing. Raises OSError as `restore` does.
    """
    with Directories(beneath) as directories:
        gone = {path for path in paths if directories.stat(path) is None}
    found = sorted(kept_versions(beneath, directories=True), key=lambda kept: kept.kept_ns)
    newest = {kept.path: kept for kept in found if kept.path in gone}
    changed, failed = restore(beneath, index, keeping, [newest[path] for path in sorted(newest)], trust)
    return changed, sorted((gone - newest.keys()) | failed.keys())


class _Restorer:
    def __init__(
        self,
        beneath: Beneath,
        index: Index,
        keeping: Keeping,
        batch: StagedBatch,
        directories: Directories,
        trust: Privileges,
    ) -> None:
        self._beneath, self._index, self._keeping, self._trust = beneath, index, keeping, trust
        self._batch, self._directories = batch, directories
        self._times: dict[TreePath, int] = {}
        """Times of the directories that were made again.

        They are set last, since what is put into a directory changes its time.
        """

    def end(self) -> None:
        """Set the times of the directories that were made."""
        for path in sorted(self._times, reverse=True):
            with contextlib.suppress(OSError):
                set_time(self._directories.get(path), self._times[path])

    def bring_back(self, kept: Kept) -> list[TreePath]:
        """Restore one version. Returns the paths that have changed. Raises CannotRestore, OSError."""
        if kept.kind is Kind.DIR:
            return self._provide(kept.path)
        made = self._provide(parent(kept.path))
        directory = self._directories.holder(kept.path, creating=True)
        standing = self._directories.stat(kept.path)
        if standing is not None and kind_of(standing) is Kind.DIR:
            raise CannotRestore("there is a directory now: move it away first")
        staged = self._copy(kept)
        if standing is not None and self._keeping.too_large(standing):
            raise CannotRestore("the file there is larger than keep_versions_size: move it away first")
        try:
            area, keep = self._batch.at(kept.path), self._keeping.of(kept.path, _LABEL)
            put(staged, area, name(kept.path), directory, standing, keep)
        except Raced:
            raise CannotRestore("it is being changed at this moment: try again") from None
        os.fsync(directory)
        return [*made, kept.path]

    def _copy(self, kept: Kept) -> bytes:
        with opened(self._beneath.open(parent(kept.place), DIRECTORY)) as area:
            entry = self._entry(kept, area)
            if (why := self._trust.refuses(entry, self._beneath)) is not None:
                raise CannotRestore(f"{why}; the kept version is {_text(kept.place)}")
            if kept.kind is Kind.FILE:
                return self._copy_file(entry, kept.id, area)
            if kept.kind is not Kind.LINK:
                raise CannotRestore("its file type cannot be restored")
            staged = self._batch.fresh_name()
            make(entry, staged, self._batch.at(kept.path), self._beneath.system(kept.path).xattrs)
            return staged

    def _copy_file(self, entry: Entry, child: bytes, area: int) -> bytes:
        with opened(os.open(child, READ, dir_fd=area)) as source:
            staged = self._batch.copy_open(entry, source, entry.size)
        self._batch.sync()
        return staged.name

    def _entry(self, kept: Kept, area: int) -> Entry:
        with FileHandle(kept.id, area) as held:
            status, xattrs = held.status, held.attributes(self._beneath.home.xattrs)
            target = held.target() if kept.kind is Kind.LINK else b""
        return Entry(
            path=kept.path,
            kind=kept.kind,
            mode=status.st_mode & 0o7777,
            uid=status.st_uid,
            gid=status.st_gid,
            mtime_ns=status.st_mtime_ns,
            size=status.st_size if kept.kind is Kind.FILE else 0,
            target=target,
            xattrs=xattrs,
        )

    def _provide(self, path: TreePath) -> list[TreePath]:
        """Make the missing directories of a path, with the attributes of their tombstones. Returns those that were
        made.

        If there is no tombstone, or its attributes are refused, only the agent's user may enter the directory: it may
        have been closed to others (decision 71).
        """
        if path == ROOT:
            return []
        status = self._directories.stat(path)
        if status is not None:
            if kind_of(status) is not Kind.DIR:
                raise CannotRestore(f"{_text(path)} is not a directory now: move it away first")
            return []
        made = self._provide(parent(path))
        above = self._directories.get(parent(path))
        row = self._index.row(path)
        before = row.entry() if row is not None else None
        entry = Entry(path=path, kind=Kind.DIR, mode=0o700, uid=os.geteuid(), gid=os.getegid(), mtime_ns=time.time_ns())
        if before is not None and before.mode & 0o100:
            as_it_was = msgspec.structs.replace(
                entry, mode=before.mode, uid=before.uid, gid=before.gid, xattrs=before.xattrs
            )
            if self._trust.refuses(as_it_was, self._beneath) is None:
                entry = as_it_was
            self._times[path] = before.mtime_ns
        staged, area = self._batch.fresh_name(), self._batch.at(path)
        made_one = make(entry, staged, area, self._beneath.system(path).xattrs)
        try:
            made_one = put(staged, area, name(path), above, None) or made_one
        except Raced:
            raise CannotRestore(f"something else was just made at {_text(path)}: try again") from None
        self._directories.hold(path, made_one)
        try:
            os.fsync(above)
        except OSError as error:
            if error.errno not in NOT_THERE:
                raise
        return [*made, path]


def _text(path: bytes) -> str:
    return display_path(path) or "/"
