"""Recycles the replaced copy of a large busy file as its next version, so that only changed chunks are written.

Two inodes take turns at the path, and each change is still one rename (decision 123). An inode is recycled only if no
process has it open, and if whoever could reach it while it stood in the tree may also reach the new version.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import secrets
import signal
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from l2sync.modtree import Entry, Kind, TreePath, ancestors
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.store.fs.descriptor import close_in_background, opened
from l2sync.store.fs.file_handle import seize
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.stat import signature, signed_inode
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.writers import current_test
from l2sync.store.index.index import Index
from l2sync.store.private_area import STAGING_AREA

MIN_SIZE = 64 << 20
"""Smaller files are copied (bytes)."""
MAX_FILES = 16
IDLE_NS = 60_000_000_000
"""A file has a spare only while its versions follow each other within this time."""
_SHARE_OF_FREE = 4
"""A spare takes at most this part of the free space."""
_OPEN = os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC


@dataclass(slots=True)
class _Placed:
    """A large file that a commit has put in place. ``spare``: the name of its predecessor in the staging area."""

    signature: bytes
    access: dict[TreePath, tuple[object, ...]]
    """The `_rights` of the file and of the directories above it."""
    at: int
    spare: bytes | None = None


class SpareFiles:
    """The spares of one tree, on its root's file system. Those that a crash leaves go with the staging area."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self._placed: dict[TreePath, _Placed] = {}
        self._beneath: Beneath | None = None
        self._unwanted: set[bytes] = set()
        """Spares that are yet to be removed: that fails while the root is closed."""

    def note_commit(self, beneath: Beneath, records: Sequence[tuple[Entry, bytes]], staged: Iterable[int]) -> None:
        """A commit is in the index. ``records``: its entries with their signatures. ``staged``: the inodes it made."""
        self.check_access(entry for entry, _ in records)
        large = [(entry, sig) for entry, sig in records if entry.size >= MIN_SIZE and entry.kind is Kind.FILE]
        made = set(staged) if large else ()
        for entry, sig in large:
            self._beneath, placed = beneath, self._placed.get(entry.path)
            if signed_inode(sig) not in made:
                self._forget([entry.path] if placed else [])
            elif placed is not None:
                placed.signature, placed.at = sig, time.monotonic_ns()
            elif len(self._placed) < MAX_FILES:
                above = (row.entry() for row in self._index.rows(ancestors(entry.path)).values())
                access = {one.path: _rights(one) for one in (*above, entry)}
                self._placed[entry.path] = _Placed(sig, access, time.monotonic_ns())

    def check_access(self, entries: Iterable[Entry]) -> None:
        """Forget the files whose rights, or those of a directory above, are changed by these entries.

        A user may hold an O_PATH descriptor, which no lease shows, from the time when he could reach the file.
        """
        if self._placed:
            watched = {path for placed in self._placed.values() for path in placed.access}
            known = PackedEntries.of(entries).unpacking_at(watched).exceptions
            now = {entry.path: _rights(entry) for entry in known if entry.path in watched}
            self._forget([path for path, one in self._placed.items() if one.access | now != now | one.access])

    def adopt(self, child: bytes, directory: int, status: os.stat_result) -> bool:
        """Move a replaced file out of an open directory, if it is worth keeping as a spare. Raises nothing."""
        placed = next((one for one in self._placed.values() if one.signature == signature(status)), None)
        if placed is None or placed.spare is not None or status.st_nlink > 1 or self._beneath is None:
            return False
        spare = b"spare." + secrets.token_hex(8).encode()
        with contextlib.suppress(OSError), opened(self._beneath.open(STAGING_AREA, DIRECTORY)) as area:
            space = os.fstatvfs(area)
            if status.st_blocks * 512 * _SHARE_OF_FREE <= space.f_bavail * space.f_frsize:
                os.rename(child, spare, src_dir_fd=directory, dst_dir_fd=area)
                placed.spare = spare
        return placed.spare is not None

    def take(self, entry: Entry, name: bytes, directory: int) -> bool:
        """Move the spare of an entry's path to ``name`` in an open directory, as a file of the agent alone.

        Returns False if there is none that may be used. Its content is unknown.
        Call `check_access` with the entries of its batch first.
        """
        placed = self._placed.get(entry.path)
        if placed is None or placed.spare is None or self._beneath is None:
            return False
        with contextlib.suppress(OSError), opened(self._beneath.open(STAGING_AREA, DIRECTORY)) as area:
            if _make_private(placed.spare, area, entry.size):
                os.rename(placed.spare, name, src_dir_fd=area, dst_dir_fd=directory)
                placed.spare = None
                return True
        self._remove(placed)
        return False

    def has(self, path: TreePath) -> bool:
        """Whether a path has a spare."""
        return path in self._placed and self._placed[path].spare is not None

    def expire(self, beneath: Beneath) -> None:
        """Remove the spares of files that have had no new version for `IDLE_NS`."""
        self._beneath = beneath
        oldest = time.monotonic_ns() - IDLE_NS
        self._forget([path for path, placed in self._placed.items() if placed.at <= oldest])
        self._remove_unwanted()

    def clear(self) -> None:
        """Remove all spares."""
        self._forget(list(self._placed))

    def _forget(self, paths: Iterable[TreePath]) -> None:
        for path in paths:
            self._remove(self._placed.pop(path))

    def _remove(self, placed: _Placed) -> None:
        if placed.spare is not None:
            self._unwanted.add(placed.spare)
            placed.spare = None
            self._remove_unwanted()

    def _remove_unwanted(self) -> None:
        if not self._unwanted or self._beneath is None:
            return
        with contextlib.suppress(OSError), opened(self._beneath.open(STAGING_AREA, DIRECTORY)) as area:
            while self._unwanted:
                spare = self._unwanted.pop()
                held = os.open(spare, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=area)
                try:
                    os.unlink(spare, dir_fd=area)
                finally:
                    close_in_background(held)


def _rights(entry: Entry) -> tuple[object, ...]:
    return entry.kind, entry.mode, entry.uid, entry.gid, entry.attributes


def _make_private(spare: bytes, area: int, size: int) -> bool:
    """Take a file from its owner, and give it a new size. Returns False if it has another name, or may be mapped.

    Raises OSError, with EAGAIN if a process has it open or mapped: only then the kernel refuses a write lease.
    """
    with opened(os.open(spare, _OPEN, dir_fd=area)) as fd:
        if os.fstat(fd).st_nlink > 1 or not current_test().exact:
            return False
        # As in `try_lease`: the default signal for a broken lease would end the process.
        fcntl.fcntl(fd, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        seize(fd)
        if fcntl.fcntl(fd, fcntl.F_GETLEASE) != fcntl.F_WRLCK or os.fstat(fd).st_nlink > 1:
            return False  # somebody has opened or linked it meanwhile, through /proc
        os.ftruncate(fd, size)
    return True
