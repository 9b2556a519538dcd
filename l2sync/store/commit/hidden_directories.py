"""Builds a renamed directory in the staging area, so that it appears in one step and complete (decision 125)."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Callable, Iterable

from l2sync.modtree import ROOT, Kind, TreePath, has_copy_name, name, parent
from l2sync.store.fs import selinux
from l2sync.store.fs.file_handle import make
from l2sync.store.fs.in_use import check_unused
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import RENAME_NOREPLACE, rename_beneath
from l2sync.store.fs.stat import kind_of
from l2sync.store.fs.transit import HIDDEN, Transit, is_other_domain
from l2sync.store.staging.aside import bring_aside
from l2sync.store.staging.checked_directories import Checked
from l2sync.store.staging.staging import StagedBatch
from l2sync.store.staging.swap import Keep, Swapper

from .forwarding import MAX_TRANSITS
from .job import Job
from .outcomes import Outcomes

MAX_DEPTH = 200
"""Limit of the levels in a hidden directory, because its removal is recursive. A deeper one is filled in place."""


class HiddenDirectories:
    """The new directories of one commit that are pointers. While one is hidden, its path leads to the staging area."""

    def __init__(
        self, swapper: Swapper, batch: StagedBatch, directories: Directories, outcomes: Outcomes, jobs: Iterable[Job]
    ) -> None:
        """``jobs``: parents first, with the status of directories. Empty if the commit has no pointer."""
        self._swapper = swapper
        self._batch = batch
        self._directories = directories
        self._outcomes = outcomes
        self._members: dict[TreePath, list[Job]] = {}
        self._staged: dict[TreePath, tuple[bytes, int]] = {}
        """Name and area of each directory that is hidden now."""
        self._transits: dict[TreePath, Transit] = {}
        """The areas of those in other rename domains, by the directory above."""
        self.top_of: dict[TreePath, TreePath] = {}
        """For each path in a hidden directory, and for that directory itself: the directory."""
        for job in jobs:
            top = None if job.path == ROOT else self.top_of.get(parent(job.path))
            if top is not None:
                self._members[top].append(job)
                self.top_of[job.path] = top
            elif _is_new_pointer(job):
                self._members[job.path], self.top_of[job.path] = [], job.path
        for top, members in list(self._members.items()):
            if any(job.path.count(b"/", len(top)) > MAX_DEPTH for job in members):
                self._give_up(top)

    def hides(self, job: Job) -> bool:
        """Whether the job's directory is to be made by `make`."""
        return job.path in self._members

    def make(self, job: Job, enter: Callable[[TreePath], Checked]) -> None:
        """Make the directory in the staging area, with its owner and mode. Raises InUse, OSError.

        ``enter`` checks a directory, and opens it for writing in it.
        """
        try:
            if job.status is not None:
                check_unused(name(job.path), self._directories.holder(job.path), job.status)
            staged, area = HIDDEN + self._batch.fresh_name(), self._area(job.path, enter)
            made = make(job.entry, staged, area, self._directories.system(job.path).xattrs)
            if selinux.policy is not None:  # now, because what is put into it is labelled by it
                selinux.label_staged(staged, area, name(job.path), self._directories.holder(job.path))
        except BaseException:
            self._give_up(job.path)
            raise
        self._staged[job.path] = staged, area
        self._directories.hold(job.path, made)
        self._directories.diverted[job.path] = staged, area
        job.staged, job.made = staged, True

    def _area(self, path: TreePath, enter: Callable[[TreePath], Checked]) -> int:
        """Where to build a directory: if possible where a rename reaches its place, since a copy loses hard links."""
        above, area = parent(path), self._batch.at(path)
        wanted = above not in self._transits and len(self._transits) < MAX_TRANSITS
        if wanted and is_other_domain(area, self._directories.get(above)):
            self._transits[above] = Transit(enter(above))
        return self._transits[above].fd if above in self._transits else area

    def reveal(self, job: Job, directory: Checked, keep: Keep | None) -> None:
        """Give the directory its name, in place of the file ``job.status``. Raises OSError, Raced."""
        staged, area = self._staged[job.path]
        if job.status is None:
            copy = self._swapper.put(staged, area, name(job.path), directory, None)
        else:
            # The exchange may bring a user's directory here, so this name must not say that it is ours.
            rename_beneath(staged, area, spare := self._batch.fresh_name(), area, RENAME_NOREPLACE)
            try:
                copy = self._swapper.put(spare, area, name(job.path), directory, job.status, keep)
            except Exception:
                with contextlib.suppress(OSError):
                    bring_aside(self._directories.system(job.path), area, spare, name(job.path))
                raise
        del self._staged[job.path], self._directories.diverted[job.path]
        if copy is not None:
            self._directories.forget_below(job.path)
            self._directories.hold(job.path, copy)

    def drop(self, top: TreePath) -> None:
        """Remove a directory that could not get its name, and skip the jobs in it."""
        if top not in self._staged:
            return
        members = {job.path for job in self._members[top]}
        self._outcomes.ended[:] = [job for job in self._outcomes.ended if job.path not in members]
        for job in self._members[top]:
            if job.path in self._outcomes.jobs:
                self._outcomes.skip(job)
        self._remove(top)

    def close(self) -> None:
        """Remove the directories that are still hidden because the commit has ended early, and their areas."""
        for top in list(self._staged):
            self._remove(top)
        while self._transits:
            self._transits.popitem()[1].close()

    def _remove(self, top: TreePath) -> None:
        staged, area = self._staged.pop(top)
        del self._directories.diverted[top]
        self._directories.forget(top)
        shutil.rmtree(staged, ignore_errors=True, dir_fd=area)

    def _give_up(self, top: TreePath) -> None:
        for path in (top, *(job.path for job in self._members.pop(top))):
            del self.top_of[path]


def _is_new_pointer(job: Job) -> bool:
    stands = job.status is not None and kind_of(job.status) is Kind.DIR
    # What has the name of a conflict copy may lie in the copy area, where no directory can be exchanged with it.
    return job.entry.kind is Kind.DIR and job.entry.is_pointer and not stands and not has_copy_name(job.path)
