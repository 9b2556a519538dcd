"""Puts the new files of a commit in place, a directory at a time (decisions 43 and 144).

The system calls, and their order for each file, are those of a `Job`. A file that meets anything unusual becomes one.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Callable, Container, Iterable, Iterator, Set
from itertools import compress, islice
from operator import itemgetter

from l2sync.modtree import Entry, TreePath, has_copy_name
from l2sync.modtree.packed_entries import Item, PackedEntries, as_entry
from l2sync.native import lstat_signatures, read_signatures, rename_files
from l2sync.native.batch_loops import by_directory
from l2sync.store.fs import selinux
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.stat import has_attributes
from l2sync.store.ignore.ignore_file import FILE as IGNORE_FILE
from l2sync.store.staging.checked_directories import Checked
from l2sync.store.staging.staging import StagedBatch, StagedFile
from l2sync.store.watch.watcher import OwnArrivals

from .job import Job
from .masked_writes import MaskedWrites

MIN_ENTRIES = 16
"""In a commit of fewer entries, it is cheaper to scan what the watcher reports than to read its queue."""


class NewFiles:
    """The staged files of one commit whose paths are free by the index, without hard links or extended attributes."""

    def __init__(self, batch: StagedBatch, arrivals: OwnArrivals, writes: MaskedWrites) -> None:
        self._batch, self._arrivals, self._writes = batch, arrivals, writes
        self._paths: list[TreePath] = []
        self._waiting: dict[TreePath, dict[bytes, tuple[Item, StagedFile]]] = {}
        self._placed: dict[TreePath, dict[bytes, tuple[Item, StagedFile]]] = {}
        """Both by directory and name: the entry, and its file."""
        self._signatures: dict[TreePath, dict[bytes, bytes]] = {}
        """Likewise, the signatures of the files in directories that are still in the staging area."""
        self._signed: list[tuple[tuple[Item, StagedFile], bytes]] = []
        """The files that have arrived with their directories, and their signatures."""

    @property
    def is_bulk(self) -> bool:
        """Whether no event need tell of the files. With a long tick, a signature doesn't show a user's change."""
        return len(self._paths) >= MIN_ENTRIES and not self._batch.beneath.long_tick

    def take(self, entries: PackedEntries, known: Container[TreePath]) -> list[Entry]:
        """Take the new files among a commit's entries, and return the others. ``known``: paths to leave."""
        if not self._batch.beneath.plain:
            return list(entries)
        others, taken, files, area = list[Entry](), list[tuple[Item, StagedFile]](), self._batch.files, self._batch.fd
        for item, path in zip(entries.items, entries.paths, strict=True):
            file = files.get(path)
            is_staged = file is not None and not file.left and file.area == area and path not in known
            if file is not None and is_staged and self._is_usual(item, file):
                taken.append((item, file))
                self._paths.append(path)
            else:
                others.append(file.entry if file is not None and file.item is item else as_entry(item))
        each = iter(taken)
        for above, names in by_directory(self._paths):
            self._waiting.setdefault(TreePath(above), {}).update(zip(names, islice(each, len(names)), strict=True))
        return others

    def _is_usual(self, item: Item, file: StagedFile) -> bool:
        if file.path.endswith(IGNORE_FILE):  # its patterns take effect by its event
            return False
        if isinstance(item, bytes):
            return file.item == item or file.entry == as_entry(item)
        is_aside = self._batch.beneath.copies_aside and has_copy_name(item.path)
        return file.entry == item and not (item.link_group or item.xattrs or is_aside)

    @property
    def directories(self) -> set[TreePath]:
        """Those for which files are waiting."""
        return {above for above, files in self._waiting.items() if files}

    def outside(self, directories: Container[TreePath]) -> set[TreePath]:
        """The paths of the waiting files in all other directories."""
        groups = (files.values() for above, files in self._waiting.items() if above not in directories)
        return {file.path for files in groups for _, file in files}

    def moving_in(self, directories: Iterable[TreePath]) -> contextlib.AbstractContextManager[None]:
        """A block for `move_in`. fanotify would report those moves by the paths that the directories get later."""
        names = {path: self._flat(path) for path in directories}
        paths = (self._waiting[path][child][1].path for path, some in names.items() for child in some)
        return self._arrivals.expecting({path: set(some) for path, some in names.items() if some}, paths)

    def _flat(self, directory: TreePath) -> list[bytes]:
        return [child for child, (_, file) in self._waiting.get(directory, {}).items() if b"/" not in file.name]

    def move_in(self, directory: TreePath) -> None:
        """Give a staged directory those of its files that have flat names. Raises OSError."""
        area, staged = self._batch.fd, self._batch.directories
        if names := self._flat(directory):
            files = [self._waiting[directory][child][1] for child in names]
            with opened(os.open(staged.names[directory], DIRECTORY, dir_fd=area)) as fd:
                moved = rename_files(area, fd, [(file.name, child) for file, child in zip(files, names, strict=True)])
            for file in compress(files, moved):
                file.name = staged.name_of(file.path)

    def are_all_in(self, directories: Set[TreePath]) -> bool:
        """Whether all waiting files are in these staged directories."""
        return self.directories <= directories and not any(map(self._flat, self._waiting))

    def sign(self, directory: TreePath, fd: int) -> None:
        """Read the signatures of a staged directory's files. `note_arrived` or `move_out` follows. Raises OSError."""
        if names := [child for child, (_, file) in self._waiting.get(directory, {}).items() if b"/" in file.name]:
            self._signatures[directory] = dict(zip(names, lstat_signatures(fd, names), strict=True))
            if not all(self._signatures[directory].values()):
                raise FileNotFoundError(errno.ENOENT, "its received copy is missing from .l2sync")

    def move_out(self, directories: Iterable[TreePath]) -> None:
        """Give the files of staged directories flat names. A file that can't be moved fails in `place`."""
        for directory in directories:
            self._signatures.pop(directory, None)
            self._batch.flatten([file.path for _, file in self._waiting.get(directory, {}).values()])

    def note_arrived(self, directory: TreePath) -> None:
        """A staged directory has got its place, and with it its files."""
        if signatures := self._signatures.pop(directory, None):
            self._signed += zip(map(self._waiting[directory].pop, signatures), signatures.values(), strict=True)

    def place(self, enter: Callable[[TreePath], Checked]) -> list[Job]:
        """Move the files to their names where these are free. Returns jobs for the others.

        ``enter`` checks a directory, and opens it for writing in it.
        """
        left = list[Job]()
        with self._arrivals.expecting(self._waiting if self.is_bulk else {}, self._paths):
            for above, files in filter(itemgetter(1), self._waiting.items()):
                moved = [False] * len(files)
                with contextlib.suppress(OSError):  # each job meets the same error, and reports it
                    names = [(file.name, child) for child, (_, file) in files.items()]
                    directory = enter(above)
                    for staged, child in names if selinux.policy is not None else ():
                        selinux.label_staged(staged, self._batch.fd, child, directory)
                    self._writes.watch_plain(self._batch.fd, [file for _, file in files.values()])
                    moved = rename_files(self._batch.fd, directory, names)
                if not all(moved):
                    left += [_job(*files.pop(one)) for one, done in zip(list(files), moved, strict=True) if not done]
                self.note(above, files)
        return left

    def note(self, directory: TreePath, files: dict[bytes, tuple[Item, StagedFile]]) -> None:
        """These files are in place in a directory, by their names."""
        if files:
            self._placed.setdefault(directory, {}).update(files)

    def paths(self) -> Iterator[TreePath]:
        """The paths of the files that are in place."""
        yield from (file.path for (_, file), _ in self._signed)
        yield from (file.path for files in self._placed.values() for _, file in files.values())

    def records(self, directories: Directories) -> tuple[list[tuple[Item, bytes]], list[Job]]:
        """The entries of the files in place with their signatures; and jobs for those that don't look as expected."""
        records, left, signed = [], [], self._signed.copy()
        for above, files in self._placed.items():
            signatures = [b""] * len(files)
            with contextlib.suppress(OSError):
                signatures = read_signatures(directories.get(above), list(files))
            signed += zip(files.values(), signatures, strict=True)
        for (item, file), sig in signed:
            if has_attributes(sig, file.inode, file.size, file.attributes):
                records.append((item, sig))
            else:
                left.append(_job(item, file))
        return records, left


def _job(item: Item, file: StagedFile) -> Job:
    return Job(as_entry(item), None, None, staged=file.name, inode=file.inode)
