"""Confines what exists only on this host, when another host opens a directory above it (decision 157)."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from l2sync.modtree import PRIVATE, Entry, Kind, TreePath, is_too_long, name, parent
from l2sync.modtree.access import OPEN, Access, opened_level
from l2sync.modtree.acl import ACCESS_ACL
from l2sync.modtree.permissions import SET_ID, confined, with_access
from l2sync.store.fs.access import read_access
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import FileHandle, same_thing, with_attributes
from l2sync.store.fs.holdings import is_already
from l2sync.store.fs.libc import suppress_errno
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import DIRECTORY, stat_beneath
from l2sync.store.fs.stat import kind_of, owner_of, signature
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.index.index import Index
from l2sync.store.staging.swap import Raced

from .confinements import Confinements

_Child = tuple[TreePath, os.stat_result | None]
"""A path with its status. A skipped mount has none."""


class Opening(NamedTuple):
    """A directory's attributes before and after. ``others``: of the other directories on the way to an entry."""

    old: Entry
    new: Entry
    others: frozenset[Access]

    def shows(self, access: Access, ignored: tuple[int, ...] = ()) -> bool:
        """Whether a user gets to an entry who did not, other than the ``ignored`` ones."""
        before, now = ([Access.of(one), *self.others] for one in (self.old, self.new))
        return opened_level(before, now, access, (os.geteuid(), *ignored)) is not None


class UnsyncedEntries:
    """What no scan sends: ignored and excluded paths, sockets, skipped mounts, the changes in a receive-only tree."""

    def __init__(
        self,
        beneath: Beneath,
        index: Index,
        directories: Directories,
        ignore: IgnoreMatcher,
        special: bool,
        receive: bool,
        confinements: Confinements,
    ) -> None:
        self._beneath = beneath
        self._index = index
        self._directories = directories
        self._ignore = ignore
        self._special = special
        self._receive = receive
        self._confinements = confinements

    def protect(self, opening: Opening, placed: set[TreePath], pending: Mapping[TreePath, Access]) -> None:
        """Confine what an opening would show. Raises OSError, Raced.

        ``placed``: what the commit has put in place. ``pending``: the permissions that subdirectories are yet to get.
        """
        for path, status in list(self._exposed(opening, placed, pending)):
            if status is None or _is_shared(status):
                self._confinements.note_shown(path)
            else:
                with suppress_errno(errno.ENOENT):  # the files of a cache come and go
                    self._confine(path, status, Access.of(opening.old))

    def _confine(self, path: TreePath, seen: os.stat_result, directory: Access) -> None:
        xattrs = self._beneath.system(path).xattrs
        with opened(self._beneath.open(parent(path), DIRECTORY)) as above, FileHandle(name(path), above) as held:
            _require_same(held.status, seen)
            # The count of its names holds only if this one wasn't removed meanwhile, which the ctime would show.
            if _is_shared(held.status) or not same_thing(stat_beneath(above, name(path)), held.status):
                raise Raced
            there = held.attributes(xattrs)
            is_directory = stat.S_ISDIR(held.status.st_mode)
            old = with_attributes(Entry(path, Kind.DIR if is_directory else Kind.FILE), held.status, there)
            if (narrower := confined(Access.of(old), directory)) == Access.of(old):
                return
            if not is_directory:  # a write may just have cleared them
                narrower = narrower._replace(mode=narrower.mode & ~SET_ID)
            held.give_rights(with_access(old, narrower), there, xattrs)
        self._confinements.note(old, narrower.gid)

    def _exposed(self, top: Opening, placed: set[TreePath], pending: Mapping[TreePath, Access]) -> Iterator[_Child]:
        """The topmost unsynced entries that gain a user. Directories that keep all new users out are not entered."""
        waiting = [(top.new.path, os.fstat(self._directories.get(top.new.path)), top)]
        while waiting:
            path, seen, opening = waiting.pop()
            if not opening.shows(OPEN):
                continue
            with opened(self._beneath.open(path, DIRECTORY)) as fd:
                if not same_thing(os.fstat(fd), seen):
                    raise Raced
                known = self._index.children(path)
                in_ignored = bool(path) and (self._ignore(path, True) or self._ignore.any_above(path))
                for child, found in self._children(path, fd):
                    if found is None:
                        yield child, None
                    elif child not in placed and self._is_unsynced(child, found, known.get(child), in_ignored):
                        with suppress_errno(errno.ENOENT):
                            if opening.shows(self._access(child, fd, found), ignored=(found.st_uid,)):
                                yield child, found
                    elif stat.S_ISDIR(found.st_mode):
                        access = pending.get(child) or self._access(child, fd, found)
                        waiting.append((child, found, opening._replace(others=opening.others | {access})))

    def _children(self, path: TreePath, directory: int) -> Iterator[_Child]:
        """All but symbolic links and the agent's own directories."""
        tops = {system.top: system.fd for system in self._beneath.systems}
        for base in map(os.fsencode, os.listdir(directory)):
            child = TreePath(path + b"/" + base if path else base)
            if child == PRIVATE or child in self._ignore.private:
                continue
            found = None
            try:
                with suppress_errno(errno.EXDEV):
                    found = os.fstat(tops[child]) if child in tops else stat_beneath(directory, base)
            except FileNotFoundError:
                continue
            if found is None or not stat.S_ISLNK(found.st_mode):
                yield child, found

    def _access(self, path: TreePath, directory: int, seen: os.stat_result) -> Access:
        if (system := self._beneath.system(path)).top == path:
            return read_access(system.fd, system.xattrs)
        acl = b""
        with FileHandle(name(path), directory) as held, suppress_errno(errno.ENODATA, errno.ENOTSUP):
            acl = os.getxattr(held.path, ACCESS_ACL)
        _require_same(held.status, seen)
        return Access(*owner_of(held.status), acl)

    def _is_unsynced(self, path: TreePath, found: os.stat_result, known: bytes | None, in_ignored: bool) -> bool:
        is_directory = stat.S_ISDIR(found.st_mode)
        if is_directory and known is not None:
            return False
        if in_ignored or self._ignore(path, is_directory) or is_too_long(path) or not kind_of(found, self._special):
            return True
        if not self._receive or signature(found) == known:
            return False
        entry = self._index.entry(path)
        return entry is None or entry.deleted or not is_already(entry, found, self._directories)


def _require_same(found: os.stat_result, seen: os.stat_result) -> None:
    """Raise Raced unless inode, mode and owners are those that were seen. A log may have grown meanwhile."""
    if not os.path.samestat(found, seen) or found.st_mode != seen.st_mode or owner_of(found) != owner_of(seen):
        raise Raced


def _is_shared(status: os.stat_result) -> bool:
    """Whether a file has another name, perhaps outside the tree, whose mode must stay (decision 47)."""
    return status.st_nlink > 1 and not stat.S_ISDIR(status.st_mode)
