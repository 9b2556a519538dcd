"""Keeps a commit from recording a signature that hides a user's change.

A commit reads its signatures after its sync. It has set the ctime of each file itself, so a signature can't show a
change from before that moment which keeps size and mtime. Such a file is found by a watch, and recorded as racy.
"""

from __future__ import annotations

import contextlib
import os
import stat

from l2sync.modtree import Entry, Kind, TreePath, child_path, name, parent
from l2sync.store.fs.file_handle import FileHandle, same_thing
from l2sync.store.fs.holdings import is_already
from l2sync.store.fs.in_use import has_writer
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import as_racy, is_racy, signature, signed_inode
from l2sync.store.fs.timestamp_granularity import current_tick, wait_for_next_tick
from l2sync.store.fs.write_watch import DIRECTORIES, FILES, Watch
from l2sync.store.index.index_rows import SignedEntries

from .job import Job


class MaskedWrites:
    """The watches of one commit: on each directory that it writes in, and on each file of the tree that it alters.

    Where the kernel grants no watch, all counts as written, and is compared by content.
    """

    def __init__(self, directories: Directories) -> None:
        self._directories = directories
        self._places: dict[tuple[TreePath, bool], Watch] = {}
        """By the directory's path, and whether it is its folder in the copy area."""
        self._files: dict[int, dict[int, Watch]] = {}
        """By inode and device."""
        self._sources: dict[TreePath, Watch] = {}
        self._in_place: set[TreePath] = set()
        self._is_coarse = False
        self._tick = 0

    def close(self) -> None:
        """End all watches."""
        if self._places:
            DIRECTORIES.remove(*self._places.values())
        if self._files:
            FILES.remove(*(watch for some in self._files.values() for watch in some.values()))

    def watch_directory(self, path: TreePath, fd: int, is_copy_area: bool = False) -> None:
        """Call it before a file is put into a directory. Raises OSError."""
        if (path, is_copy_area) not in self._places:
            self._note_clock(path)
            self._places[path, is_copy_area] = Watch() if DIRECTORIES.is_crowded else DIRECTORIES.add(fd)

    def watch_file(self, path: TreePath, file: FileHandle, signed: bytes) -> None:
        """Call it before the ctime of a file in the tree is set. Raises OSError.

        ``signed``: the signature under which its content is known.
        """
        if not stat.S_ISREG(file.status.st_mode) or self._watch_of(file.status) is not None:
            return
        self._note_clock(path)
        watch, kept = Watch() if FILES.is_crowded else FILES.add(file.fd), Watch()
        try:
            if signature(os.fstat(file.fd)) == signed:
                kept = watch
        finally:
            self._files.setdefault(file.status.st_ino, {})[file.status.st_dev] = kept
            if kept is not watch:
                FILES.remove(watch)

    def watch_name(self, path: TreePath, signed: bytes) -> None:
        """As `watch_file`, by its path. Raises nothing: a file that is not watched is never intact."""
        with contextlib.suppress(OSError), FileHandle(name(path), self._directories.holder(path)) as file:
            self.watch_file(path, file, signed)

    def change_in_place(self, job: Job, file: FileHandle) -> None:
        """As `watch_file`, before a job's checked file gets new attributes. Raises OSError."""
        self.watch_file(job.path, file, signature(file.status))
        self._in_place.add(job.path)

    def note_source(self, path: TreePath, status: os.stat_result) -> None:
        """A path gets this inode, or a copy of it if no rename reaches its directory."""
        if (watch := self._watch_of(status)) is not None:
            self._sources[path] = watch

    def _note_clock(self, path: TreePath) -> None:
        self._is_coarse |= not self._directories.system(path).fine_times

    def _watch_of(self, status: os.stat_result) -> Watch | None:
        return self._files.get(status.st_ino, {}).get(status.st_dev)

    def is_watched(self, inode: int) -> bool:
        """Whether `watch_file` was called for a file with this inode number."""
        return inode in self._files

    def is_intact(self, entry: Entry, status: os.stat_result) -> bool:
        """Whether the entry's path holds the entry, judged by a watch in place of its content. Raises OSError."""
        if self._is_coarse and entry.kind is Kind.FILE and status.st_nlink == 1:
            wait_for_next_tick(status.st_ctime_ns)  # its last name may go next, and only its ctime is checked then
        if not is_already(entry, status, self._directories, reads=False):
            return False
        if entry.kind is not Kind.FILE:
            return True
        if (watch := self._watch_of(status)) is None or watch.is_broken:
            return False
        is_open = has_writer(name(entry.path), self._directories.holder(entry.path))  # first: a close is an event
        FILES.collect()
        return not (is_open or watch.is_broken)

    def note_last_change(self) -> None:
        """The commit will set no further ctime."""
        self._tick = current_tick() if self._is_coarse else 0

    def settle(self) -> None:
        """Wait until each further change gives a file a new ctime. The sync has usually taken that long."""
        if self._is_coarse:
            wait_for_next_tick(self._tick)

    def signature_for(self, job: Job, status: os.stat_result) -> bytes:
        """The signature to record for a finished job, whose path has this status. Raises OSError."""
        if job.entry.kind is Kind.DIR or self._watch_of(status) is not None:
            is_known = self.is_intact(job.entry, status)
        else:  # the directory's watch answers for a staged file
            is_known = job.staged is not None or job.entry.kind is not Kind.FILE
            is_known |= job.status is not None and same_thing(status, job.status)
        return signature(status) if is_known else as_racy(signature(status))

    def flagged(self, signed: SignedEntries) -> SignedEntries:
        """The records, with each signature as racy that may hide a change. Call it after all of them are read."""
        DIRECTORIES.collect()
        written = {child_path(path, child) for (path, _), watch in self._places.items() for child in watch.names}
        written -= self._in_place  # these have events of the agent's, and a watch of their own
        if self._sources:
            FILES.collect()
            written.update(path for path, watch in self._sources.items() if watch.is_broken)
        if blind := {path for (path, _), watch in self._places.items() if watch.is_broken}:
            written.update(path for path in signed.entries.paths if path and parent(path) in blind)
        linked = [(entry, sig) for entry, sig in signed.exceptions() if entry.link_group]
        groups = {entry.link_group for entry, sig in linked if entry.path in written or not sig or is_racy(sig)}
        written.update(entry.path for entry, _ in linked if entry.link_group in groups)
        if not written:
            return signed
        pairs = zip(signed.entries.paths, signed.signatures, strict=True)
        flagged = [as_racy(sig) if path in written and signed_inode(sig) else sig for path, sig in pairs]
        return signed._replace(signatures=flagged)
