"""Checks whether the file at a path may be replaced.

The index must know it, so that no user's change is lost.
"""

from __future__ import annotations

import os
from enum import Enum, auto

import msgspec

from l2sync.modtree import ROOT, Entry, Kind, name
from l2sync.modtree.access import Access
from l2sync.store.fs.file_handle import FileHandle, same_thing
from l2sync.store.fs.holdings import is_already, is_same_inode, read_again
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import as_racy, kind_of, owner_of, same_attributes, signature, signed_inode, without_ctime
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.xattrs import Attributes
from l2sync.store.history.exposure import grants_more
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.staging.swap import Raced

from .content_sources import ContentSources
from .in_place import is_same_directory
from .job import Job
from .link_plan import LinkPlan, inode
from .masked_writes import MaskedWrites


class Precondition(Enum):
    """What was found at a job's path."""

    FREE = auto()
    """Nothing stands there, or only what the index knows: it may be replaced."""
    DONE = auto()
    """The target stands there already."""
    CHANGED = auto()


class PreconditionCheck:
    """Checks the paths of one commit's jobs on disk. Its methods raise OSError."""

    def __init__(
        self,
        beneath: Beneath,
        directories: Directories,
        links: LinkPlan,
        sources: ContentSources,
        ignore: IgnoreMatcher,
        special: bool,
        writes: MaskedWrites,
    ) -> None:
        self._writes = writes
        self._beneath = beneath
        self._directories = directories
        self._links = links
        self._sources = sources
        self._ignore = ignore
        self._special = special

    def verdict(self, job: Job) -> Precondition:
        """Compare what stands at the job's path with the index and the target. Stores the result of stat in the job."""
        status = job.status = self._directories.stat(job.path)
        row, entry = job.row, job.entry
        if status is None:
            if entry.deleted:
                return Precondition.DONE
            return Precondition.CHANGED if job.before is not None else Precondition.FREE
        if entry.deleted and job.before is None and self.unseen(job):
            return Precondition.DONE  # what stands there is not what was deleted
        if row is not None and job.before is not None:
            sig = signature(status)
            if sig == row.signature:
                return Precondition.FREE
            if as_racy(sig) == row.signature and is_already(job.before, status, self._directories):
                return Precondition.FREE
            ours = job.path in self._sources.linked or inode(status) in self._links.moved
            is_alike = ours and without_ctime(sig) == without_ctime(row.signature)
            if is_alike and self._writes.is_intact(job.before, status):
                return Precondition.FREE
        if not entry.deleted and is_already(entry, status, self._directories):
            return Precondition.DONE
        # Another inode may be the last copy of a file that was renamed onto its twin. Only a scan can tell.
        is_replaced = row is not None and signed_inode(row.signature) not in (0, signed_inode(signature(status)))
        if job.before is not None and not is_replaced and is_already(job.before, status, self._directories):
            return Precondition.FREE
        is_free = self._may_change_busy_directory(job, status) or self._is_only_written(job)
        return Precondition.FREE if is_free else Precondition.CHANGED

    def _is_only_written(self, job: Job) -> bool:
        """Whether a job only sets the rights of a file that has only been written, as a log is all the time."""
        if not job.sets_rights:
            return False
        with FileHandle(name(job.path), self._directories.holder(job.path)) as file:
            return self.has_indexed_rights(job, file, file.attributes(self._beneath.system(job.path).xattrs))

    def has_indexed_rights(
        self, job: Job, file: FileHandle, attributes: Attributes, accepted: os.stat_result | None = None
    ) -> bool:
        """Whether a file with these extended attributes has the rights and the inode of a job's row.

        ``accepted``: a status that `verdict` has taken for that inode.
        """
        assert job.row is not None and job.before is not None, "only a known file has rights to change"
        xattrs = self._beneath.system(job.path).xattrs
        shown = xattrs.shown(job.before)
        if owner_of(file.status) != (shown.mode, shown.uid, shown.gid) or attributes != xattrs.kept(shown.xattrs):
            return False
        return (accepted is not None and same_thing(file.status, accepted)) or is_same_inode(file.fd, job.row.signature)

    def _may_change_busy_directory(self, job: Job, status: os.stat_result) -> bool:
        """Whether a job may give other rights to a directory that only has a new time, as while files are put into it.

        It may if it only takes rights away, or if the directory is the same on both hosts.
        """
        before, entry = job.before, job.entry
        if before is None or not before.kind is entry.kind is Kind.DIR:
            return False
        if not is_already(msgspec.structs.replace(before, mtime_ns=status.st_mtime_ns), status, self._directories):
            return False
        return _only_narrows(before, entry) or is_same_directory(job, self._directories.get(job.path))

    def check_name(self, job: Job) -> None:
        """Read a file again that holds the entry's content by its name only (decision 88).

        The name is another host's word. If it were believed, the file could get other bytes later, and these would have
        the rights of the old ones. Raises ValueError if the name is false, Raced if the file has changed.
        """
        above, xattrs = self._directories.holder(job.path), self._directories.system(job.path).xattrs
        read = read_again(name(job.path), above, job.entry, xattrs)
        if read is not None and read.chunks == job.entry.chunks:
            return
        if read is None or job.row is None or signature(read.status) != job.row.signature:
            raise Raced
        raise ValueError("another host sent only new attributes, but the content differs too")

    def unseen(self, job: Job) -> bool:
        """Whether a scan would pass over what stands there."""
        if job.status is None or job.path == ROOT:
            return False
        kind = kind_of(job.status, self._special)
        return kind is None or self._ignore(job.path, kind is Kind.DIR) or self._ignore.any_above(job.path)

    def is_so(self, job: Job, status: os.stat_result) -> bool:
        """Whether the path shows the target's attributes on the inode that the commit put there or changed."""
        return same_attributes(job.entry, status, self._beneath.system(job.path)) and job.is_inode(status)


def _only_narrows(before: Entry, entry: Entry) -> bool:
    if (entry.uid, entry.gid, entry.xattrs) != (before.uid, before.gid, before.xattrs):
        return False
    lost = before.mode & ~entry.mode
    gains = entry.mode & ~before.mode or grants_more(Access.of(before), Access.of(entry))
    return bool(lost) and not lost & ~0o777 and not gains
