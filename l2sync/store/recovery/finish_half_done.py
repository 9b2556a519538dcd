"""Finishes the half-done steps of an interrupted commit, because a scan would take them for a user's changes (decision
82).

Three steps of a commit can be left half done. Attributes are set one after the other. A directory is made before its
content, and gets its time afterwards. A file that moves has both names for a moment. Whatever isn't surely half done is
left alone, and the next scan reports it as a user's change.
"""

from __future__ import annotations

import contextlib
import os
import stat
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property

from l2sync.modtree import ROOT, Entry, Kind, Order, TreePath, ancestors, may_follow, name, parent
from l2sync.modtree.access import Access
from l2sync.modtree.acl import without_mask
from l2sync.modtree.opened_directory import relies_on
from l2sync.store.commit.in_place import InPlace
from l2sync.store.commit.unshare import part
from l2sync.store.fs.access import read_access
from l2sync.store.fs.file_handle import FileHandle, give_open, narrowed, same_thing, set_time
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import (
    kind_of,
    owner_of,
    same_content,
    signature,
    signed_inode,
    signed_mtime,
    without_ctime,
)
from l2sync.store.fs.xattrs import Attributes, Xattrs, access_list
from l2sync.store.history.exposure import grants_more, lets_more_through
from l2sync.store.index.index import Index, Row
from l2sync.store.staging.staging import StagedBatch
from l2sync.store.staging.swap import Raced, Swapper

_LABEL = "ending"


class Finishing:
    """Finishes the journaled entries that are half done."""

    def __init__(self, journaled: Iterable[Entry], index: Index, swapper: Swapper, directories: Directories) -> None:
        self._swapper, self._beneath = swapper, swapper.beneath
        self._directories = directories
        self._entries: dict[TreePath, Entry] = {}
        for entry in journaled:
            known = self._entries.get(entry.path)
            if known is None or may_follow(entry, known):
                self._entries[entry.path] = entry
        self._paths = sorted(self._entries)
        self._rows = index.rows(self._entries.keys() | {parent(path) for path in self._entries})
        self._inplace = InPlace(index, self._entries, self._entries)
        self._index = index
        self._batch: StagedBatch | None = None

    def run(self) -> None:
        """Finish them. What fails is left as it is, and the next scan reports it."""
        for step, order in ((self._end_move, self._paths[::-1]), (self._end_attributes, self._paths)):
            for path in order:
                with contextlib.suppress(OSError, ValueError, OverflowError, Raced):
                    step(self._entries[path])
        if self._batch is not None:
            self._batch.sync()
            self._batch.close()

    def restore_times(self, adopted: Mapping[TreePath, object], touched: Iterable[TreePath]) -> None:
        """Give the directories their old times back in which something was put in place, and the ``touched``."""
        for path in {parent(path) for path in adopted}.union(touched) - adopted.keys():
            row = self._rows.get(path)
            with contextlib.suppress(OSError):
                status = self._directories.stat(path)
                if status is not None and row is not None and row.alive and row.kind is Kind.DIR:
                    before = row.entry()
                    if owner_of(status) == self._own(before):
                        seen = signed_mtime(row.signature)
                        set_time(self._directories.get(path), before.mtime_ns if seen is None else seen)

    def _end_move(self, entry: Entry) -> None:
        """Finish a move.

        The inode has both names: the old name is removed, or, if it gets other content, the new one gets a copy.
        """
        row, status = self._rows.get(entry.path), self._directories.stat(entry.path)
        if status is None or row is None or not row.alive or not stat.S_ISREG(status.st_mode) or status.st_nlink < 2:
            return
        if without_ctime(signature(status)) != without_ctime(row.signature) or same_content(entry, row.entry()):
            return
        if row.entry().version.compare(entry.version) is not Order.BEFORE:
            return
        takers = [
            path for path in self._names_by_inode.get(status.st_ino, ()) if self._has_taken(path, entry.path, status)
        ]
        if not takers:
            return
        if entry.deleted:
            batch, directory = self._aside(), self._directories.holder(entry.path)
            self._swapper.take(name(entry.path), directory, batch.fresh_name(), batch.at(entry.path), status)
        else:
            for taker in takers:
                part(self._swapper, self._entries[taker], status.st_ino, self._aside(), self._directories)

    @cached_property
    def _names_by_inode(self) -> dict[int, list[TreePath]]:
        """The journaled files that have several names on disk."""
        found: dict[int, list[TreePath]] = {}
        for path, entry in self._entries.items():
            with contextlib.suppress(OSError):
                status = self._directories.stat(path) if entry.kind is Kind.FILE else None
                if status is not None and status.st_nlink > 1:
                    found.setdefault(status.st_ino, []).append(path)
        return found

    def _has_taken(self, path: TreePath, giver: TreePath, status: os.stat_result) -> bool:
        if path == giver or self._entries[path].kind is not Kind.FILE:
            return False
        with contextlib.suppress(OSError):
            found, row = self._directories.stat(path), self._rows.get(path)
            had = row is not None and row.alive and row.signature[:8] == status.st_ino.to_bytes(8, "big")
            return found is not None and os.path.samestat(found, status) and not had
        return False

    def _aside(self) -> StagedBatch:
        if self._batch is None:
            self._batch = StagedBatch(self._beneath, _LABEL)
        return self._batch

    def _end_attributes(self, entry: Entry) -> None:
        status = self._directories.stat(entry.path)
        row = self._rows.get(entry.path)
        if entry.deleted or status is None or kind_of(status) is not entry.kind:
            return
        before = row.entry() if row is not None and row.alive and row.kind is entry.kind else None
        if before is not None and not may_follow(entry, before):
            return
        if entry.kind is Kind.DIR:
            self._end_directory(entry, before, status)
        elif before is not None and row is not None and self._half_file(entry, before, row, status):
            if not self._inplace.file(before, entry) or status.st_nlink != self._names(before):
                return
            with FileHandle(name(entry.path), self._directories.holder(entry.path), status) as held:
                xattrs = self._beneath.system(entry.path).xattrs
                held.give(_merged(entry, before, held.attributes(xattrs), xattrs), xattrs)

    def _end_directory(self, entry: Entry, before: Entry | None, status: os.stat_result) -> None:
        """Finish a directory.

        If the batch made it, only its time may be missing. Else some attributes may still be the old ones. One that
        was to be opened gets them all back: only a commit can check what it would show.
        """
        xattrs = self._beneath.system(entry.path).xattrs
        self._directories.hold(entry.path, status)
        fd = self._directories.get(entry.path)
        if not same_thing(os.fstat(fd), status):
            return
        if before is None:
            if owner_of(status) == self._own(entry) and xattrs.read(fd) == xattrs.kept(entry.xattrs):
                set_time(fd, entry.mtime_ns)
        elif self._half(entry, before, status) and self._inplace.directory(entry, before):
            wanted = entry if self._may_complete(entry, before) else before
            if {wanted.uid, status.st_uid} != {before.uid} and not self._inplace.only_roots(entry.path):
                return  # the old owner may have put the new owner's directory there
            if wanted is entry or (owner_of(status) != self._own(before) and self._may_undo(entry, before)):
                give_open(_merged(wanted, before if wanted is entry else entry, xattrs.read(fd), xattrs), fd, xattrs)

    def _may_complete(self, entry: Entry, before: Entry) -> bool:
        """Whether a directory's change admits no new user, or has begun to: then the commit's checks had passed.

        One that grants any right also needs the directories above it to be closed.
        """
        old, new = Access.of(before), Access.of(entry)
        if lets_more_through(old, new) and not self._exceeds(before):
            return False
        return not (grants_more(old, new) and any(map(self._exceeds, self._above(entry.path))))

    def _may_undo(self, entry: Entry, before: Entry) -> bool:
        """Whether nothing that the commit has done, above a directory or below it, relies on its being narrower."""
        above = filter(None, (self._indexed(one.path) for one in self._above(entry.path)))
        first, end = (bisect_left(self._paths, entry.path + byte) for byte in (b"/", b"0"))  # "0" follows "/"
        below = filter(self._is_placed, map(self._entries.__getitem__, self._paths[first:end]))
        closes = lets_more_through(Access.of(entry), Access.of(before))
        is_relied_on = closes and any(relies_on(entry, self._indexed(one.path), one) for one in below)
        return not is_relied_on and not any(map(self._exceeds, above))

    def _is_placed(self, entry: Entry) -> bool:
        """Whether something new may stand at an entry's path. An old directory waits for those above it."""
        row, status = self._rows.get(entry.path), self._directories.stat(entry.path)
        if row is None or status is None:
            return status is not None
        return signature(status) != row.signature and not (row.kind is kind_of(status) is Kind.DIR)

    def _above(self, path: TreePath) -> Iterator[Entry]:
        return filter(None, map(self._entries.get, ancestors(path)))

    def _indexed(self, path: TreePath) -> Entry | None:
        row = self._rows.get(path)
        return row.entry() if row is not None and row.alive else None

    def _exceeds(self, entry: Entry) -> bool:
        """Whether a directory on disk admits a user whom this entry of it keeps out."""
        xattrs = self._beneath.system(entry.path).xattrs
        now = read_access(self._directories.get(entry.path), xattrs)
        return entry.kind is Kind.DIR and lets_more_through(Access.of(xattrs.shown(entry)), now)

    def _names(self, before: Entry) -> int:
        """The number of names that the inode of this entry has in the index."""
        label = before.link_group
        alike = (row.entry().look() == before.look() for row in self._index.labelled(label).values()) if label else ()
        return sum(alike) or 1

    def _half(self, entry: Entry, before: Entry, status: os.stat_result) -> bool:
        """Whether each attribute except the time is the old or the new one, and at least one shows that the change had
        begun.
        """
        if entry.path == ROOT:
            return False
        (mode, *owner), old, new = owner_of(status), self._own(before), self._own(entry)
        if (mode, *owner, status.st_mtime_ns) == (*old, before.mtime_ns):
            return False
        acl = access_list(before) or b""
        less = narrowed(old[0], new[0], old[1:] != new[1:], acl)
        unmasked = without_mask(less, old[0], acl)
        handed_over = without_mask(unmasked, new[0], access_list(entry) or b"")
        if mode not in (old[0], new[0], less, less & ~stat.S_IRWXG, unmasked, handed_over):
            return False
        return all(one in both for one, both in zip(owner, zip(old[1:], new[1:], strict=True), strict=True))

    def _half_file(self, entry: Entry, before: Entry, row: Row, status: os.stat_result) -> bool:
        same_bytes = same_content(entry, before) if entry.kind is Kind.FILE else entry.target == before.target
        same_inode = signed_inode(row.signature) == status.st_ino and status.st_size == (
            before.size if entry.kind is Kind.FILE else status.st_size
        )
        times = (before.mtime_ns, entry.mtime_ns)
        return same_bytes and same_inode and status.st_mtime_ns in times and self._half(entry, before, status)

    def _own(self, entry: Entry) -> tuple[int, int, int]:
        """Mode, user and group that the entry shows on this file system."""
        return self._beneath.system(entry.path).xattrs.shown(entry).mode, entry.uid, entry.gid


def _merged(wanted: Entry, other: Entry, there: Attributes, xattrs: Xattrs) -> Entry:
    """One end of a half-done change, with the extended attributes that a user has set since. Raises Raced.

    Not if the owner changes: what the old one sets, such as a default access list, must not outlast that.
    """
    if (found := wanted if wanted.uid != other.uid else xattrs.merged(wanted, other.xattrs, there)) is None:
        raise Raced
    return found
