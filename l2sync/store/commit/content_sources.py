"""Finds the content of a committed file: in the staging area, or in another local file."""

from __future__ import annotations

import os
from collections.abc import Mapping

from l2sync.modtree import ROOT, Entry, Kind, TreePath, ancestors, name
from l2sync.store.fs import selinux
from l2sync.store.fs.chunker import READ
from l2sync.store.fs.file_handle import FileHandle, make
from l2sync.store.fs.holdings import read_again
from l2sync.store.fs.in_use import has_writer
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import CrossDevice, Swapped
from l2sync.store.fs.stat import SPECIAL, kind_of, same_attributes, same_content
from l2sync.store.index.index import Index
from l2sync.store.staging.staging import StagedBatch, StagedFile
from l2sync.store.staging.swap import Swapper

from .job import Job
from .link_plan import LinkPlan
from .masked_writes import MaskedWrites


class ContentSources:
    """Finds the content of a commit's files, before any name changes."""

    def __init__(
        self,
        swapper: Swapper,
        batch: StagedBatch,
        index: Index,
        directories: Directories,
        jobs: Mapping[TreePath, Job],
        links: LinkPlan,
        writes: MaskedWrites,
    ) -> None:
        self._swapper = swapper
        self._links = links
        self._writes = writes
        self._batch = batch
        self._index = index
        self._directories = directories
        self._jobs = jobs
        self._leaving: dict[bytes, list[TreePath]] = {}
        self._movable: dict[tuple[bytes, int], list[TreePath]] = {}
        """The same paths by content and time, the first one last. Each is taken out when its inode is linked."""
        self.linked: dict[TreePath, Job] = {}
        """Files whose inode is also linked to a new name, with the job of that name.

        Linking has changed their ctime.
        """
        for job in jobs.values():
            if job.before is not None and job.before.chunks and not same_content(job.entry, job.before):
                self._leaving.setdefault(job.before.chunks, []).append(job.path)
                self._movable.setdefault((job.before.chunks, job.before.mtime_ns), []).append(job.path)
        for paths in self._movable.values():
            paths.reverse()

    def supply(self, job: Job) -> bool:
        """Stage the file, link or device for the job's path.

        Returns False if its content isn't on this host. Raises OSError.
        """
        entry, area = job.entry, self._batch.at(job.path)
        own = self._batch.files.get(entry.path)
        if own is not None and own.entry is entry and own.area == area and not own.left:
            return self._use(job, own)
        xattrs = self._directories.system(job.path).xattrs
        if entry.kind is Kind.LINK or entry.kind in SPECIAL:
            job.staged = self._batch.fresh_name()
            job.inode = make(entry, job.staged, area, xattrs).st_ino
            return True
        if own is not None and own.area == area and not own.left and own.entry.chunks == entry.chunks:
            if not own.entry.same_state(entry):
                with FileHandle(own.name, area) as held:
                    held.give(entry, xattrs)
            return self._use(job, own)
        if not entry.size:
            return self._use(job, self._batch.make_empty(entry))
        return self.link_leaving(job) or self._copy(job)

    def _use(self, job: Job, file: StagedFile) -> bool:
        job.staged, job.inode = file.name, file.inode
        return True

    def link_leaving(self, job: Job) -> bool:
        """Link the inode of a file that this commit removes or replaces, so that a rename copies nothing."""
        entry, area, system = job.entry, self._batch.at(job.path), self._directories.system(job.path)
        paths = self._movable.get((entry.chunks, entry.mtime_ns), [])
        for at in reversed(range(len(paths))):
            path = paths[at]
            giver = self._jobs.get(path)
            if giver is None or giver.row is None:
                continue  # its job has ended, so the file stays: two separate paths must not share an inode
            if self._directories.system(path) is not system:
                continue  # hard links don't cross file systems: it is copied
            status = self._directories.unchanged(path, giver.row.signature)
            if status is None or not same_attributes(entry, status, system) or not self._same_xattrs(entry, giver):
                continue  # the inode has one set of attributes, and the old name still shows it
            if self._swapper.is_diverted(status):
                continue  # it is bind-mounted: inotify would report no write through the mount under the new name
            if not self._links.can_move_inode(giver, entry):
                continue  # its other names would share the inode with this path
            if has_writer(name(path), self._directories.holder(path)):
                continue  # it keeps its name until it is closed
            staged = self._batch.fresh_name()
            try:
                with FileHandle(name(path), self._directories.holder(path), status) as held:
                    if selinux.policy is not None and not self._label_fits(held, job.path):
                        continue
                    self._writes.watch_file(path, held, giver.row.signature)
                    held.link(staged, area)
            except Swapped, CrossDevice:
                continue
            self.linked[paths.pop(at)] = job
            self._writes.note_source(job.path, status)
            job.staged, job.inode = staged, status.st_ino
            return True
        return False

    def _label_fits(self, file: FileHandle, path: TreePath) -> bool:
        """Whether a file has the SELinux label for ``path``. A missing directory will be labelled by the one above."""
        for above in ancestors(path):
            status = self._directories.stat(above)
            if status is not None and kind_of(status) is Kind.DIR:
                return selinux.wanted_label(file, name(path), self._directories.get(above)) is None
        return selinux.wanted_label(file, name(path), self._directories.get(ROOT)) is None

    def _copy(self, job: Job) -> bool:
        entry = job.entry
        for file in self._batch.by_content.get(entry.chunks, ()):
            if not file.left and self._copy_from(job, file.name, file.area):
                return True
        for path in self._elsewhere(entry):
            status = self._directories.stat(path)
            if status is None or kind_of(status) is not Kind.FILE or status.st_size != entry.size:
                continue
            if self._copy_from(job, name(path), self._directories.holder(path)):
                return True
        return False

    def _copy_from(self, job: Job, child: bytes, directory: int) -> bool:
        try:
            source = os.open(child, READ, dir_fd=directory)
        except FileNotFoundError:
            return False
        try:
            file = self._batch.copy_open(job.entry, source, job.entry.size)
        except EOFError:
            return False
        finally:
            os.close(source)
        xattrs = self._directories.system(job.path).xattrs
        read = read_again(file.name, file.area, job.entry, xattrs, wait=False)
        if read is not None and read.chunks == job.entry.chunks:
            return self._use(job, file)
        os.unlink(file.name, dir_fd=file.area)
        return False

    def _elsewhere(self, entry: Entry) -> list[TreePath]:
        """Local files that held this content when they were last scanned."""
        paths = [entry.path, *self._leaving.get(entry.chunks, ())]
        first = entry.chunks[:32]
        for place in self._index.find_chunks([first]).get(first, ()):
            row = self._index.row(place.path) if not place.offset else None
            if row is not None and row.kind is Kind.FILE and row.entry().chunks == entry.chunks:
                paths.append(place.path)
        return paths

    def _same_xattrs(self, entry: Entry, giver: Job) -> bool:
        kept = self._directories.system(entry.path).xattrs.kept
        return giver.before is not None and kept(giver.before.xattrs) == kept(entry.xattrs)
