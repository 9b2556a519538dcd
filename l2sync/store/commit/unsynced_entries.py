"""Keeps another host's opening of a directory from showing what exists only on this host (decision 157)."""

from __future__ import annotations

import errno
import os
import stat
import time
from collections.abc import Iterator, Mapping
from typing import NamedTuple

import msgspec

from l2sync.base.display_path import display_path
from l2sync.base.time_units import SECOND
from l2sync.modtree import PRIVATE, Entry, TreePath, is_too_long, name, parent
from l2sync.modtree.acl import ACCESS_ACL, keeping_denials
from l2sync.modtree.opened_directory import NOT_OWNER, admits_owner
from l2sync.store.fs.access import Access, lets_in_more
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import FileHandle, same_thing
from l2sync.store.fs.holdings import is_already
from l2sync.store.fs.libc import suppress_errno
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import DIRECTORY, stat_beneath
from l2sync.store.fs.stat import kind_of, owner_of, signature
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.history.exposure import OPEN, lets_more_through, opened_level
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.index.index import Index
from l2sync.store.staging.swap import Raced

_WARNING_LIFETIME = 24 * 3600 * SECOND
_MAX_NAMED = 10


class Restrictions:
    """The unsynced entries that commits have restricted lately, for the status."""

    def __init__(self) -> None:
        self._named: tuple[str, ...] = ()
        self._count = self._expires_at = 0

    def note(self, path: TreePath, former_mode: int) -> None:
        """Remember one."""
        if (now := time.monotonic_ns()) >= self._expires_at:
            self._named, self._count = (), 0
        self._named = (f"{display_path(path)} (was {former_mode:04o})", *self._named)[:_MAX_NAMED]
        self._count, self._expires_at = self._count + 1, now + _WARNING_LIFETIME

    @property
    def warnings(self) -> tuple[str, ...]:
        """One warning that names the latest, or none. Any thread."""
        if time.monotonic_ns() >= self._expires_at:
            return ()
        more = f" and {self._count - _MAX_NAMED:,} more" if self._count > _MAX_NAMED else ""
        return (
            f"{', '.join(self._named)}{more}: not synced, and restricted because another host has opened a directory "
            "above: to share them, run chmod or chown on this host",
        )


class Opening(NamedTuple):
    """A directory's attributes before and after. ``others``: of the other directories on the way to an entry."""

    old: Entry
    new: Entry
    others: frozenset[Access]

    def shows(self, access: Access) -> bool:
        """Whether a user gets to an entry who did not."""
        before, now = ([Access.of(one), *self.others] for one in (self.old, self.new))
        return opened_level(before, now, access) is not None

    def exposes(self, access: Access) -> bool:
        """As `shows`, but the entry's owner counts as a member of its group, as for synced files."""
        owned = msgspec.structs.replace(self.new, uid=access.uid, gid=access.gid)
        is_private = not access.mode & NOT_OWNER and not admits_owner(self.old, self.new, owned)
        return not is_private and self.shows(access)

    def restricted(self, access: Access) -> Access | None:
        """An entry's permissions without those of others, the group or both, so that it stays hidden; None if not."""
        modes = (access.mode & ~bits for bits in (stat.S_IRWXO, stat.S_IRWXG, NOT_OWNER))
        narrower = (access._replace(mode=keeping_denials(mode, access.mode, access.acl)) for mode in modes)
        return next((one for one in narrower if not self.exposes(one)), None)

    def locks_out(self, access: Access, narrower: Access) -> bool:
        """Whether narrower permissions take a right that a user could use before the opening."""
        reach = frozenset((one, os.X_OK) for one in (Access.of(self.old), *self.others))
        return any(lets_in_more(reach | {(access, bit)}, (narrower, bit)) for bit in (os.R_OK, os.W_OK, os.X_OK))


class _Exposed(NamedTuple):
    """An unsynced entry that an opening would show. ``status`` is None for a skipped mount."""

    path: TreePath
    status: os.stat_result | None
    access: Access
    opening: Opening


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
        restrictions: Restrictions,
    ) -> None:
        self._beneath = beneath
        self._index = index
        self._directories = directories
        self._ignore = ignore
        self._special = special
        self._receive = receive
        self._restrictions = restrictions

    def protect(self, opening: Opening, placed: set[TreePath], pending: Mapping[TreePath, Access]) -> TreePath | None:
        """Restrict what an opening would show, or return a path for which it has to wait. Raises OSError, Raced.

        ``placed``: what the commit has put in place. ``pending``: the permissions that subdirectories are yet to get.
        """
        # A directory that fails to keep somebody out takes no new files.
        can_wait = not lets_more_through(Access.of(opening.new), Access.of(opening.old))
        planned = list[tuple[TreePath, os.stat_result, int]]()
        for path, status, access, way in self._exposed(opening, placed, pending):
            if status is None or (narrower := way.restricted(access)) is None or _is_shared(status):
                return path
            if can_wait and (way.locks_out(access, narrower) or self._is_still_received(path)):
                return path
            planned.append((path, status, narrower.mode))
        for path, status, mode in planned:
            self._restrict(path, status, mode)
        return None

    def _is_still_received(self, path: TreePath) -> bool:
        """Whether an ignored file came from other hosts. With another mode, it would take no more of their changes."""
        row = self._index.row(path)
        is_ignored = self._ignore(path, False) or self._ignore.any_above(path)
        return row is not None and row.alive and is_ignored and not self._ignore.exclude(path)

    def _restrict(self, path: TreePath, seen: os.stat_result, mode: int) -> None:
        with opened(self._beneath.open(parent(path), DIRECTORY)) as above, FileHandle(name(path), above) as held:
            _require_same(held.status, seen)
            # The count of its names holds only if this one wasn't removed meanwhile, which the ctime would show.
            if _is_shared(held.status) or not same_thing(stat_beneath(above, name(path)), held.status):
                raise Raced
            held.narrow(mode)
        self._restrictions.note(path, stat.S_IMODE(seen.st_mode))

    def _exposed(self, top: Opening, placed: set[TreePath], pending: Mapping[TreePath, Access]) -> Iterator[_Exposed]:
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
                        yield _Exposed(child, None, OPEN, opening)
                    elif child not in placed and self._is_unsynced(child, found, known.get(child), in_ignored):
                        if opening.exposes(access := self._access(child, fd, found)):
                            yield _Exposed(child, found, access, opening)
                    elif stat.S_ISDIR(found.st_mode):
                        access = pending.get(child) or self._access(child, fd, found)
                        waiting.append((child, found, opening._replace(others=opening.others | {access})))

    def _children(self, path: TreePath, directory: int) -> Iterator[tuple[TreePath, os.stat_result | None]]:
        """All but symbolic links and the agent's own directories. A skipped mount has no status."""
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
            return Access.read(system.fd, system.xattrs)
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
