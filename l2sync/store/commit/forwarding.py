"""Copies many staged files to other rename domains with one sync, where `put` would sync each of them."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Generator

from l2sync.modtree import TreePath, has_copy_name, parent
from l2sync.store.fs.file_handle import FileHandle
from l2sync.store.fs.openat import sync_file_system
from l2sync.store.fs.transit import Transit, is_other_domain
from l2sync.store.staging.checked_directories import Checked
from l2sync.store.staging.staging import StagedBatch

from .job import Job

MAX_TRANSITS = 64
"""Transit directories that are open at a time."""


class Forwarding:
    """Forwards the staged files of one commit to transit directories, once a rename has failed with EXDEV."""

    def __init__(self, batch: StagedBatch, enter: Callable[[TreePath], Checked]) -> None:
        """``enter`` checks a directory, and opens it for writing in it."""
        self._batch = batch
        self._enter = enter
        self.needed = False

    def ahead_of(self, jobs: list[Job]) -> Generator[Job]:
        """Yield the jobs, each when it is ready to be put in place. Close the iterator at the end. Raises OSError."""
        done = 0
        for job in jobs:
            if self.needed:
                break
            done += 1
            yield job
        by_directory: dict[TreePath, list[Job]] = {}
        for job in jobs[done:]:
            by_directory.setdefault(parent(job.path), []).append(job)
        groups = list(by_directory.items())
        for start in range(0, len(groups), MAX_TRANSITS):
            some = groups[start : start + MAX_TRANSITS]
            with contextlib.ExitStack() as stack:
                # By mount, since one sync covers all its subvolumes.
                mounts = dict[int, int]()
                for path, group in some:
                    with contextlib.suppress(OSError):  # each job that is left meets the same error, and reports it
                        self._forward(path, group, stack, mounts)
                for fd in mounts.values():
                    sync_file_system(fd)
                yield from (job for _, group in some for job in group)

    def _forward(self, path: TreePath, jobs: list[Job], stack: contextlib.ExitStack, mounts: dict[int, int]) -> None:
        directory, area = self._enter(path), self._batch.at(path)
        if not is_other_domain(area, directory):
            return
        transit = stack.enter_context(Transit(directory))
        mounts[area] = transit.fd
        for job in jobs:
            if job.staged is not None and not has_copy_name(job.path):
                with FileHandle(job.staged, area) as source:
                    hidden, _ = transit.receive(source, durable=self._batch.beneath.system(path).is_fuse)
                job.staged, status = transit.expose(hidden, exchange=True)
                job.area, job.inode = transit.fd, status.st_ino
