"""Takes away the small files that a commit replaces or deletes, a directory at a time (decision 144).

The checks are those of `swap` and `Keeping`. A file that meets anything unusual is left to its job.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable
from functools import partial
from itertools import islice
from typing import NamedTuple

from l2sync.modtree import Kind, TreePath, has_copy_name, name, parent
from l2sync.native.batch_loops import take_files
from l2sync.native.entries_twin import MAX_SMALL_FILE
from l2sync.native.take_twin import MOVED, NO_AREAS, TAKEN, UNTOUCHED, OldFile, Result
from l2sync.store.fs import selinux
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.writers import current_test
from l2sync.store.history.versions import Keeping
from l2sync.store.staging.checked_directories import Checked
from l2sync.store.staging.staging import StagedBatch
from l2sync.store.staging.swap import Exchanged, finish_taking, is_diverting

from .job import Job
from .outcomes import Outcomes

MAX_RUN = 256
"""Files in one call. It bounds how much earlier a kept version's time is than its rename."""


class _Run(NamedTuple):
    """What the files of one call share. ``record``: see `ancestor_records`; empty if they are not kept."""

    directory: TreePath
    record: bytes


class OldFiles:
    """The old files of one commit.

    ``enter`` checks a directory, and opens it for writing in it. ``is_kept``: whether a job's old file becomes a kept
    version.
    """

    def __init__(
        self,
        batch: StagedBatch,
        outcomes: Outcomes,
        keeping: Keeping | None,
        enter: Callable[[TreePath], Checked],
        is_kept: Callable[[Job], bool],
    ) -> None:
        self._batch, self._outcomes, self._keeping = batch, outcomes, keeping
        self._enter, self._is_kept = enter, is_kept
        self._tried: set[TreePath] = set()

    def take(self, jobs: Iterable[Job], step: Callable[[Job], object]) -> set[TreePath]:
        """Do the usual jobs that share a directory with another. Returns their paths. ``step`` does a single job."""
        if not self._batch.beneath.plain or selinux.policy is not None or not current_test().exact or is_diverting():
            return self._tried
        runs: dict[_Run, list[Job]] = {}
        for job in jobs:
            if job.path in self._outcomes.jobs and _is_usual(job):
                with contextlib.suppress(Exception):  # the job meets the same error, and confines it (decision 52)
                    runs.setdefault(_Run(parent(job.path), self._record(job)), []).append(job)
        for run, some in runs.items():
            waiting = iter(some if len(some) > 1 else ())
            if run.record and self._keeping is not None and not self._keeping.has_record(run.record):
                for job in islice(waiting, 1):  # it writes the record, to which the others link
                    self._tried.add(job.path)
                    self._outcomes.attempt(job, step)
            while part := list(islice(waiting, MAX_RUN)):
                self._take_run(run, part)
        return self._tried

    def _record(self, job: Job) -> bytes:
        if self._keeping is None or job.row is None or not self._is_kept(job):
            return b""
        return self._keeping.record_of(parent(job.path), job.row.signature)

    def _take_run(self, run: _Run, jobs: list[Job]) -> None:
        keeping = self._keeping if run.record else None
        if keeping is not None and not keeping.has_record(run.record):
            return
        files = [(job.path, job.entry.host, _signature(job)) for job in jobs]
        try:
            directory = self._enter(run.directory)
            plan = None if keeping is None else keeping.plan(run.directory, run.record, files)
        except Exception:  # each job meets the same error, and confines it
            return
        names = [(b"", b"")] * len(jobs) if plan is None else plan.names
        old: list[OldFile] = [
            (name(job.path), _signature(job), job.staged or self._batch.fresh_name(), job.staged is not None, *kept)
            for job, kept in zip(jobs, names, strict=True)
        ]
        results = take_files(directory, self._batch.fd, NO_AREAS if plan is None else plan.areas, old)
        if MOVED in (states := [state for state, _, _ in results]):  # first: a wrong file may have the path until then
            at = states.index(MOVED)
            self._outcomes.attempt(jobs[at], partial(self._finish, old[at], directory, results[at], keeping))
        if keeping is not None and plan is not None:
            keeping.note_kept(plan, [blocks if state == TAKEN else None for state, blocks, _ in results])
        self._tried.update([job.path for job, state in zip(jobs, states, strict=True) if state != UNTOUCHED])
        self._outcomes.ended += [job for job, state in zip(jobs, states, strict=True) if state == TAKEN]

    def _finish(self, file: OldFile, directory: Checked, result: Result, keeping: Keeping | None, job: Job) -> None:
        """Go on with a file at which the loop has stopped. Raises OSError or Raced."""
        (child, signed, spare), (_, fd, staged) = file[:3], result
        with opened(fd) if fd >= 0 else contextlib.nullcontext():
            keep = None if keeping is None else keeping.of(job.path, job.entry.host, job.row)
            ours = Exchanged(fd, 1, staged) if fd >= 0 else None
            finish_taking(spare, self._batch.fd, child, directory, signed, ours, keep)
        self._outcomes.ended.append(job)


def _signature(job: Job) -> bytes:
    return b"" if job.row is None else job.row.signature


def _is_usual(job: Job) -> bool:
    """Whether a job deletes a small file without links and attributes, or replaces it by a staged file."""
    old, new = job.before, job.entry
    if old is None or old.kind is not Kind.FILE or old.size > MAX_SMALL_FILE or old.link_group or old.xattrs:
        return False
    if has_copy_name(job.path) or not _signature(job):
        return False
    return new.deleted or (new.kind is Kind.FILE and not new.link_group and job.staged is not None)
