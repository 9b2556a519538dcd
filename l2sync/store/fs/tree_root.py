"""A tree's root and the file systems that belong to the tree, held open. Every access to the tree starts here."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from pathlib import Path

from l2sync.modtree import PRIVATE, ROOT, TreePath, ancestors, covers, leads_to_private
from l2sync.store.private_area import COPIES, check_private, refusal

from . import selinux
from .descriptor import Descriptor, opened
from .libc import file_system_type, is_fuse
from .mount_table import serving_user
from .openat import DIRECTORY, open_beneath, sync_file_system
from .timestamp_granularity import LONGEST_TICK_NS, may_be_coarse, measure_long_tick, tells_every_change
from .timestamp_range import TimestampRange
from .xattrs import Xattrs

_IN_PRIVATE = PRIVATE + b"/"
_BARRIER = b"barrier"
TMPFS_MAGIC = 0x01021994


class System:
    """One file system of a tree: the root's, or one that is mounted at ``top`` and belongs to the tree.

    Each has a private directory `.l2sync` of its own, at its top.
    """

    def __init__(self, top: TreePath, fd: int) -> None:
        """``fd``: descriptor of the directory at its top. It is closed with this object."""
        self.top = top
        self.fd: int = Descriptor(fd)
        status = os.fstat(fd)
        self.device = status.st_dev
        self._long_tick = None if may_be_coarse(status) else 0
        self._private = -1
        self.private_inode: int | None = None
        """Inode of the private directory that was open last. It identifies the directory if a user renames it."""
        self.times = TimestampRange(lambda: self.open(PRIVATE, DIRECTORY))

    @cached_property
    def xattrs(self) -> Xattrs:
        """The extended attributes that this file system can store, tested once in the private directory.

        Raises OSError.
        """
        with opened(self.open(PRIVATE, DIRECTORY)) as directory:
            return Xattrs.probe(directory, selinux.policy is not None)

    @cached_property
    def hides_writes(self) -> bool:
        """Whether a write through a memory mapping may change no time stamp: see `mapped_writes`."""
        return file_system_type(self.fd) in (TMPFS_MAGIC, 0)

    @cached_property
    def is_fuse(self) -> bool:
        """Whether this is FUSE, where each file needs an fsync of its own: see `sync_file_system`."""
        return is_fuse(self.fd)

    @cached_property
    def fine_times(self) -> bool:
        """Whether each change gives a file new times, tested once. Raises OSError."""
        with opened(self.open(PRIVATE, DIRECTORY)) as directory:
            return tells_every_change(directory)

    @property
    def long_tick(self) -> int:
        """The granularity of time stamps (ns), measured once; 0 if it is short enough to be waited out."""
        if self._long_tick is None:
            try:
                with opened(self.open(PRIVATE, DIRECTORY)) as directory:
                    self._long_tick = measure_long_tick(directory)
            except OSError:
                return LONGEST_TICK_NS
        return self._long_tick

    @cached_property
    def has_copy_area(self) -> bool:
        """Whether the private directory has a copy area: see `copy_area`. Whoever makes or removes it sets this."""
        try:
            os.stat(COPIES, dir_fd=self.private, follow_symlinks=False)
        except FileNotFoundError, PermissionError:  # there is no private directory, or it isn't the agent's
            return False
        return True

    @property
    def nested(self) -> bool:
        """Whether the file system is mounted within the tree."""
        return self.top != ROOT

    @property
    def private(self) -> int:
        """Descriptor of the private directory. It stays open after its first use, so a rename changes nothing (decision
        49).

        Raises NotOurs if it isn't the agent's alone, OSError.
        """
        if self._private < 0:
            self.hold(self.open_private())
        return self._private

    def open_private(self, child: bytes = PRIVATE) -> int:
        """Open the private directory, after checking that it belongs to the agent alone. Raises NotOurs, OSError."""
        try:
            fd = open_beneath(self.fd, child, DIRECTORY)  # never on another file system, which a user may serve
        except OSError as error:
            raise refusal(self.fd, child, error) from None
        try:
            check_private(fd, self.device)
        except BaseException:
            os.close(fd)
            raise
        return fd

    @property
    def held(self) -> int | None:
        """Descriptor of the private directory; None if it isn't open."""
        return self._private if self._private >= 0 else None

    def hold(self, private: int) -> None:
        """Use this open private directory from now on. The caller has checked it."""
        self._private = Descriptor(private)
        self.private_inode = os.fstat(private).st_ino
        vars(self).pop("has_copy_area", None)

    def only_look(self, elsewhere: int) -> None:
        """Leave no trace in the tree: use another open directory as the private one, and test nothing.

        The file system is assumed to store all attributes, except those that security modules manage.
        """
        self._private = Descriptor(elsewhere)
        self.xattrs, self.fine_times = Xattrs.all_kept(), True

    def let_go(self) -> None:
        """Close the private directory."""
        self._private = -1

    def is_private(self, status: os.stat_result) -> bool:
        """Whether this is the private directory, whatever its name."""
        return status.st_ino == self.private_inode and status.st_dev == self.device

    def open(self, path: bytes, flags: int, mode: int = 0) -> int:
        """Open a path below the top of this file system. Raises OSError."""
        if path == PRIVATE or path.startswith(_IN_PRIVATE):
            return open_beneath(self.private, path[len(_IN_PRIVATE) :], flags, mode)
        return open_beneath(self.fd, path, flags, mode)

    def open_again(self, fd: int) -> None:
        """Use a new descriptor of the same top directory."""
        self.fd = Descriptor(fd)

    def sync(self) -> None:
        """As `sync_file_system`. On FUSE, it also commits the journal of the file system beneath. Raises OSError.

        Many servers ignore the fsync of a directory. That of a new file commits all earlier renames and deletions.
        """
        sync_file_system(self.fd)
        if not self.is_fuse:
            return
        try:
            with suppress(FileNotFoundError):
                os.unlink(_BARRIER, dir_fd=self.private)
            barrier = open_beneath(self.private, _BARRIER, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        except OSError:
            return  # a full or read-only file system must still be scanned
        with opened(barrier):
            os.fsync(barrier)

    def close(self) -> None:
        """Close the file system. Later calls on this object fail with EBADF."""
        self.let_go()
        self.fd = -1


class Beneath:
    """A tree's root directory, held open. Every access to the tree starts here."""

    def __init__(self, root: Path) -> None:
        """Raises OSError: EACCES if a user's program serves the root (FUSE), since it could show anything, or never
        answer.
        """
        self.home = System(ROOT, _open_root(root))
        """The root's own file system."""
        self.identity = (self.home.device, os.fstat(self.home.fd).st_ino)
        self._tops: dict[TreePath, System] = {}
        self._closed: dict[TreePath, str] = {}
        self._above: frozenset[TreePath] = frozenset()
        self.renew: Callable[[], None] | None = None
        """What `subscribe` was given, for scans to call. None: nobody tracks the mounts below this root."""
        self.copies_aside = False
        """Whether new conflict copies go to the copy area."""
        self.has_unscanned_copy = False
        """Whether the area has a copy that only a scan of the whole tree finds, because no watcher reports it."""

    @property
    def fd(self) -> int:
        """Descriptor of the root."""
        return self.home.fd

    @property
    def systems(self) -> list[System]:
        """The file systems that belong to the tree, the root's first."""
        return [self.home, *self._tops.values()]

    @property
    def long_tick(self) -> int:
        """The longest `System.long_tick` of the tree's file systems."""
        return max(system.long_tick for system in self.systems) if self._tops else self.home.long_tick

    @property
    def has_fuse(self) -> bool:
        """Whether any of the tree's file systems is FUSE."""
        return any(system.is_fuse for system in self.systems) if self._tops else self.home.is_fuse

    def subscribe(self, renew: Callable[[], None]) -> None:
        """Have ``renew`` called during long scans, to read the mounts again. It replaces an earlier subscriber."""
        self.renew = renew

    def attach(self, tops: dict[TreePath, System], closed: dict[TreePath, str]) -> None:
        """Set what is mounted within the tree.

        ``tops`` belong to it; ``closed`` are places about which nothing can be said, with the reason.
        """
        self._tops, self._closed = tops, closed
        self._above = frozenset(above for path in closed for above in ancestors(path))

    @property
    def plain(self) -> bool:
        """Whether nothing is mounted within the tree, and no place is closed."""
        return not self._tops and not self._closed

    def place(self, path: bytes) -> tuple[System, bytes]:
        """The file system that ``path`` is on, and the path below its top.

        Raises OSError: EXDEV if the file system doesn't belong to the tree, EACCES in its private directory.
        """
        if self.plain:
            return self.home, path
        for top in (TreePath(path), *ancestors(TreePath(path))):
            if (why := self._closed.get(top)) is not None:
                raise OSError(errno.EXDEV, why, os.fsdecode(path))
            if (system := self._tops.get(top)) is not None:
                rest = path[len(top) + 1 :]
                if leads_to_private(rest):
                    raise OSError(errno.EACCES, "the agent's own directory on a mounted file system", os.fsdecode(path))
                return system, rest
        return self.home, path

    def system(self, path: bytes) -> System:
        """The file system that ``path`` is on. Raises OSError as `place` does."""
        return self.place(path)[0]

    def leads_to_private(self, path: TreePath) -> bool:
        """Whether ``path`` is, by its name, in a private directory of the tree."""
        if leads_to_private(path):
            return True
        return any(covers(top, path) and leads_to_private(path[len(top) + 1 :]) for top in self._tops)

    def is_private(self, status: os.stat_result) -> bool:
        """Whether this is one of the tree's private directories, whatever its name."""
        return any(system.is_private(status) for system in self.systems)

    def top_status(self, path: TreePath) -> os.stat_result | None:
        """The status of the top of the file system mounted at ``path``; None if none is.

        Raises OSError as `place` does.
        """
        system, rest = self.place(path)
        return None if rest else os.fstat(system.fd)

    def out_of_sight(self, path: TreePath) -> bool:
        """Whether ``path`` must not be reported as deleted, because it, or something below it, is closed."""
        return path in self._above or self.closed(path)

    def holds_closed(self, path: TreePath) -> bool:
        """Whether there is a closed place below ``path``."""
        return path in self._above

    def closed(self, path: TreePath) -> bool:
        """Whether ``path`` is in a closed place."""
        return bool(self._closed) and any(place in self._closed for place in (path, *ancestors(path)))

    def open(self, path: bytes, flags: int, mode: int = 0) -> int:
        """Open a path of the tree. Raises OSError."""
        system, rest = self.place(path)
        return system.open(rest, flags, mode)

    def sync(self) -> None:
        """Sync the tree's file systems. That misses files on FUSE: see `fsync.sync_tree`. Raises OSError."""
        for system in self.systems:
            system.sync()

    def close(self) -> None:
        """Close the root. Later calls on this object fail with EBADF."""
        self.home.close()


def _open_root(root: Path) -> int:
    # O_PATH, because that doesn't ask a program that serves the file system.
    with opened(os.open(root, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)) as place:
        if user := serving_user(place):
            raise OSError(errno.EACCES, f"a program of user {user} serves it (FUSE)")
        return os.open(b".", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC, dir_fd=place)
