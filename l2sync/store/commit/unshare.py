"""Gives a path an inode of its own, when the one that it shares belongs to another path."""

from __future__ import annotations

import os
import stat

import msgspec

from l2sync.modtree import Entry, name
from l2sync.store.fs.chunker import READ
from l2sync.store.fs.file_handle import FileHandle, same_thing, with_attributes
from l2sync.store.fs.holdings import read_again
from l2sync.store.fs.open_directories import Directories
from l2sync.store.staging.checked_directories import same_place
from l2sync.store.staging.staging import StagedBatch
from l2sync.store.staging.swap import Raced, Swapper

from .content_sources import ContentSources
from .job import Job
from .link_plan import LinkPlan
from .outcomes import Outcomes


def part(swapper: Swapper, entry: Entry, inode: int, batch: StagedBatch, directories: Directories) -> int:
    """Replace the file at the entry's path by a copy of its own. Returns the copy's inode; 0 if its content isn't the
    entry's.

    ``inode`` is what must stand there now. The copy gets the entry's owner and mode only if it has the entry's content.
    If a user has written something else, the copy keeps the attributes of the user's file. Raises Raced if another
    inode stands there or it is being changed; OSError.
    """
    directory, child = directories.holder(entry.path), name(entry.path)
    xattrs = directories.system(entry.path).xattrs
    source = os.open(child, READ, dir_fd=directory)
    try:
        status = os.fstat(source)
        if status.st_ino != inode or not stat.S_ISREG(status.st_mode):
            raise Raced
        seen = msgspec.structs.replace(with_attributes(entry, status, xattrs.read(source)), size=status.st_size)
        file = batch.copy_open(seen, source, status.st_size)
        if not same_thing(os.fstat(source), status):
            raise Raced
    except EOFError as error:
        raise Raced from error
    finally:
        os.close(source)
    read = read_again(file.name, file.area, entry, xattrs, wait=False)
    same = read is not None and read.chunks == entry.chunks
    if same:
        with FileHandle(file.name, file.area) as held:
            held.give(entry, xattrs)
    batch.sync()  # before the rename, so that a power failure leaves no half file
    copy = swapper.put(file.name, file.area, child, same_place(directory), status)
    if not same:
        return 0
    return file.inode if copy is None else copy.st_ino


class SharedInodes:
    """Separates files of one commit that share an inode by mistake.

    A file was to be removed, and its inode was linked to a new name. If the removal failed, the new name gets a copy.
    """

    def __init__(
        self,
        swapper: Swapper,
        outcomes: Outcomes,
        sources: ContentSources,
        links: LinkPlan,
        batch: StagedBatch,
        directories: Directories,
    ) -> None:
        self._swapper = swapper
        self._outcomes = outcomes
        self._ended = outcomes.ended
        self._linked = sources.linked
        self._links = links
        self._batch = batch
        self._directories = directories

    def separate(self) -> None:
        """Give each new name whose inode still has its old name a copy of its own."""
        ended = {job.path for job in self._ended}
        for path, taker in self._linked.items():
            if path not in ended and taker.path in ended:
                self._outcomes.attempt(taker, self._copy_aside)

    def _copy_aside(self, job: Job) -> None:
        shared = job.inode
        self._ended.remove(job)
        try:
            job.inode = part(self._swapper, job.entry, shared, self._batch, self._directories)
        except OSError:
            for one in (job, *self._links.followers(job.path)):
                self._outcomes.attempt(one, lambda one: self._unlink(one, shared))
            raise
        for mate in self._links.followers(job.path):
            self._outcomes.attempt(mate, lambda mate: self._move_over(mate, job, shared))
        if not job.inode:
            raise Raced
        self._ended.append(job)

    def _unlink(self, job: Job, shared: int) -> None:
        """Remove a new name that can't get a copy. A scan would take the link for a user's, and undo the removal."""
        status = self._directories.stat(job.path)
        if job.before is None and status is not None and status.st_ino == shared and status.st_nlink > 1:
            if job in self._ended:
                self._ended.remove(job)
                self._outcomes.change(job)
            spare, area = self._batch.fresh_name(), self._batch.at(job.path)
            self._swapper.take(name(job.path), self._directories.holder(job.path), spare, area, status)

    def _move_over(self, mate: Job, leader: Job, shared: int) -> None:
        """Link a follower to its leader's new inode."""
        if mate in self._ended:
            self._ended.remove(mate)
        if not leader.inode:
            part(self._swapper, mate.entry, shared, self._batch, self._directories)
            raise Raced
        status = self._directories.stat(mate.path)
        if status is None or status.st_ino != shared:
            raise Raced
        area, above = self._batch.at(mate.path), same_place(self._directories.holder(mate.path))
        if (staged := self._links.stage(mate)) is None:
            self._links.put_follower(mate, above, status, None)
        elif (copy := self._swapper.put(staged, area, name(mate.path), above, status)) is not None:
            mate.inode = copy.st_ino
        self._ended.append(mate)
