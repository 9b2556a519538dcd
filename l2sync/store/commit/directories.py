"""Makes and removes the directories of a commit, and gives them their attributes."""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from collections.abc import Callable, Iterator, Mapping
from functools import cached_property

import msgspec

from l2sync.base.display_path import display_path
from l2sync.modtree import Entry, Kind, TreePath, ancestors, name
from l2sync.modtree.access import Access, lets_in_more
from l2sync.modtree.acl import ACCESS_ACL, without_mask
from l2sync.modtree.rights_version import was_confined
from l2sync.store.fs.access import read_access
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import FileHandle, give_open, make, narrowed, restrict, same_thing, set_time
from l2sync.store.fs.holdings import is_same_inode
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import DIRECTORY, rewound, stat_beneath
from l2sync.store.fs.stat import kind_of, owner_of, signature, signed_owner, without_ctime
from l2sync.store.history.exposure import grants_more, lets_more_through, opened_level
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.index.index import Index
from l2sync.store.staging.checked_directories import Checked
from l2sync.store.staging.staging import StagedBatch
from l2sync.store.staging.swap import Keep, Raced, Swapper

from .expendable import clear
from .in_place import InPlace, is_same_directory
from .job import Job
from .touched_directories import FOR_ALL
from .unsynced_entries import Opening, UnsyncedEntries

NOT_EMPTY = (errno.ENOTEMPTY, errno.EEXIST)
"""Errors of removing or replacing a directory that isn't empty."""
ONLY_IGNORED = "the directory contains files that are not synced"
"""The reason if nothing but ignored files keeps a directory from being removed."""
_Child = tuple[TreePath, os.stat_result, bytes | None]
_HOLDS_MORE = (
    "its new owner or permissions could expose files in it that are not synced or belong to another user: "
    "move those out, or run chown and chmod on it by hand"
)


class Unsynced(Exception):
    """A directory may not get its new permissions yet. The text says what to do."""


class CommitDirectories:
    """Makes and removes the directories of one commit, and sets their attributes. Its methods raise OSError, Raced."""

    def __init__(
        self,
        swapper: Swapper,
        index: Index,
        batch: StagedBatch,
        directories: Directories,
        jobs: Mapping[TreePath, Job],
        ended: Callable[[], set[TreePath]],
        ignore: IgnoreMatcher,
        special: bool,
        unsynced: UnsyncedEntries,
    ) -> None:
        self._unsynced = unsynced
        self._swapper, self._beneath = swapper, swapper.beneath
        self._index = index
        self._batch = batch
        self._directories = directories
        self._ended = ended
        self._ignore = ignore
        self._special = special
        self._changing = [path for path, job in jobs.items() if job.entry.kind is Kind.DIR]
        self._inplace = InPlace(index, self._changing, {path: job.entry for path, job in jobs.items()})
        self._unclosed: dict[TreePath, tuple[Access, Access]] = {}
        """The directories that may yet admit a user whom they are to keep out: their new and former permissions."""
        self.suspended: dict[TreePath, Entry] = {}
        """The directories that wait for one of those, with their former attributes."""
        self._pending: dict[TreePath, Access] = {}
        """The permissions that those are to get."""
        self._narrowed: dict[TreePath, Access] = {}
        """The directories that `narrow` has changed, with their former permissions."""
        self._opened: dict[TreePath, Access] = {}
        """The directories that the commit has opened, with their former permissions."""

    def make(self, job: Job, directory: Checked, keep: Keep | None) -> None:
        """Make a directory, in place of what stands there.

        It gets its owner and mode in the staging area, before it gets its name. So nothing that a user puts at the name
        can get them (decision 47).
        """
        job.staged = self._batch.fresh_name()
        area = self._batch.at(job.path)
        made = make(job.entry, job.staged, area, self._beneath.system(job.path).xattrs)
        self._directories.hold(
            job.path, self._swapper.put(job.staged, area, name(job.path), directory, job.status, keep) or made
        )
        job.made = True

    def note_attributes(self, job: Job) -> None:
        """Read the extended attributes of a checked directory, so that `finish` undoes no later change. Raises Raced.

        Not if it gets another owner: what the old one sets, such as a default access list, must not outlast that.
        """
        if job.status is None or job.entry.kind is not Kind.DIR or job.status.st_uid != job.entry.uid:
            return
        xattrs, directory = self._beneath.system(job.path).xattrs, self._directories.get(job.path)
        there = xattrs.read(directory)
        is_known = any(one is not None and there == xattrs.kept(one.xattrs) for one in (job.before, job.entry))
        if not is_known and os.fstat(directory).st_ctime_ns != job.status.st_ctime_ns:
            raise Raced
        job.attributes = there

    def _give(self, job: Job, entry: Entry, directory: int) -> None:
        """Set attributes, and keep those that a user has set meanwhile. The next scan reports these."""
        xattrs = self._beneath.system(job.path).xattrs
        wanted = entry if job.attributes is None else xattrs.merged(entry, job.attributes, xattrs.read(directory))
        if wanted is None:
            raise Raced
        give_open(wanted, directory, xattrs)

    def narrow(self, job: Job) -> None:
        """Remove the permissions from an existing directory that it won't have, before anything is put into it.

        That is left to `finish` if it would refuse a user whom both its old and its new permissions admit.
        """
        xattrs = self._beneath.system(job.path).xattrs
        status, entry = job.status, xattrs.shown(job.entry)
        assert status is not None, "what is judged to stand was seen"
        mode, uid, gid = owner_of(status)
        former, wanted = Access.of(job.before or entry)._replace(mode=mode, uid=uid, gid=gid), Access.of(entry)
        if former == wanted:
            return
        now = next((step for step in _narrower(former, wanted) if _admits_common_users(step, former, wanted)), former)
        if now != wanted and lets_more_through(wanted, former):
            self._unclosed[job.path] = wanted, former  # a failure or a crash brings these back
        if now == former:
            return
        if not self._directories.leads(job.path):
            raise Raced
        directory = self._directories.get(job.path)
        if owner_of(os.fstat(directory)) != owner_of(status):
            raise Raced
        restrict(directory, now.mode, None if (now.uid, now.gid) == (uid, gid) else (now.uid, now.gid))
        if now.uid != uid:  # until now, the old owner could change the mode and the list
            final = dict(xattrs.kept(entry.xattrs)).get(ACCESS_ACL, b"")
            is_final = read_access(directory, xattrs).acl == final
            restrict(directory, now.mode if is_final else without_mask(now.mode, entry.mode, final), None)
        job.narrowed, self._narrowed[job.path] = os.fstat(directory), former

    def finish(self, job: Job, check: Callable[[], None]) -> bool:
        """Set the attributes of a directory, after everything is put into it. Raises Unsynced, too.

        ``check`` is called before the permissions of an existing directory change, and raises if they must not.
        Returns False if the new ones would admit a user whom a directory above has yet to keep out. It is then
        suspended: call again when those above are finished.
        """
        xattrs = self._beneath.system(job.path).xattrs
        entry = xattrs.shown(job.entry)
        if not self._directories.leads(job.path):
            raise Raced
        directory = self._directories.get(job.path)
        status, wanted = os.fstat(directory), (entry.mode, entry.uid, entry.gid)
        if job.made or job.status is None:
            if owner_of(status) != wanted:
                raise Raced
        elif owner_of(status) != owner_of(job.narrowed or job.status):
            raise Raced
        there = xattrs.read(directory)
        if owner_of(status) == wanted and there == xattrs.kept(entry.xattrs):
            set_time(directory, entry.mtime_ns)
            self._unclosed.pop(job.path, None)
            return True
        if job.made:
            raise Raced
        assert job.status is not None, "what was not made was seen"
        mode, uid, gid = owner_of(job.status)
        before = msgspec.structs.replace(entry, mode=mode, uid=uid, gid=gid, xattrs=xattrs.seen(there, entry.xattrs))
        is_suspended, before = job.path in self.suspended, self.suspended.get(job.path, before)
        is_opened = lets_more_through(Access.of(before), Access.of(entry))
        try:
            if not is_suspended:
                check()
                is_safe = self._inplace.directory(entry, before) or is_same_directory(job, directory)
                if not is_safe and self._holds_more(job, directory):
                    raise Unsynced(_HOLDS_MORE)
                if is_opened:
                    self._protect_unsynced(before, entry)
            widens = is_opened or grants_more(Access.of(before), Access.of(entry))
            above = self._exposed_by(job.path, Access.of(entry)) if widens else None
            if above is not None and not self._is_awaited(before, entry):
                if is_suspended:
                    raise Unsynced(f"its wider permissions wait until {display_path(above)} has its stricter ones")
                self.suspended[job.path] = before
                self._pending[job.path] = Access.of(entry)
                return False
            self._give(job, entry, directory)
        except Raced, Unsynced, OSError, ValueError, OverflowError:
            with contextlib.suppress(OSError):  # a scan would take what `narrow` has left for a user's change
                is_as_left = (owner_of(os.fstat(directory)), xattrs.read(directory)) == (owner_of(status), there)
                if is_as_left and job.narrowed is not None and not self._would_expose(before):
                    give_open(before, directory, xattrs)
            raise
        self._unclosed.pop(job.path, None)
        if is_opened:
            self._opened[job.path] = Access.of(before)
        return True

    def _protect_unsynced(self, old: Entry, new: Entry) -> None:
        """Keep an opening from showing what only this host has. A directory above does the same when it opens."""
        above = frozenset(self._narrowed.get(path) or self._access(path) for path in ancestors(new.path))
        self._unsynced.protect(Opening(old, new, above), self._placed, self._pending)

    @cached_property
    def _placed(self) -> set[TreePath]:
        """The commit's directories, and the files that it has put in place before it finishes those."""
        return self._ended().union(self._changing)

    def _access(self, path: TreePath) -> Access:
        return read_access(self._directories.get(path), self._beneath.system(path).xattrs)

    def _exposed_by(self, path: TreePath, access: Access) -> TreePath | None:
        """A directory above that still lets a user get to these permissions, and is to keep him out."""
        for above in ancestors(path) if self._unclosed else ():
            if (both := self._unclosed.get(above)) and opened_level(both[:1], both[1:], access) is not None:
                return above
        return None

    def _is_awaited(self, before: Entry, entry: Entry) -> bool:
        """Whether a directory takes a right away that one above would give to a further user. Then it goes first."""
        old, changing = Access.of(before), filter(None, map(self._unclosed.get, ancestors(entry.path)))
        is_shown = any(opened_level([former], [new], old) is not None for new, former in changing)
        return is_shown and lets_more_through(Access.of(entry), old)

    def _would_expose(self, before: Entry) -> bool:
        """Whether a directory's former permissions would admit a user whom the commit has let into one above."""
        above = list(ancestors(before.path))
        if self._opened.keys().isdisjoint(above):
            return False
        now = [self._access(one) for one in above]
        former = [self._opened.get(one, access) for one, access in zip(above, now, strict=True)]
        return opened_level(former, now, Access.of(before)) is not None

    def _holds_more(self, job: Job, directory: int) -> bool:
        """Whether a directory holds anything that the index lacks or that isn't its new owner's. What this commit put
        there doesn't count.

        If the directory was closed to others, this covers all levels, since all of it becomes visible. Raises Raced if
        a file directly in it isn't the one that the index knows: a user may have exchanged the directory to have
        another one opened.
        """
        ended, status = self._ended().union(self.suspended), job.status
        closed = status is not None and status.st_mode & FOR_ALL != FOR_ALL
        owner = job.entry.uid if closed and status is not None and status.st_uid != job.entry.uid else None
        for child, found, known in self._children(job.path, directory):
            if child in ended and not stat.S_ISDIR(found.st_mode):
                continue
            is_anothers = owner not in (None, found.st_uid) and not self._is_confined(child)
            if child not in ended and (known is None or is_anothers):
                return True
            is_changed = not stat.S_ISDIR(found.st_mode) and not _is_known(found, known)
            if is_changed and (closed or not _is_same_file(name(child), directory, known or b"")):
                raise Raced
            below = self._descendants(child, found) if closed and stat.S_ISDIR(found.st_mode) else ()
            if any(path not in ended and not _is_known(seen, indexed) for path, seen, indexed in below):
                return True
        return False

    def _is_confined(self, path: TreePath) -> bool:
        entry = self._index.entry(path)
        return entry is not None and entry.found and was_confined(entry, None)

    def _descendants(self, path: TreePath, seen: os.stat_result) -> Iterator[_Child]:
        """As `_children`, at any depth."""
        waiting = [(path, seen)]
        while waiting:
            path, seen = waiting.pop()
            with opened(self._beneath.open(path, DIRECTORY)) as fd:
                if not same_thing(os.fstat(fd), seen):
                    raise Raced
                children = list(self._children(path, fd))
            waiting += (child[:2] for child in children if stat.S_ISDIR(child[1].st_mode))
            yield from children

    def _children(self, path: TreePath, directory: int) -> Iterator[_Child]:
        """The children of a directory with their status and the signature in the index (None if it has none)."""
        known, prefix = self._index.children(path), path + b"/" if path else b""
        tops = {system.top: system.fd for system in self._beneath.systems}
        for base in map(os.fsencode, os.listdir(rewound(directory))):
            child = TreePath(prefix + base)
            yield child, os.fstat(tops[child]) if child in tops else stat_beneath(directory, base), known.get(child)

    def remove(self, job: Job, directory: int) -> bool:
        """Remove a directory, with what is expendable in it. Returns False if anything else is in it."""
        try:
            try:
                os.rmdir(name(job.path), dir_fd=directory)
            except OSError as error:
                if error.errno not in NOT_EMPTY or not self._cleared(job):
                    raise
                os.rmdir(name(job.path), dir_fd=directory)
        except OSError as error:
            if error.errno not in NOT_EMPTY:
                raise
            return False
        self._directories.forget(job.path)
        return True

    def _cleared(self, job: Job) -> bool:
        """Remove what is left in a directory, if all of it is expendable. Returns whether that was done."""
        if self._beneath.holds_closed(job.path):
            return False
        spare = self._batch.fresh_name(), self._batch.at(job.path)
        return clear(self._swapper, job.path, self._directories.get(job.path), self._ignore, spare)

    def why_not_empty(self, job: Job) -> str | None:
        """Why a directory keeps what is in it; None if a scan would report that, so that the path counts as changed."""
        if self._beneath.holds_closed(job.path):
            return "a file system is, or was, mounted below it: see l2sync status"
        reason = ONLY_IGNORED
        with os.scandir(rewound(self._directories.get(job.path))) as listing:
            for item in listing:
                child = TreePath(job.path + b"/" + os.fsencode(item.name))
                if kind_of(item.stat(follow_symlinks=False), self._special) and not self._ignore(child, item.is_dir()):
                    return None
                if self._ignore.exclude(child) or not self._ignore(child, item.is_dir()):
                    reason = "the directory contains excluded or special files that are not synced"
        return reason


def _is_known(found: os.stat_result, known: bytes | None) -> bool:
    """Whether what was found is what the index knows. A directory only has to be in the index."""
    if known is None or stat.S_ISDIR(found.st_mode):
        return known is not None
    return without_ctime(signature(found)) == without_ctime(known)


def _is_same_file(child: bytes, directory: int, known: bytes) -> bool:
    """Whether a file has the inode, mode and owner of a signature, as a log has that is being written."""
    with FileHandle(child, directory) as held:
        is_alike = held.status.st_nlink == 1 and owner_of(held.status) == signed_owner(known)
        return is_alike and is_same_inode(held.fd, known)


def _narrower(former: Access, wanted: Access) -> Iterator[Access]:
    """The permissions that a directory may have during a commit, the narrowest first.

    If it becomes root's, the owner may change now, since the old owner could change the mode. So may the group, unless
    that gives its members a right.
    """
    kept = narrowed(former.mode, wanted.mode, (former.uid, former.gid) != (wanted.uid, wanted.gid), former.acl)
    modes = [kept]
    if former.acl and former.acl != wanted.acl:
        modes.insert(0, without_mask(kept, former.mode, former.acl))
    for mode in modes:
        now = former._replace(mode=mode)
        if wanted.uid in (0, os.geteuid()):
            seized = now._replace(uid=wanted.uid)
            if not grants_more(seized, regrouped := seized._replace(gid=wanted.gid)):
                yield regrouped
            yield seized
        yield now


def _admits_common_users(interim: Access, former: Access, wanted: Access) -> bool:
    """Whether interim permissions take something away, but no right that both the former and the wanted ones give."""
    bits = os.R_OK, os.W_OK, os.X_OK
    refuses = any(lets_in_more(frozenset({(former, bit), (wanted, bit)}), (interim, bit)) for bit in bits)
    return not refuses and (grants_more(interim, former) or bool(interim.mode & ~former.mode & stat.S_ISVTX))
