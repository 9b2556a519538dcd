"""Annexes: private directories in the rename domains from which no rename reaches `.l2sync` (decision 142).

An old file needs a name until nothing refers to it, and in another Btrfs subvolume that name must be in the subvolume.
An annex is a transit directory at the top of its domain, so that it keeps no other directory from being removed. It has
the areas `retired` and `aside`, and is removed when they are empty: usually before its commit ends.
"""

from __future__ import annotations

import os
import re
import secrets
import sqlite3
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from weakref import WeakKeyDictionary, proxy

from l2sync.modtree import PRIVATE, TreePath, name, parent
from l2sync.store.fs.descriptor import Descriptor, opened
from l2sync.store.fs.file_handle import set_time
from l2sync.store.fs.openat import DIRECTORY, NOT_THERE, RENAME_NOREPLACE, open_beneath, rename_beneath, rewound
from l2sync.store.fs.transit import MODE, PREFIX, Transit, domain_of, has_transit_mode, remove_transit
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.index.index import Index
from l2sync.store.private_area import RETIRED
from l2sync.store.root.reclaim import seize_areas

_SUFFIX = b".annex"
NAME = re.compile(re.escape(PREFIX) + rb"[0-9a-f]{16}" + re.escape(_SUFFIX))
_AREAS = RETIRED, b"aside"
_OWN = b"retired-", b"probe-", b"mounted-", b"unverified-"
"""Begin the names that the agent gives in the areas."""
_KEY = "annexes"
"""The index's key of `Annexes._known`."""
_MAX_KNOWN = 256


class Annex(System):
    """One annex. It takes the place of `.l2sync` for the directory ``top``."""

    def __init__(self, home: System, path: TreePath, fd: int) -> None:
        super().__init__(parent(path), os.dup(fd))
        self.child, self.xattrs, self.private_inode = name(path), home.xattrs, os.fstat(fd).st_ino

    @property
    def private(self) -> int:
        return self.fd

    def path_of(self, place: bytes) -> bytes:
        return super().path_of(self.child + place.removeprefix(PRIVATE))

    def enter(self, beneath: Beneath) -> None:
        """Open it, and undo a `chown -R` or `chmod -R`. Raises OSError; FileNotFoundError if it has moved."""
        if self.fd < 0:
            with opened(beneath.open(self.path_of(PRIVATE), DIRECTORY)) as fd:
                if ((status := os.fstat(fd)).st_dev, status.st_ino) != (self.device, self.private_inode):
                    raise FileNotFoundError
                self.open_again(os.dup(fd))
        if not has_transit_mode(os.fstat(self.fd)):
            seize_areas(self.fd, MODE)

    def remove(self) -> bool:
        """Remove it, unless it holds an old file. Returns whether it is no annex any more. Raises OSError."""
        if _holds_old_files(self.fd):
            return False
        for area in _AREAS:
            with suppress(OSError):
                os.rmdir(area, dir_fd=self.fd)
        with suppress(FileNotFoundError), opened(os.open(b"..", DIRECTORY, dir_fd=self.fd)) as above, _time_kept(above):
            if not os.listdir(rewound(self.fd)):
                remove_transit(self.fd)
            elif os.path.samestat(os.lstat(self.child, dir_fd=above), os.fstat(self.fd)):
                # A person has put something there. Scans move that aside, as from any transit directory.
                rename_beneath(self.child, above, PREFIX + secrets.token_hex(8).encode(), above, RENAME_NOREPLACE)
        return True


class Annexes:
    """The annexes of one tree. Scans find those of earlier runs, and those that have moved."""

    def __init__(self, beneath: Beneath) -> None:
        self._beneath: Beneath = proxy(beneath)
        self._found: dict[tuple[int, int | None], Annex] = {}
        """By device and inode. A snapshot has a copy of each, under the same name."""
        self._known: dict[int | None, None] | None = None
        """The inodes of those that have outlasted an operation, oldest first. Users may change a name or a mode."""

    @property
    def is_empty(self) -> bool:
        """Whether none is known."""
        return not (self._found or self._known)

    def opened(self) -> list[Annex]:
        """Those that this operation has used."""
        return [annex for annex in self._found.values() if annex.fd >= 0]

    def all(self, device: int | None = None) -> list[Annex]:
        """Those that can be used now; all, or those of a device. They stay open until the end of the operation."""
        entered = []
        for key, annex in list(self._found.items()):
            try:
                if device in (None, annex.device):
                    annex.enter(self._beneath)
                    entered.append(annex)
            except OSError as error:
                if annex.fd < 0 and (isinstance(error, FileNotFoundError) or error.errno in NOT_THERE):
                    del self._found[key]
        return entered

    def has(self, child: bytes, status: os.stat_result) -> bool:
        """Whether a directory's child is an annex: two of name, mode and inode must say so."""
        is_known = status.st_ino in (self._known or ()) or (status.st_dev, status.st_ino) in self._found
        signs = is_known + bool(NAME.fullmatch(child)) + has_transit_mode(status)
        return stat.S_ISDIR(status.st_mode) and signs >= 2

    def adopt(self, path: TreePath, fd: int) -> bool:
        """Add an open directory, unless it is in a read-only snapshot. Returns False if it is no annex."""
        if not self.has(name(path), status := os.fstat(fd)):
            return False
        if not NAME.fullmatch(name(path)) and not _holds_old_files(fd):  # another directory has got its inode number
            self._forget(status.st_dev, status.st_ino)
            return False
        if os.access(b".", os.W_OK, dir_fd=fd, effective_ids=True):
            if (key := (status.st_dev, status.st_ino)) not in self._found:
                self._found[key] = Annex(self._beneath.home, path, fd)
            self._found[key].top, self._found[key].child = parent(path), name(path)
        return True

    def make_above(self, directory: int) -> Iterator[Annex]:
        """Make an annex for the files of an open directory and, if no rename reaches that, a nearer one.

        Raises OSError.
        """
        for above in (places := _places_above(self._beneath, directory)):
            try:
                with _time_kept(above):
                    transit = Transit(above, child := PREFIX + secrets.token_hex(8).encode() + _SUFFIX)
            except OSError:
                if above == places[-1]:
                    raise
                continue
            with opened(transit.fd):
                annex = Annex(self._beneath.home, _path_in(self._beneath, transit.fd) or TreePath(child), transit.fd)
            self._found[annex.device, annex.private_inode] = annex
            yield annex

    def remove_empty(self, among: list[Annex] | None = None) -> None:
        """Remove those without old files. Never raises OSError."""
        for annex in self.all() if among is None else among:
            with suppress(OSError):
                if annex.remove():
                    self._forget(annex.device, annex.private_inode)

    def _forget(self, device: int, inode: int | None) -> None:
        if (annex := self._found.pop((device, inode), None)) is not None:
            annex.close()
        (self._known or {}).pop(inode, None)

    def close(self) -> None:
        """Close all, until they are used again: they would keep their file systems from being unmounted."""
        for annex in self._found.values():
            annex.close()

    @contextmanager
    def operation(self, index: Index) -> Iterator[None]:
        """A block, after which the annexes that are left are closed, and in the index. Raises sqlite3.Error."""
        saved = index.meta(_KEY) or ""
        if self._known is None:
            self._known = dict.fromkeys(int(one) for one in saved.split() if one.isdecimal())
        try:
            yield
        finally:
            self.close()
        self._known |= dict.fromkeys(annex.private_inode for annex in self._found.values())
        if (text := " ".join(map(str, list(self._known)[-_MAX_KNOWN:]))) != saved:
            with suppress(sqlite3.OperationalError):  # a full disk; the next operation tries again
                index.set_meta(_KEY, text)


_annexes = WeakKeyDictionary[Beneath, Annexes]()


def annexes_of(beneath: Beneath) -> Annexes:
    """The annexes of a tree."""
    if (annexes := _annexes.get(beneath)) is None:
        annexes = _annexes[beneath] = Annexes(beneath)
        beneath.on_close.append(annexes.close)
    return annexes


def old_file_areas(beneath: Beneath) -> list[System]:
    """All that may hold old files: the tree's file systems and its annexes."""
    return [*beneath.systems, *annexes_of(beneath).all()]


def _holds_old_files(annex: int) -> bool:
    for area in _AREAS:
        with suppress(FileNotFoundError, NotADirectoryError), opened(open_beneath(annex, area, DIRECTORY)) as fd:
            if any(child.startswith(_OWN) for child in map(os.fsencode, os.listdir(fd))):
                return True
    return False


def _places_above(beneath: Beneath, directory: int) -> list[Descriptor]:
    """The top of an open directory's domain, and the nearest directory of the tree. Empty if it is not in the tree."""
    tops, domain = [os.fstat(system.fd) for system in beneath.systems], domain_of(directory)
    places, is_in_domain, at = list[Descriptor](), True, Descriptor(os.dup(directory))
    while not beneath.is_private(status := os.fstat(at)):
        is_in_domain = is_in_domain and domain_of(at) == domain
        if is_in_domain and not has_transit_mode(status):
            places = [at, *places[-1:]]
        if any(os.path.samestat(status, top) for top in tops):
            return places
        at = Descriptor(os.open(b"..", DIRECTORY, dir_fd=at))
        if os.path.samestat(os.fstat(at), status):
            break
    return []


@contextmanager
def _time_kept(directory: int) -> Iterator[None]:
    """A scan would take a new time for a user's change of the directory."""
    before = os.fstat(directory)
    yield
    with suppress(OSError):
        set_time(directory, before.st_mtime_ns)


def _path_in(beneath: Beneath, fd: int) -> TreePath | None:
    """The path of an open directory; None if it is too long. Then a scan has to find it."""
    with suppress(OSError):
        root, path = (os.readlink(b"/proc/self/fd/%d" % one) for one in (beneath.fd, fd))
        return TreePath(path.removeprefix(root.rstrip(b"/") + b"/"))
    return None
