"""Puts the new files of a large commit in place, a directory at a time (decision 43).

The system calls, and their order for each file, are those of a `Job`. A file that meets anything unusual becomes one.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Container, Iterator

from l2sync.modtree import Entry, Kind, TreePath, has_copy_name, split_path
from l2sync.native import read_signatures, rename_files
from l2sync.store.fs import selinux
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import is_signature_of
from l2sync.store.staging.checked_directories import Checked
from l2sync.store.staging.staging import StagedBatch, StagedFile
from l2sync.store.watch.watcher import OwnArrivals

from .job import Job

MIN_ENTRIES = 16
"""A commit of fewer entries gains nothing by this."""


class NewFiles:
    """The staged files of one commit whose paths the index has never had, without hard links or extended attributes."""

    def __init__(self, batch: StagedBatch, arrivals: OwnArrivals) -> None:
        self._batch, self._arrivals = batch, arrivals
        self._waiting: dict[TreePath, dict[bytes, StagedFile]] = {}
        self._placed: dict[TreePath, dict[bytes, StagedFile]] = {}
        """Both by directory and name."""

    def take(self, entries: list[Entry], known: Container[TreePath]) -> list[Entry]:
        """Take the new files among a commit's entries, and return the others. ``known``: paths to leave."""
        if len(entries) < MIN_ENTRIES or not self._batch.beneath.plain:
            return entries
        others, files, area = [], self._batch.files, self._batch.fd
        aside = self._batch.beneath.copies_aside
        for entry in entries:
            file = files.get(entry.path)
            staged = file is not None and file.entry is entry and file.area == area and not file.left
            unusual = entry.link_group or entry.xattrs or (aside and has_copy_name(entry.path))
            if file is None or not staged or entry.path in known or unusual:
                others.append(entry)
                continue
            above, child = split_path(entry.path)
            if above in self._waiting:
                self._waiting[above][child] = file
            else:
                self._waiting[above] = {child: file}
        return others

    def place(self, enter: Callable[[TreePath], Checked]) -> list[Job]:
        """Move the files to their names where these are free. Returns jobs for the others.

        ``enter`` checks a directory, and opens it for writing in it.
        """
        left, paths = [], [file.entry.path for files in self._waiting.values() for file in files.values()]
        # With a long tick, a signature doesn't show whether a user has changed the file.
        with self._arrivals.expecting({} if self._batch.beneath.long_tick else self._waiting, paths):
            for above, files in self._waiting.items():
                moved = [False] * len(files)
                with contextlib.suppress(OSError):  # each job meets the same error, and reports it
                    names = [(file.name, child) for child, file in files.items()]
                    directory = enter(above)
                    for staged, child in names if selinux.policy is not None else ():
                        selinux.label_staged(staged, self._batch.fd, child, directory)
                    moved = rename_files(self._batch.fd, directory, names)
                if not all(moved):
                    left += [_job(files.pop(child)) for child, done in zip(list(files), moved, strict=True) if not done]
                self._placed[above] = files
        return left

    def paths(self) -> Iterator[TreePath]:
        """The paths of the files that are in place."""
        return (file.entry.path for files in self._placed.values() for file in files.values())

    def records(self, directories: Directories) -> tuple[list[tuple[Entry, bytes]], list[Job]]:
        """The entries of the files in place with their signatures; and jobs for those that don't look as expected."""
        records, left = [], []
        for above, files in self._placed.items():
            signatures = [b""] * len(files)
            with contextlib.suppress(OSError):
                signatures = read_signatures(directories.get(above), list(files))
            for file, sig in zip(files.values(), signatures, strict=True):
                if is_signature_of(sig, file.entry, file.inode):
                    records.append((file.entry, sig))
                else:
                    left.append(_job(file))
        return records, left


def signatures_of(jobs: list[Job], directories: Directories) -> dict[TreePath, bytes]:
    """The signatures of those of a large commit's finished jobs whose new plain files look exactly as expected."""
    by_directory: dict[TreePath, dict[bytes, Job]] = {}
    for job in jobs if len(jobs) >= MIN_ENTRIES else ():
        entry = job.entry
        plain = entry.kind is Kind.FILE and not entry.xattrs and not has_copy_name(job.path)
        if plain and job.staged is not None and job.inode:
            above, child = split_path(job.path)
            by_directory.setdefault(above, {})[child] = job
    found = {}
    for above, some in by_directory.items():
        with contextlib.suppress(OSError):
            for job, sig in zip(some.values(), read_signatures(directories.get(above), list(some)), strict=True):
                if is_signature_of(sig, job.entry, job.inode):
                    found[job.path] = sig
    return found


def _job(file: StagedFile) -> Job:
    return Job(file.entry, None, None, staged=file.name, inode=file.inode)
