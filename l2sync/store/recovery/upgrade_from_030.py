"""The migration of what release 0.3.0 left of its search for mounts that /proc doesn't show (decision 142).

It kept each old file until nothing referred to it, and its content was compared. For that it had:

- the index's table `former_rows`, with the entries of the old files that were not compared yet;
- `.l2sync/settled`, with the time before which all kept versions were compared;
- *pins*: directories `.l2sync/retired/probe-*`, which list the old files that something may still refer to;
- *annexes*: directories in the tree, with the old files of a nested subvolume.

An old file that is pinned, is in an annex or lacks its recorded content goes to `.l2sync/aside/unverified-*`.
Users may have written to all of these after a `chown -R`, so they only decide what is kept.
"""

from __future__ import annotations

import errno
import os
import re
import secrets
import sqlite3
import stat
import struct
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial

import msgspec

from l2sync.base.display_path import display_path
from l2sync.modtree import Entry, InvalidPath, TreePath, child_path, expand, name, parent, tree_path, unpack_entry
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import seize, set_time
from l2sync.store.fs.holdings import read_again
from l2sync.store.fs.openat import DIRECTORY, RENAME_NOREPLACE, open_beneath, rename_beneath, rewound, stat_beneath
from l2sync.store.fs.stat import signed_inode
from l2sync.store.fs.transit import PREFIX, is_transit, remove_transit
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.history.versions import kept_versions
from l2sync.store.index.index import Index
from l2sync.store.private_area import RETIRED, RETIRED_AREA
from l2sync.store.root.ballast import with_ballast
from l2sync.store.scan.listing import names_in
from l2sync.store.staging.aside import ASIDE, carry, make_directories, open_directory

_UNVERIFIED = b"unverified-"
_SETTLED = b"settled"
_ANNEXES = "annexes"
"""The index's key of the annexes' inode numbers. They identify one that a user has renamed."""
_ANNEX = re.compile(re.escape(PREFIX) + rb"[0-9a-f]{16}\.annex")
_ANNEX_MODE = stat.S_ISVTX | 0o700
_PIN = re.compile(rb"probe-[0-9a-f]{16}")
_PIN_FILE = re.compile(rb"manifest|notes|member-(\d{1,20})")
_PIN_LINE = re.compile(rb"(?:\A|\0)(\d{1,20}) ([^\0]*)")
_ROWS = msgspec.msgpack.Decoder(list[tuple[bytes, bytes, bytes]])
"""Path, packed entry and signature of each file. An item without an entry has another meaning."""
_NOTE = msgspec.msgpack.Decoder(tuple[bytes, int, bytes])
"""Path, size and chunks of a pinned file."""
_MAX_READ = 64 << 20


@dataclass(slots=True)
class _Records:
    """What 0.3.0 has recorded of a whole tree. ``settled_ns``: None if it has recorded no time."""

    settled_ns: int | None
    annexes: set[int]
    entries: dict[int, list[Entry]] = field(default_factory=dict)
    """By inode number."""

    @property
    def exist(self) -> bool:
        return self.settled_ns is not None or bool(self.entries)


class UpgradeFrom030:
    """The migration of one tree. Its methods never raise OSError: the next start tries again what has failed."""

    def __init__(self, index: Index, is_ignored: Callable[[TreePath], bool]) -> None:
        self.warnings: tuple[str, ...] = ()
        """Sentences on the old files that are kept. Any thread."""
        self._index, self._is_ignored = index, is_ignored
        self._records: _Records | None = None
        self._place = ASIDE + b"/" + _UNVERIFIED + secrets.token_hex(4).encode()
        self._annexes: dict[TreePath, dict[TreePath, int]] = {}
        """For the top of each migrated file system: the annexes that are left in it, with their inode numbers."""
        self._warnings: dict[TreePath, list[str]] = {}
        """By the same key."""

    def migrate(self, beneath: Beneath) -> None:
        """Migrate the file systems that are new. Call this before old files are removed, and before a scan."""
        for system in beneath.systems:
            if system.top in self._annexes:
                continue
            if self._records is None:
                self._records = _read_records(self._index, beneath.home)
            records, annexes = self._records, dict[TreePath, int]()
            if records.exist or records.annexes:
                annexes = dict(self._find_annexes(system, records))
            self._annexes[system.top] = annexes
            self._remember_annexes()
            with suppress(OSError, sqlite3.OperationalError):
                with_ballast(system, partial(self._keep_doubtful, beneath, system, records))
                if records.exist and not system.nested:
                    _remove_records(self._index, system)
            self._check(system)

    def recheck(self, beneath: Beneath) -> None:
        """Remove the annexes that are no longer in use, and end the warnings whose files are gone."""
        for system in beneath.systems:
            if self._warnings.get(system.top):
                self._check(system)

    def _keep_doubtful(self, beneath: Beneath, system: System, records: _Records) -> None:
        """Keep the doubtful files in a private directory, and remove its pins. Raises OSError."""
        pinned = _read_pins(system)
        if not (records.exist or pinned):
            return
        with suppress(FileNotFoundError), open_directory(system, RETIRED_AREA) as area:
            for child in _children(area):
                if child.startswith(b"retired-") and not _is_verified(system, child, area, records, pinned):
                    inode = stat_beneath(area, child).st_ino
                    paths = (entry.path for entry in records.entries.get(inode, ()))
                    with self._open_place(system, pinned.get(inode) or next(paths, b"")) as place:
                        rename_beneath(child, area, child, place, RENAME_NOREPLACE)
        if not system.nested:
            self._keep_doubtful_versions(beneath, records, pinned)
        system.sync()
        with suppress(FileNotFoundError), open_directory(system, RETIRED_AREA) as area:
            for child in _remove_pins(area):  # a crash has left an old file in it
                with self._open_place(system) as place:
                    rename_beneath(child, area, child, place, RENAME_NOREPLACE)

    def _keep_doubtful_versions(self, beneath: Beneath, records: _Records, pinned: dict[int, bytes]) -> None:
        """Each gets a second name, so that `restore` still finds it, and its expiry loses nothing. Raises OSError."""
        for kept in list(kept_versions(beneath)):
            with open_directory(beneath.home, parent(kept.place)) as directory:
                inode = stat_beneath(directory, kept.id).st_ino
                is_recent = records.settled_ns is not None and kept.kept_ns >= records.settled_ns
                is_settled = not (is_recent or inode in pinned or inode in records.entries)
                if is_settled or _is_verified(beneath.home, kept.id, directory, records, pinned):
                    continue
                with self._open_place(beneath.home, kept.path) as place, suppress(FileExistsError):
                    _link_or_move(kept.id, directory, place)

    def _open_place(self, system: System, below: bytes = b"") -> AbstractContextManager[int]:
        """Make and open a directory for kept files. Raises OSError."""
        place = self._place + b"/" + below if below else self._place
        make_directories(system, place)
        return open_directory(system, place)

    def _find_annexes(self, system: System, records: _Records) -> Iterator[tuple[TreePath, int]]:
        """Walk a file system's directories. Yields the path below its top and the inode number of each annex."""
        waiting = [TreePath(b"")]
        while waiting:
            path = waiting.pop()
            with suppress(OSError), open_directory(system, path) as directory:
                status = os.fstat(directory)
                has_marks = status.st_ino in records.annexes and is_transit(PREFIX, status)
                if path and (_ANNEX.fullmatch(name(path)) or has_marks) and _has_area(directory):
                    yield _make_transit(system, path, directory), status.st_ino
                elif not system.is_private(status) and not (path and self._is_ignored(_in_tree(system, path))):
                    waiting += (child_path(path, child) for child, is_directory in names_in(directory) if is_directory)

    def _remember_annexes(self) -> None:
        """While any is left, each start has to find it again."""
        inodes = " ".join(str(inode) for annexes in self._annexes.values() for inode in annexes.values())
        if inodes != (self._index.meta(_ANNEXES) or ""):
            with suppress(sqlite3.OperationalError):  # a full disk
                self._index.set_meta(_ANNEXES, inodes)

    def _check(self, system: System) -> None:
        """Try to remove a file system's annexes, and renew its warnings."""
        warnings, annexes = list[str](), self._annexes[system.top]
        for path in list(annexes):
            try:
                with suppress(FileNotFoundError):  # scans clear it as any transit directory, also after a rename
                    self._remove_annex(system, path)
                del annexes[path]
            except OSError as error:
                reason = (
                    "a container or program uses one; restart that" if error.errno == errno.EBUSY else error.strerror
                )
                shown = display_path(_in_tree(system, path))
                warnings.append(f"{shown} has old files from 0.3.0 that can't move to .l2sync/aside yet: {reason}")
        self._remember_annexes()
        with suppress(OSError), open_directory(system, ASIDE) as aside:
            if any(child.startswith(_UNVERIFIED) for child in _children(aside)):
                shown = display_path(_in_tree(system, ASIDE + b"/" + _UNVERIFIED + b"*"))
                remedy = "if a container had one of them mounted, copy its changes; then remove these directories"
                warnings.append(f"old files from 0.3.0 are kept in {shown}; {remedy}")
        self._warnings[system.top] = warnings
        self.warnings = tuple(text for texts in self._warnings.values() for text in texts)

    def _remove_annex(self, system: System, path: TreePath) -> None:
        """Move an annex's files to the private directory, and remove it. Raises OSError."""
        with open_directory(system, path) as annex:
            if not is_transit(name(path), os.fstat(annex)):  # a user has put another directory there
                return
            with suppress(OSError), opened(open_beneath(annex, RETIRED, DIRECTORY)) as area:
                _remove_pins(area)
            for child in _children(annex):
                try:
                    os.rmdir(child, dir_fd=annex)
                except OSError:
                    with self._open_place(system, name(path).removeprefix(PREFIX)) as place:
                        carry(child, annex, child, place)
            with _parent_of(system, path):
                remove_transit(annex)


def _read_records(index: Index, home: System) -> _Records:
    digits = _read(home.private, _SETTLED)[:20]
    annexes = {int(word) for word in (index.meta(_ANNEXES) or "").split() if word.isdecimal()}
    records = _Records(int(digits) if digits.isdigit() else None, annexes)
    for (record,) in index.execute("SELECT record FROM former_rows").fetchall() if _has_table(index) else ():
        with suppress(ValueError, TypeError, struct.error):  # its files stay unverified
            for _, packed, signature in _ROWS.decode(record):
                if packed:
                    records.entries.setdefault(signed_inode(signature), []).append(unpack_entry(expand(packed))[0])
    return records


def _has_table(index: Index) -> bool:
    return index.execute("SELECT 1 FROM sqlite_master WHERE name='former_rows'").fetchone() is not None


def _remove_records(index: Index, home: System) -> None:
    """Without them, no later start migrates again, unless 0.3.0 has run. Raises OSError, sqlite3.Error."""
    with suppress(FileNotFoundError):
        os.unlink(_SETTLED, dir_fd=home.private)
    if _has_table(index):
        index.execute("DELETE FROM former_rows")


def _is_verified(system: System, child: bytes, directory: int, records: _Records, pinned: dict[int, bytes]) -> bool:
    """Whether an old file is known to hold no write through a mount. Raises OSError."""
    status = stat_beneath(directory, child)
    if status.st_ino in pinned:
        return False
    if not stat.S_ISREG(status.st_mode) or not status.st_size:
        return True
    for entry in records.entries.get(status.st_ino, ()):
        with suppress(OSError):
            read = read_again(child, directory, entry, system.xattrs, wait=False)
            if read is not None and read.chunks == entry.chunks:
                return True
    return False


def _link_or_move(child: bytes, directory: int, place: int) -> None:
    try:
        os.link(child, child, src_dir_fd=directory, dst_dir_fd=place, follow_symlinks=False)
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.ENOSYS, errno.EOPNOTSUPP):  # the file system has no hard links
            raise
        rename_beneath(child, directory, child, place, RENAME_NOREPLACE)


def _pin_directories(area: int) -> Iterator[int]:
    """Open the directories of all pins, inner ones first. A crash may have left a pin's files in its `inner`."""
    for pin in filter(_PIN.fullmatch, _children(area)):
        for path in (pin + b"/inner", pin):
            with suppress(OSError), opened(open_beneath(area, path, DIRECTORY)) as directory:
                yield directory


def _read_pins(system: System) -> dict[int, bytes]:
    """The inode numbers of the pinned files, each with its former path in the tree; empty if that is unknown."""
    pinned = dict[int, bytes]()
    with suppress(FileNotFoundError), open_directory(system, RETIRED_AREA) as area:
        for directory in _pin_directories(area):
            numbers = [match[1] for match in map(_PIN_FILE.fullmatch, _children(directory)) if match and match[1]]
            numbers += (number for number, _ in _PIN_LINE.findall(_read(directory, b"manifest")))
            for number in numbers:
                pinned.setdefault(int(number), b"")
            for number, note in _PIN_LINE.findall(_read(directory, b"notes")):
                with suppress(ValueError, InvalidPath):
                    pinned[int(number)] = tree_path(_NOTE.decode(bytes.fromhex(note.decode()))[0])
    return pinned


def _remove_pins(area: int) -> list[bytes]:
    """Remove the pins in an open directory. Returns those that hold something else. Raises OSError."""
    for directory in _pin_directories(area):
        for child in _children(directory):
            with suppress(OSError):
                (os.unlink if _PIN_FILE.fullmatch(child) else os.rmdir)(child, dir_fd=directory)
    for pin in filter(_PIN.fullmatch, _children(area)):
        with suppress(OSError):
            os.rmdir(pin, dir_fd=area)
    return list(filter(_PIN.fullmatch, _children(area)))


def _has_area(directory: int) -> bool:
    """Whether a directory looks like an annex. Another one may have got an annex's name or inode number."""
    return not {RETIRED, b"aside"}.isdisjoint(_children(directory))


def _make_transit(system: System, path: TreePath, annex: int) -> TreePath:
    """Give an open annex the owner, mode and name of a transit directory, which is never synced. Returns its path.

    Raises OSError, as in a read-only snapshot.
    """
    seize(annex, _ANNEX_MODE)
    if _ANNEX.fullmatch(name(path)):
        return path
    child = PREFIX + secrets.token_hex(8).encode() + b".annex"
    with _parent_of(system, path) as above:
        if os.path.samestat(stat_beneath(above, name(path)), os.fstat(annex)):
            rename_beneath(name(path), above, child, above, RENAME_NOREPLACE)
    return child_path(parent(path), child)


@contextmanager
def _parent_of(system: System, path: TreePath) -> Iterator[int]:
    """Open a path's directory, and restore its time afterwards: a scan would take a new one for a user's change."""
    with open_directory(system, parent(path)) as directory:
        before = os.fstat(directory)
        yield directory
        set_time(directory, before.st_mtime_ns)


def _in_tree(system: System, path: bytes) -> TreePath:
    return child_path(system.top, path)


def _children(directory: int) -> list[bytes]:
    return list(map(os.fsencode, os.listdir(rewound(directory))))


def _read(directory: int, child: bytes) -> bytes:
    """A file's content; empty if it can't be read."""
    with suppress(OSError), opened(open_beneath(directory, child, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW)) as fd:
        return os.read(fd, min(os.fstat(fd).st_size, _MAX_READ))
    return b""
