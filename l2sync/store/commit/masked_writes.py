"""Keeps a commit from recording a signature that hides a user's change.

A commit reads its signatures after its sync. It has set the ctime of each file itself, so a signature can't show a
change from before that moment which keeps size and mtime. Such a file is found by a watch, and recorded as racy.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Collection, Sequence

from l2sync.modtree import Entry, Kind, TreePath, name
from l2sync.native.rights_twin import FileRights
from l2sync.store.fs.file_handle import FileHandle, same_thing
from l2sync.store.fs.holdings import is_already
from l2sync.store.fs.in_use import has_writer
from l2sync.store.fs.libc import is_fuse
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import as_racy, signature, signed_inode
from l2sync.store.fs.timestamp_granularity import current_tick, wait_for_next_tick
from l2sync.store.fs.write_watch import FILES, ONE_SHOTS, Watch
from l2sync.store.index.index_rows import SignedEntries
from l2sync.store.staging.staging import StagedFile

from .job import Job

_NO_WATCH = Watch()


class MaskedWrites:
    """The watches of one commit: on each inode that it puts into the tree, or alters there.

    A watch begins while the content is known, and ends after the signature is read. A file without one counts as
    written, and is compared by content.
    """

    def __init__(self, directories: Directories) -> None:
        self._directories = directories
        self._one_shots: dict[TreePath, int] = {}
        """The watch descriptors of the files that have no job."""
        self._watches: dict[int, Watch] = {}
        """All other watches, by their descriptors."""
        self._files: dict[tuple[int, int], set[Watch]] = {}
        """Those that answer for a file, by its device and inode. On FUSE, each name may have events of its own."""
        self._sources: dict[TreePath, set[Watch]] = {}
        self._is_coarse = False
        self._tick = 0

    def close(self) -> None:
        """End all watches."""
        self._end_one_shots()
        if self._watches:
            FILES.remove(*self._watches.values())

    def watch_plain(self, area: int, files: Collection[StagedFile]) -> None:
        """Call it before these files of a staging directory are renamed without a job. Raises OSError."""
        if paths := [file.path for file in files]:
            self._note_clock(paths[0])
            numbers = ONE_SHOTS.add_one_shots(area, [file.name for file in files])
            self._one_shots.update(zip(paths, numbers, strict=True))

    def set_rights(self, directory: int, paths: Sequence[TreePath], files: Sequence[FileRights]) -> list[bytes]:
        """As `native.set_rights`, for the files at these paths. Returns their signatures, as `flagged` takes them."""
        self._note_clock(paths[0])
        results = ONE_SHOTS.set_rights(directory, files, self._directories.system(paths[0]).xattrs.unsynced_label)
        self._one_shots.update((path, watch) for path, (sig, watch) in zip(paths, results, strict=True) if sig)
        return [sig for sig, _ in results]

    def watch_staged(self, job: Job, staged: bytes, area: int) -> None:
        """Call it before a job's staged file, or a copy of that, gets its name. Raises OSError."""
        if job.path in self._one_shots:  # the job may label that inode, or place another one
            ONE_SHOTS.remove_one_shots([self._one_shots.pop(job.path)])
        if job.entry.kind is Kind.FILE:
            with FileHandle(staged, area) as file:
                key, inherited = (file.status.st_dev, file.status.st_ino), self._sources.get(job.path, set())
                if self._files.get(key) is not inherited:  # a new inode, though perhaps with a used number
                    self._files[key] = set(inherited)
                self._files[key].add(self._add(job.path, file))
                if file.status.st_nlink > 1 and is_fuse(file.fd):  # a link may give it a name that this watch misses
                    self._files[key].add(_NO_WATCH)

    def watch_file(self, path: TreePath, file: FileHandle, signed: bytes) -> None:
        """Call it before the ctime of a file in the tree is set. Raises OSError.

        ``signed``: the signature under which its content is known.
        """
        if stat.S_ISREG(file.status.st_mode):
            key, watch = (file.status.st_dev, file.status.st_ino), self._add(path, file)
            is_known = key in self._files or signature(os.fstat(file.fd)) == signed
            self._files.setdefault(key, set()).add(watch if is_known else _NO_WATCH)

    def _add(self, path: TreePath, file: FileHandle) -> Watch:
        self._note_clock(path)
        has_budget, added = FILES.budget > 0, FILES.add(file.fd)  # its number shows whether the inode has one already
        if has_budget:
            self._watches.setdefault(added.number, added)
        if (watch := self._watches.get(added.number, _NO_WATCH)) is not added:
            FILES.remove(added)
        return watch

    def watch_name(self, path: TreePath, signed: bytes) -> None:
        """As `watch_file`, by its path. Raises nothing: a file that is not watched is never intact."""
        with contextlib.suppress(OSError), FileHandle(name(path), self._directories.holder(path)) as file:
            self.watch_file(path, file, signed)

    def note_source(self, path: TreePath, status: os.stat_result) -> None:
        """A path gets this inode of the tree, or a copy of it if no rename reaches its directory."""
        self._sources[path] = self._files.setdefault((status.st_dev, status.st_ino), {_NO_WATCH})

    def _note_clock(self, path: TreePath) -> None:
        self._is_coarse |= not self._directories.system(path).fine_times

    def _may_be_written(self, status: os.stat_result) -> bool:
        return any(watch.is_broken for watch in self._files.get((status.st_dev, status.st_ino), [_NO_WATCH]))

    def is_intact(self, entry: Entry, status: os.stat_result) -> bool:
        """Whether the entry's path holds the entry, judged by a watch in place of its content. Raises OSError."""
        if self._is_coarse and entry.kind is Kind.FILE and status.st_nlink == 1:
            wait_for_next_tick(status.st_ctime_ns)  # its last name may go next, and only its ctime is checked then
        if not is_already(entry, status, self._directories, reads=False):
            return False
        if entry.kind is not Kind.FILE:
            return True
        if self._may_be_written(status):
            return False
        is_open = has_writer(name(entry.path), self._directories.holder(entry.path))  # first: a close is an event
        FILES.collect()
        return not (is_open or self._may_be_written(status))

    def note_last_change(self) -> None:
        """The commit will set no further ctime."""
        self._tick = current_tick() if self._is_coarse else 0

    def settle(self) -> None:
        """Wait until each further change gives a file a new ctime. The sync has usually taken that long."""
        if self._is_coarse:
            wait_for_next_tick(self._tick)

    def signature_for(self, job: Job, status: os.stat_result) -> bytes:
        """The signature to record for a finished job, whose path has this status. Raises OSError."""
        if job.entry.kind is Kind.DIR or (status.st_dev, status.st_ino) in self._files:
            is_known = self.is_intact(job.entry, status)
        else:
            is_known = job.entry.kind is not Kind.FILE or (job.staged is not None and job.path in self._one_shots)
            is_known |= job.status is not None and same_thing(status, job.status)
        return signature(status) if is_known else as_racy(signature(status))

    def flagged(self, signed: SignedEntries) -> SignedEntries:
        """The records, with each signature as racy that may hide a change. Call it after all of them are read."""
        if not (written := self._end_one_shots()):
            return signed
        pairs = zip(signed.entries.paths, signed.signatures, strict=True)
        flagged = [as_racy(sig) if path in written and signed_inode(sig) else sig for path, sig in pairs]
        return signed._replace(signatures=flagged)

    def _end_one_shots(self) -> set[TreePath]:
        """Returns the paths whose files may have changed."""
        watches, self._one_shots = self._one_shots, {}
        unchanged = ONE_SHOTS.remove_one_shots(list(watches.values())) if watches else []
        return {path for path, is_same in zip(watches, unchanged, strict=True) if not is_same}
