"""Plans the hard links of a commit: which targets share an inode, and which need one of their own."""

from __future__ import annotations

import contextlib
import errno
import os
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from typing import TypeAlias

from l2sync.modtree import Entry, Kind, TreePath, name
from l2sync.store.fs.file_handle import FileHandle
from l2sync.store.fs.holdings import is_already
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import CrossDevice
from l2sync.store.fs.stat import same_attributes, signature, without_ctime
from l2sync.store.index.index import Index, Row
from l2sync.store.scan.hard_links import shared_key
from l2sync.store.staging.checked_directories import Checked
from l2sync.store.staging.staging import StagedBatch
from l2sync.store.staging.swap import Keep, Raced, Swapper

from .in_place import InPlace
from .job import Job
from .masked_writes import MaskedWrites

_Key: TypeAlias = tuple[object, ...]
_APART = "it is a hard link to a file that is on another file system on this host"


class LinkPlan:
    """The hard links of one commit.

    Each inode has one leader: the name that gets the content like any file, or has it already. All other names are
    followers, and are linked to the leader.
    """

    def __init__(
        self,
        swapper: Swapper,
        jobs: Mapping[TreePath, Job],
        index: Index,
        batch: StagedBatch,
        directories: Directories,
        writes: MaskedWrites,
    ) -> None:
        self._swapper = swapper
        self._writes = writes
        self._jobs = jobs
        self._batch = batch
        self._directories = directories
        entries = {path: job.entry for path, job in jobs.items()}
        changing = [job.path for job in jobs.values() if job.keeps_content and job.entry.kind is not Kind.DIR]
        self._inplace = InPlace(index, changing, entries)
        self._rows: dict[TreePath, Row] = {}
        for label in {e.link_group for job in jobs.values() for e in (job.entry, job.before) if e and e.link_group}:
            self._rows |= index.labelled(label)
        self._clean = {path for path, row in self._rows.items() if directories.unchanged(path, row.signature)}
        for path in sorted(self._clean):
            writes.watch_name(path, self._rows[path].signature)
        self._together: dict[_Key, set[TreePath]] = {}
        self.moved: set[tuple[int, int]] = set()
        """Inodes, as device and number, whose ctime this commit has changed by adding or removing links."""
        self._leaders: dict[TreePath, TreePath] = {}
        self._leading: dict[TreePath, Job] = {}
        """Leaders that are targets of this commit. They stay here when their job is done."""
        self._standing: dict[TreePath, int] = {}
        """The other leaders, with their inode numbers."""
        self._part()
        self._choose()

    def follows(self, job: Job) -> bool:
        """Whether the job's path is a follower."""
        return job.path in self._leaders

    def leader(self, job: Job) -> TreePath:
        """The name that a follower is linked to."""
        return self._leaders[job.path]

    def lead(self, job: Job) -> None:
        """Make the job the new leader, because its leader has failed."""
        old = self._leaders.pop(job.path)
        self._leading[job.path] = job
        for path, leader in list(self._leaders.items()):
            if leader == old:
                self._leaders[path] = job.path

    def followers(self, leader: TreePath) -> list[Job]:
        """The jobs of a leader's followers."""
        return [self._jobs[path] for path, one in self._leaders.items() if one == leader and path in self._jobs]

    def joined(self, job: Job) -> bool:
        """Whether a follower's path already shares the leader's inode. Raises OSError."""
        leader = self._directories.stat(self._leaders[job.path])
        return leader is not None and job.status is not None and inode(leader) == inode(job.status)

    def stage(self, job: Job) -> bytes | None:
        """Link the leader's inode into the batch's staging directory, and set the job's inode.

        Returns the name; None if the leader is in another rename domain. Raises OSError, Raced.
        """
        staged, area = self._batch.fresh_name(), self._batch.at(job.path)
        with self._open_leader(job) as leader:
            try:
                leader.link(staged, area)
            except CrossDevice:
                return None
        return staged

    def put_follower(self, job: Job, directory: Checked, status: os.stat_result | None, keep: Keep | None) -> None:
        """Put a follower in place of the file ``status``, if `stage` could not link it. Raises OSError, Raced."""
        with self._open_leader(job) as leader:
            watch = partial(self._writes.watch_staged, job)
            job.inode = self._swapper.put_link(leader, name(job.path), directory, status, keep, watch).st_ino

    @contextlib.contextmanager
    def _open_leader(self, job: Job) -> Iterator[FileHandle]:
        path, system = self._leaders[job.path], self._directories.system(job.path)
        if self._directories.system(path) is not system:
            raise OSError(errno.EXDEV, _APART)
        with FileHandle(name(path), self._directories.holder(path)) as leader:
            if leader.status.st_ino != self._inode(path) or not same_attributes(job.entry, leader.status, system):
                raise Raced
            self.moved.add(inode(leader.status))
            self._writes.note_source(job.path, leader.status)
            job.inode = leader.status.st_ino
            yield leader

    def _inode(self, leader: TreePath) -> int:
        """The inode of a leader, as the commit put it in place or changed it, or as it was checked."""
        if (job := self._leading.get(leader)) is None:
            return self._standing[leader]
        if job.staged is None and job.status is not None:
            return job.status.st_ino
        return job.inode

    def touch(self, status: os.stat_result | None) -> None:
        """Note that a name of this inode is removed, which changes the ctime of its other names."""
        if status is not None and status.st_nlink > 1:
            self.moved.add(inode(status))

    def refreshed(self, ended: Iterable[TreePath]) -> dict[TreePath, bytes]:
        """New signatures of names that stay as they are, but whose inode gained or lost links."""
        found = {}
        for path in self._clean.difference(ended):
            status = self._directories.seen(path)
            if status is not None and inode(status) in self.moved:
                sig, known = signature(status), self._rows[path].signature
                if sig != known and without_ctime(sig) == without_ctime(known):
                    with contextlib.suppress(OSError):
                        if self._writes.is_intact(self._rows[path].entry(), status):
                            found[path] = sig
        return found

    def can_move_inode(self, giver: Job, entry: Entry) -> bool:
        """Whether the inode at a job's path may become this entry: all its other names are removed, or become the same
        entry.
        """
        return all(
            mate is not None and (mate.entry.deleted or _alike(entry, mate)) for mate in self._linked_names(giver)
        )

    def _linked_names(self, job: Job) -> Iterator[Job | None]:
        """The jobs of the other names of an inode; None stands for a name without a job."""
        return (self._jobs.get(path) for path in self._names(job) if path != job.path)

    def _names(self, job: Job) -> set[TreePath]:
        """The names that the index has for the inode at a job's path; none if it is no hard link."""
        key = shared_key(job.before)
        return self._together.get(key, set()) if key else set()

    def _part(self) -> None:
        """Find the jobs that need an inode of their own: attributes change in place only if all names change alike."""
        for path, row in self._rows.items():
            self._together.setdefault(row.entry().look(), set()).add(path)
        becoming = {
            key: Counter(shared_key(self._jobs[path].entry) for path in paths if path in self._jobs)
            for key, paths in self._together.items()
        }
        for job in self._jobs.values():
            if job.keeps_content and job.entry.kind is not Kind.DIR:
                # A name that is removed later must still match its signature, so its inode can't change now.
                names, key = self._names(job), shared_key(job.entry)
                alike = becoming[job.before.look()][key] if names and job.before and key else 0
                job.parts = not names <= {job.path} and alike < len(names)
                job.parts = job.parts or not self._stays(job)

    def _stays(self, job: Job) -> bool:
        """Whether the inode may get the new attributes in place: nobody gains by it, and no unknown name shows it."""
        if job.before is None or not self._inplace.file(job.before, job.entry):
            return False
        status = self._directories.seen(job.path)  # the job meets an error itself, and reports it
        return status is None or self.known_names(job, status)

    def known_names(self, job: Job, status: os.stat_result) -> bool:
        """Whether the index knows all names of an inode. A name elsewhere would change with them."""
        names = self._names(job)
        return status.st_nlink == len(names) + (job.path not in names)

    def _choose(self) -> None:
        """Choose each inode's leader: a name that stays, else one that keeps its inode, else one that is staged."""
        groups: dict[_Key, list[Job]] = {}
        for _, job in sorted(self._jobs.items()):
            key = shared_key(job.entry)
            if key is not None and not job.entry.deleted:
                groups.setdefault(key, []).append(job)
        for key, jobs in groups.items():
            if (leader := self._standing_leader(key)) is None:
                first = min(jobs, key=self._rank)
                leader, self._leading[first.path] = first.path, first
            self._leaders.update((job.path, leader) for job in jobs if job.path != leader)

    def _standing_leader(self, key: _Key) -> TreePath | None:
        """A name of this inode that has no job. One whose signature has changed is read: it may be equal still."""
        names = self._together.get(key, ())
        for path in sorted((one for one in names if one not in self._jobs), key=lambda p: (p not in self._clean, p)):
            row = self._rows[path]
            with contextlib.suppress(OSError):
                status = self._directories.unchanged(path, row.signature)
                seen = status or self._directories.seen(path)
                if seen and (status or is_already(row.entry(), seen, self._directories)):
                    self._writes.watch_name(path, row.signature if status else signature(seen))
                    self._standing[path] = seen.st_ino
                    return path
        return None

    def _rank(self, job: Job) -> tuple[bool, bool]:
        return (not (job.keeps_content and not job.parts), job.path not in self._batch.files)


def inode(status: os.stat_result) -> tuple[int, int]:
    """The device and the inode number: together they identify an inode."""
    return status.st_dev, status.st_ino


def _alike(entry: Entry, mate: Job) -> bool:
    return bool(entry.link_group) and mate.entry.look() == entry.look()
