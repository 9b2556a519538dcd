"""Finds the writers that opened a file after the snapshot of /proc by which a commit replaced it (decision 136)."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from l2sync.modtree import name
from l2sync.store.fs.file_guard import FileGuard
from l2sync.store.fs.file_handle import FileHandle
from l2sync.store.fs.in_use import InUse, check_moved_unused, check_unused
from l2sync.store.fs.marks import mark_stray
from l2sync.store.fs.openat import RENAME_NOREPLACE, rename_beneath
from l2sync.store.fs.statx import refresh_status
from l2sync.store.fs.writers import current_test
from l2sync.store.staging.deferred_free import DeferredFree
from l2sync.store.staging.staging import StagedBatch
from l2sync.store.staging.swap import Keep, Raced, Swapper, judge, name_stray

from .job import Job
from .outcomes import Outcomes

_MAX_HELD = 2048
"""Files that wait for one scan. Each takes an inotify watch."""


class _Held(NamedTuple):
    """A job's old file, with its name in a staging ``area`` and the status that was checked."""

    job: Job
    child: bytes
    area: int
    status: os.stat_result
    guard: FileGuard
    keep: Keep | None


class LateWriters:
    """Holds old files in the staging area until /proc has been scanned after their renames.

    One that is open or changed then becomes a stray, and its job fails. After a kill, `check_replaced` tests them.
    """

    def __init__(self, swapper: Swapper, batch: StagedBatch, outcomes: Outcomes, freeing: DeferredFree | None) -> None:
        self._swapper = swapper
        self._batch, self._outcomes, self._freeing = batch, outcomes, freeing
        self._test = current_test()
        self._held: list[_Held] = []
        self._deferred: list[Callable[[], None]] = []
        self._strays: list[tuple[Job, str]] = []

    def holding(self, job: Job, keep: Keep | None) -> Keep | None:
        """Wrap the function that keeps a job's old file, so that it holds the file if necessary."""
        status = job.status
        if (
            self._test.warning is None
            or status is None
            or not stat.S_ISREG(status.st_mode)
            or self._swapper.is_diverted(status)
        ):
            return keep
        if len(self._held) >= _MAX_HELD:
            self._release_all()
        return partial(self._hold, job, status, keep)

    def after_held(self, action: Callable[[], None]) -> None:
        """Call a function once the files that are held now are kept."""
        if self._held:
            self._deferred.append(action)
        else:
            action()

    def close(self) -> None:
        """Release all files, and fail the jobs of the strays. The next scan finds their targets in place."""
        self._release_all()
        if paths := {job.path for job, _ in self._strays}:
            self._outcomes.ended[:] = [job for job in self._outcomes.ended if job.path not in paths]
        for job, reason in self._strays:
            self._outcomes.broken_off.append(job.entry)
            self._outcomes.fail(job, f"{reason}: a file that was at this path goes to .l2sync/aside")

    def _hold(self, job: Job, status: os.stat_result, keep: Keep | None, child: bytes, area: int) -> bool:
        if not self._test.reused_snapshot or _has_other_name(child, area):
            return keep is not None and keep(child, area)
        if area != self._batch.at(job.path):  # a transit directory is removed too soon to hold a file
            self._test.drop_snapshot()
            check_unused(child, area, status)
            judge(child, area, status)
            return keep is not None and keep(child, area)
        with contextlib.ExitStack() as undo:
            with FileHandle(child, area) as file:
                guard = undo.enter_context(FileGuard(file))
            # The batch would take a file under the staged name for the new content.
            rename_beneath(child, area, spare := self._batch.fresh_name(), area, RENAME_NOREPLACE)
            undo.pop_all()
        self._held.append(_Held(job, spare, area, status, guard, keep))
        return True

    def _release_all(self) -> None:
        held, deferred, self._held, self._deferred = self._held, self._deferred, [], []
        if held:
            self._test.drop_snapshot()
        for one in held:
            try:
                self._release(one)
            except InUse, Raced:
                self._make_stray(one, "it was opened for writing during the change")
            except Exception as error:  # it must not leave the other files untested (decision 52)
                self._make_stray(one, getattr(error, "strerror", None) or str(error))
        for action in deferred:
            action()

    def _release(self, one: _Held) -> None:
        with one.guard:
            check_moved_unused(one.child, one.area, one.status)  # first: after it, nobody can write the file
            judge(one.child, one.area, one.status)
            if not one.guard.is_intact(one.child, one.area):
                raise Raced
        self._swapper.dispose(one.child, one.area, one.status, one.keep, self._freeing)

    def _make_stray(self, one: _Held, reason: str) -> None:
        self._strays.append((one.job, reason))
        try:
            name_stray(one.child, one.area, name(one.job.path))
        except OSError:  # no space for the name
            with contextlib.suppress(OSError):
                mark_stray(one.area)


def _has_other_name(child: bytes, area: int) -> bool:
    if os.lstat(child, dir_fd=area).st_nlink == 1:
        return False
    refresh_status(child, area)  # NFS and FUSE may still count a name that was just replaced
    return os.lstat(child, dir_fd=area).st_nlink > 1
