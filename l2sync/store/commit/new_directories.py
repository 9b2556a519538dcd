"""Fills the new directories of a large commit in the staging area, and then gives them their names (decision 144).

No user can reach their files before the signatures are read. So these need no watch, and no scan.
"""

from __future__ import annotations

import os
import shutil
from contextlib import suppress

from l2sync.modtree import TreePath, name
from l2sync.store.fs import selinux
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import make
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import DIRECTORY, RENAME_NOREPLACE, rename_beneath
from l2sync.store.fs.timestamp_granularity import current_tick, wait_for_next_tick
from l2sync.store.fs.transit import HIDDEN
from l2sync.store.staging.checked_directories import Checked
from l2sync.store.staging.staging import StagedBatch
from l2sync.store.watch.watcher import OwnArrivals

from .job import Job
from .new_files import NewFiles


class NewDirectories:
    """The directories of one commit whose paths are free. One that meets anything unusual is left to its job."""

    def __init__(self, batch: StagedBatch, directories: Directories, files: NewFiles, arrivals: OwnArrivals) -> None:
        self._batch, self._directories, self._files, self._arrivals = batch, directories, files, arrivals
        self._staged: dict[TreePath, bytes] = {}
        """The names of those in the staging area."""
        self._filled: dict[TreePath, os.stat_result] = {}

    def fill(self, jobs: list[Job]) -> None:
        """Make the directories of these jobs with their attributes, and move their new files into them."""
        if not (jobs and self._files.is_bulk) or selinux.policy is not None:  # a file's label follows from its place
            return
        with self._files.moving_in(job.path for job in jobs):
            for job in jobs:
                with suppress(Exception):  # the job meets the same error, and confines it (decision 52)
                    self._fill(job)
        if not self._batch.beneath.home.fine_times:
            wait_for_next_tick(current_tick())  # else a user's write could leave a signature as it is

    def _fill(self, job: Job) -> None:
        staged = self._staged[job.path] = HIDDEN + self._batch.fresh_name()
        made = make(job.entry, staged, self._batch.fd, self._batch.beneath.home.xattrs)
        with opened(os.open(staged, DIRECTORY, dir_fd=self._batch.fd)) as fd:
            self._files.move_in(job.path, fd)
        self._filled[job.path] = made

    def place(self, job: Job, directory: Checked) -> bool:
        """Give a job's directory its name in the one above. Returns False if the job has to make one."""
        if (made := self._filled.pop(job.path, None)) is None:
            return False
        staged, area = self._staged[job.path], self._batch.fd
        self._arrivals.expect_directory(job.path, staged, area)
        try:
            rename_beneath(staged, area, name(job.path), directory, RENAME_NOREPLACE)
        except OSError:
            return False
        job.staged, job.made = self._staged.pop(job.path), True
        self._directories.hold(job.path, made)
        self._files.note_arrived(job.path)
        return True

    def close(self) -> None:
        """Remove the directories that got no name. Their files are staged as before."""
        for path, staged in self._staged.items():
            with suppress(OSError), opened(os.open(staged, DIRECTORY, dir_fd=self._batch.fd)) as fd:
                self._files.move_out(path, fd)
            with suppress(OSError):
                shutil.rmtree(staged, ignore_errors=True, dir_fd=self._batch.fd)
        self._staged.clear()
