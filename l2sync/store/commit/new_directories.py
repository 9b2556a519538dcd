"""Completes each new subtree of a commit in the staging area, and reveals it by one rename (decisions 144 and 168).

No user can reach it before its signatures are read. So it needs no scan, and what is in it needs no job.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Collection, Container, Mapping
from contextlib import suppress
from dataclasses import dataclass, field

from l2sync.modtree import Entry, Kind, TreePath, ancestors, directories_above, has_copy_name, name, parent
from l2sync.modtree.exclude_rules import IGNORE_FILE
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import give_open
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import DIRECTORY, RENAME_NOREPLACE, rename_beneath
from l2sync.store.fs.stat import owner_of, same_attributes, signature
from l2sync.store.fs.timestamp_granularity import current_tick, wait_for_next_tick
from l2sync.store.staging.checked_directories import Checked
from l2sync.store.staging.staging import StagedBatch
from l2sync.store.watch.watcher import OwnArrivals

from .job import Job
from .link_plan import LinkPlan
from .new_files import NewFiles
from .outcomes import Outcomes


@dataclass(slots=True)
class _Subtree:
    """``directories``: the top first, each after the one above it. ``others``: the jobs that were moved in."""

    directories: list[Job] = field(default_factory=list)
    statuses: dict[TreePath, os.stat_result] = field(default_factory=dict)
    others: list[Job] = field(default_factory=list)
    records: list[tuple[Entry, bytes]] = field(default_factory=list)


class NewDirectories:
    """The directories of one commit whose paths are free. One that meets anything unusual is left to its job."""

    def __init__(
        self, batch: StagedBatch, directories: Directories, files: NewFiles, arrivals: OwnArrivals, outcomes: Outcomes
    ) -> None:
        self._batch, self._directories, self._files, self._arrivals = batch, directories, files, arrivals
        self._outcomes = outcomes
        self._subtrees: dict[TreePath, _Subtree] = {}
        """Those in the staging area, by their tops."""
        self._arrived: dict[TreePath, os.stat_result] = {}
        """The directories that have come with their tops, and still have their jobs."""
        self.records: list[tuple[Entry, bytes]] = []
        """The entries whose jobs have ended with the rename of a top, with their signatures."""

    def select(self, jobs: Collection[Job]) -> None:
        """Take those of these jobs that make directories with content. All other staged files get their flat names."""
        staged = self._batch.directories
        used = directories_above({job.path for job in self._outcomes.jobs.values()}) | self._files.directories
        usual = {job.path: job for job in jobs if _is_usual(job)} if self._batch.stages_directories else {}
        if not (staged.names or used.intersection(usual)):
            return
        unusual = {staged.top_of(path) for path in staged.names.keys() - usual.keys()}
        left = {path for path in staged.names if staged.top_of(path) in unusual} if unusual else set()
        self._batch.flatten(self._batch.files.keys() - self._files.outside(left))
        staged.make(path for path in usual if path not in left and parent(path) not in left)
        subtrees = defaultdict[TreePath, _Subtree](_Subtree)
        for path, job in usual.items():
            if path in staged.names and path not in left:
                subtrees[staged.top_of(path)].directories.append(job)
        self._subtrees = dict(subtrees)

    def fill(self, links: LinkPlan) -> None:
        """Move all else that is staged for the directories into them, and give them their attributes."""
        if not self._subtrees:
            return
        inner = self._inner_jobs(links)
        with self._files.moving_in(job.path for one in self._subtrees.values() for job in one.directories):
            for top, subtree in list(self._subtrees.items()):
                try:
                    self._fill(subtree, inner[top], links)
                except OSError, ValueError, OverflowError:  # its job meets the same error, and confines it
                    self._give_up(top)
        if not self._batch.beneath.home.fine_times:
            wait_for_next_tick(current_tick())  # else a user's write could leave a signature as it is

    def _inner_jobs(self, links: LinkPlan) -> defaultdict[TreePath, list[Job]]:
        """By top: the jobs below it that can be done in the staging area. A file's hard links go together."""
        tops = {job.path: top for top, subtree in self._subtrees.items() for job in subtree.directories}
        groups = defaultdict[bytes, list[Job]](list)
        for job in self._outcomes.in_order():
            if job.entry.kind is not Kind.DIR:
                groups[b"/" + job.entry.link_group if job.entry.link_group else job.path].append(job)
        found = defaultdict[TreePath, list[Job]](list)
        for jobs in groups.values():
            top, paths = tops.get(parent(jobs[0].path)), {job.path for job in jobs}
            are_inside = all(tops.get(parent(job.path)) == top for job in jobs)
            if top is not None and are_inside and all(self._is_private(job, links, paths) for job in jobs):
                found[top] += sorted(jobs, key=links.follows)
        return found

    def _is_private(self, job: Job, links: LinkPlan, group: Container[TreePath]) -> bool:
        """Whether a job makes a new path, for an inode that no user can reach. An ignore file needs its event."""
        if job.before is not None or job.entry.deleted or has_copy_name(job.path) or name(job.path) == IGNORE_FILE:
            return False
        if links.follows(job):
            return links.leader(job) in group
        file = self._batch.files.get(job.path)
        return job.staged is not None and (
            job.entry.kind is not Kind.FILE or (file is not None and file.name == job.staged)
        )

    def _fill(self, subtree: _Subtree, jobs: list[Job], links: LinkPlan) -> None:
        staged, system = self._batch.directories, self._batch.beneath.home
        area = staged.area
        for job in subtree.directories:
            self._files.move_in(job.path)
        if not self._is_all(subtree, jobs):
            jobs = [job for job in jobs if not job.entry.is_pointer]
        for job in jobs:
            if job.staged is None:
                leader = staged.name_of(links.leader(job))
                os.link(leader, staged.name_of(job.path), src_dir_fd=area, dst_dir_fd=area, follow_symlinks=False)
            else:
                os.rename(job.staged, staged.name_of(job.path), src_dir_fd=area, dst_dir_fd=area)
            subtree.others.append(job)
        for job in jobs:
            status = os.lstat(staged.name_of(job.path), dir_fd=area)
            subtree.records.append(
                (job.entry, signature(status) if same_attributes(job.entry, status, system) else b"")
            )
        for job in reversed(subtree.directories):
            with opened(os.open(staged.names[job.path], DIRECTORY, dir_fd=area)) as fd:
                self._files.sign(job.path, fd)
                give_open(job.entry, fd, system.xattrs)
                subtree.statuses[job.path] = os.fstat(fd)

    def _is_all(self, subtree: _Subtree, jobs: list[Job]) -> bool:
        """Whether all that a symbolic link of the commit may follow appears with a subtree."""
        result = self._outcomes.result
        if len(self._subtrees) > 1 or result.failed or result.changed or self._outcomes.lacks_file:
            return False
        inside = {job.path for job in subtree.directories}
        paths = inside.union(ancestors(subtree.directories[0].path), (job.path for job in jobs))
        return paths.issuperset(self._outcomes.jobs) and self._files.are_all_in(inside)

    def place(self, job: Job, directory: Checked) -> bool:
        """Give a top its name in the directory above. Returns False if the job has to make a directory."""
        if (subtree := self._subtrees.get(job.path)) is None:
            return False
        staged = self._batch.directories
        self._arrivals.expect_subtree({one.path: staged.names[one.path] for one in subtree.directories}, staged.area)
        try:
            rename_beneath(staged.names[job.path], staged.area, name(job.path), directory, RENAME_NOREPLACE)
        except OSError:
            self._give_up(job.path)
            return False
        del self._subtrees[job.path]
        job.staged, job.made = staged.names[job.path], True
        self._directories.hold(job.path, subtree.statuses.pop(job.path))
        with suppress(OSError):  # while it is open, no other directory gets its inode number
            self._directories.get(job.path)
        for one in subtree.directories:
            self._files.note_arrived(one.path)
        for one in subtree.others:
            del self._outcomes.jobs[one.path]
        self.records += subtree.records
        if subtree.statuses:
            self._end_inner_jobs(job.path, subtree.statuses)
        return True

    def _end_inner_jobs(self, top: TreePath, statuses: Mapping[TreePath, os.stat_result]) -> None:
        """A directory keeps its job if more is to be put below it, or the file system has given it other attributes."""
        jobs, xattrs = self._outcomes.jobs, self._batch.beneath.home.xattrs
        unfinished = {path for path in jobs if path not in statuses and path.startswith(top + b"/")}
        for path, status in statuses.items():
            entry = xattrs.shown(jobs[path].entry)
            if (*owner_of(status), status.st_mtime_ns) != (entry.mode, entry.uid, entry.gid, entry.mtime_ns):
                unfinished.add(path)
        unfinished |= self._files.directories & statuses.keys()
        unfinished |= directories_above(unfinished)
        for path, status in statuses.items():
            if path in unfinished:
                self._arrived[path] = status
            else:
                self.records.append((jobs.pop(path).entry, signature(status)))

    def has_arrived(self, job: Job) -> bool:
        """Whether a job's directory has come with its top. The job is then as if it had made it."""
        if (status := self._arrived.pop(job.path, None)) is not None:
            job.staged, job.made = self._batch.directories.names[job.path], True
            self._directories.hold(job.path, status)
        return status is not None

    def _give_up(self, top: TreePath) -> None:
        subtree, staged = self._subtrees.pop(top), self._batch.directories
        for job in subtree.others:
            with suppress(OSError):  # its job fails
                if job.staged is not None:
                    os.rename(staged.name_of(job.path), job.staged, src_dir_fd=staged.area, dst_dir_fd=staged.area)
        self._files.move_out([job.path for job in subtree.directories])

    def close(self) -> None:
        """Remove the directories that got no name. Their files have their flat names again."""
        for top in list(self._subtrees):
            self._give_up(top)
        self._batch.directories.remove()


def _is_usual(job: Job) -> bool:
    """Without root's rights, nothing could be moved out of a read-only directory."""
    return job.status is None and (job.entry.mode & 0o700 == 0o700 or not os.geteuid())
