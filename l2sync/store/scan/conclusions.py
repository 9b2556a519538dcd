"""What a scan concludes about each path, and what of that it reports."""

from __future__ import annotations

import errno
import os
from collections.abc import Mapping
from contextlib import suppress
from itertools import chain
from operator import attrgetter

from msgspec.structs import astuple, replace

from l2sync.modtree import Entry, Kind, Observation, TreePath, ancestors, child_path, name
from l2sync.modtree.rights_version import ChangedInPlace, rights
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import FileHandle
from l2sync.store.fs.holdings import is_same_inode
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import DIRECTORY, NOT_THERE, Swapped
from l2sync.store.fs.stat import signed_identity
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.index.index import Index

from .hard_links import Sighting
from .scan_options import ScanOptions
from .scan_result import Deferral, Delay, ScanResult, defer, packed_files, rewritten_paths, unpack_files

PASSING = (*NOT_THERE, errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EAGAIN, errno.EINTR)
"""Errors that are likely to pass soon."""


class Conclusions:
    """The conclusions of one scan.

    What can't be read is never reported as deleted. A directory that lets in more people than before is only reported
    together with all that is in it, so that no other host shows them a file that is already gone here.
    """

    def __init__(self, beneath: Beneath, index: Index, ignore: IgnoreMatcher, options: ScanOptions) -> None:
        self._ignore = ignore
        self._beneath = beneath
        self._index = index
        self._ahead, self._discarded = options.ahead, options.discarded
        self._overdue, self._packs = options.overdue, options.packs
        self._identities, self._blocked = options.identities, options.blocked
        self.found = ScanResult()
        """The result so far."""
        self.gone: set[TreePath] = set()
        """Missing paths."""
        self.concluded: set[TreePath] = set()
        """Paths that were compared with the index."""
        self.list_bytes = 0
        self.kept_bytes = 0
        """Bytes of the chunk lists that were read for this portion, and of the content that is kept for its sending."""
        self.opened: set[TreePath] = set()
        """Opened directories: the index knows them, and they may let in more people than before."""
        self.closed_unreadable: set[TreePath] = set()
        """Unreadable directories that keep out somebody whom the index's version lets in."""
        self._skipped: set[TreePath] = set()
        """Paths that are ignored, unreadable or on another file system.

        Nothing can be said about them, nor about what is below.
        """
        self._concealed: set[TreePath] = set()
        """Paths that may differ from the index, but could not be scanned."""

    def conclude(self, sighting: Sighting) -> None:
        """Report what stands at a path, if it isn't what the index has."""
        seen, sig, before = sighting.seen, sighting.signature, sighting.before
        self.concluded.add(seen.path)
        same = before is not None and before.same_state(seen)
        children = None if before is None or same else self._leftover_children(sighting, before)
        if before is not None and children is not None:
            seen, same = replace(seen, mtime_ns=before.mtime_ns), True
        if same and self._is_rename_target(sighting):
            rewritten_paths(self.found).add(seen.path)
        elif same and not self.reported_otherwise(seen.path):
            self.found.refreshed.append((seen.path, sig))
            if children != 0:  # else a report without a change has the node try the removal again
                return
        elif before is not None and rights(before) != rights(seen) and self._has_kept_inode(sighting, before):
            seen = ChangedInPlace(*astuple(seen))
        self.conclude_new({seen.path: (sig, seen)})

    def _leftover_children(self, sighting: Sighting, before: Entry) -> int | None:
        """The number of children of a removed directory that holds nothing synced, and has only a new mtime; else None.

        A version of that mtime would undo the other host's deletion or replacement.
        """
        seen, known = sighting.seen, b"" if sighting.row is None else sighting.row.signature
        if not (self._is_leftover(before) and before.same_state(replace(seen, mtime_ns=before.mtime_ns))):
            return None
        found: dict[TreePath, bool] = {}
        with suppress(OSError), opened(self._beneath.open(seen.path, DIRECTORY)) as fd, os.scandir(fd) as listing:
            found = {
                child_path(seen.path, os.fsencode(item.name)): item.is_dir(follow_symlinks=False) for item in listing
            }
            if not found and not is_same_inode(fd, known):
                return None  # a user has made it anew
        synced = [path for path, is_directory in found.items() if not self._ignore(path, is_directory)]
        entries = map(self._index.entry, synced + self._index.alive(seen.path))
        return len(found) if all(entry is not None and self._is_leftover(entry) for entry in entries) else None

    def _is_leftover(self, entry: Entry) -> bool:
        return entry.lingers or self._blocked.get(entry.path) == entry.version

    def _has_kept_inode(self, sighting: Sighting, before: Observation) -> bool:
        known = sighting.row.signature if sighting.row is not None else b""
        if before.kind is not sighting.seen.kind or before.target != sighting.seen.target or not signed_identity(known):
            return False
        if signed_identity(known) != signed_identity(sighting.signature):
            return False
        if before.uid == sighting.seen.uid:  # if the number was reused, it was by a user who could have run chmod
            return True
        with suppress(OSError), Directories(self._beneath) as directories:
            if before.kind is Kind.DIR:
                return is_same_inode(directories.get(before.path), known)
            with FileHandle(name(before.path), directories.holder(before.path)) as file:
                return is_same_inode(file.fd, known)
        return False

    def _is_rename_target(self, sighting: Sighting) -> bool:
        # A hard link shares its inode with a deleted path without any rename.
        if self._identities is None or sighting.seen.kind is Kind.DIR or sighting.seen.link_group:
            return False
        return self._identities.is_target(sighting.signature, self._beneath)

    def conclude_new(self, signed: Mapping[TreePath, tuple[bytes, Observation]]) -> None:
        """Report these observations, which differ from the index, with their signatures."""
        self.concluded.update(signed)
        self.found.observations += [seen for _, seen in signed.values()]
        self.found.signatures.update(signed)

    def conclude_packed(self, files: Mapping[TreePath, tuple[bytes, bytes]]) -> None:
        """As `conclude_new`, for packed plain files."""
        self.concluded.update(files)
        packed_files(self.found).update(files)

    def reported_otherwise(self, path: TreePath) -> bool:
        """Whether an earlier scan reported something else at this path than the index has. Then even an unchanged path
        must be reported.

        A directory that is removed and made again at once looks as the index has it, but other nodes have heard of its
        deletion.
        """
        if (reported := self._ahead.get(path)) is None:
            return False
        row, is_unsure = self._index.row(path), path in self._discarded
        return row is not None and row.alive and (is_unsure or not row.entry().same_state(reported[1]))

    def missing(self, path: TreePath) -> None:
        """Report a path as deleted, unless it is on a file system that can't be seen now."""
        if path in self.gone or self._beneath.out_of_sight(path):
            return
        self.gone.add(path)
        packed_files(self.found).pop(path, None)
        seen = Observation(path=path, kind=Kind.TOMBSTONE)
        self.found.observations.append(seen)
        self.found.signatures[path] = (b"", seen)

    def skip(self, path: TreePath) -> None:
        """Say nothing about a path, nor about what is below."""
        self._skipped.add(path)

    def leave_out(self, path: TreePath, reason: str) -> None:
        """Leave a path out, and note the reason."""
        self._skipped.add(path)
        self.found.unreadable[path] = reason

    def note_blind(self, path: TreePath) -> None:
        """Note that a path in the index could not be read, unless that is noted of a directory above it."""
        if self.found.blind.isdisjoint(ancestors(path)):
            self.found.blind.add(path)

    def defer(self, path: TreePath, deferral: Deferral, replaces: bool = True) -> None:
        """Leave a path to a later scan. ``replaces``: until then, other hosts may have something else there."""
        defer(self.found, path, deferral)
        self._skipped.add(path)
        if replaces:
            self._concealed.add(path)

    def conceal(self, path: TreePath) -> None:
        """Note that a path may differ from the index, but could not be scanned."""
        self._concealed.add(path)

    def note_error(self, path: TreePath, error: OSError) -> None:
        """Note an error at a path: nothing can be said about it, nor about what is below."""
        self._skipped.add(path)
        if error.errno in PASSING or isinstance(error, Swapped):
            self.defer(path, Deferral(Delay.CHANGING))
        elif error.errno != errno.EXDEV:  # another file system is mounted there, which isn't part of the tree
            self.found.unreadable[path] = error.strerror or str(error)

    def withdraw(self, directory: TreePath) -> None:
        """Don't report a directory whose listing failed.

        Its new mode alone could open, on other hosts, files that are gone here.
        """
        if self.found.signatures.pop(directory, None) is not None:
            self.found.observations[:] = [seen for seen in self.found.observations if seen.path != directory]

    def is_overdue(self, path: TreePath) -> bool:
        """Whether a path is below an opened directory that waits no longer. Then it has to be read as it is."""
        return bool(self.opened) and any(above in self.opened and above in self._overdue for above in ancestors(path))

    def cannot_tell(self, path: TreePath) -> bool:
        """Whether the path, or a directory above it, was skipped."""
        return path in self._skipped or any(above in self._skipped for above in ancestors(path))

    def reportable(self) -> ScanResult:
        """Return what was found. An opened directory is only in it if all in the directory was scanned.

        That ends after a while (`overdue`). Else a user who keeps exchanging files in the root could keep the whole
        tree from being reported. That user could read the files anyway.
        """
        places = ((path, *ancestors(path)) for path in self._concealed if self.opened)
        opened = self.opened.intersection(chain.from_iterable(places))
        if opened := {path for path in opened if path not in self._overdue}:
            self.found.withhold(opened)
        self.found.opened = frozenset(self.opened)
        self.found.observations.sort(key=attrgetter("path"))
        return self.found if self._packs else unpack_files(self.found)

    def take_portion(self) -> ScanResult:
        """Return what was found since the last call. The index has it before the scan goes on."""
        found, self.found = self.reportable(), ScanResult()
        self.list_bytes = self.kept_bytes = 0
        self.concluded.clear()  # the index has no links to new files
        return found
