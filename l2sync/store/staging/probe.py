"""A probe: a directory that shows whether anything still refers to some files that have left the tree (decision 142).

A mount, a descriptor or a mapping pins the dentry by which it was made, and that pins its directory. inotify reports
the end of a removed directory only when nothing pins it. So the files move into the probe's `inner` and are linked
back, and `inner` is removed. This finds the mounts that /proc doesn't show, and takes no privilege.

A pinned `inner` pins its probe. So if the watch is lost, as by a restart, the probe becomes the `inner` of a new one.
After a `chown -R`, users may have written to a probe: nothing in it is trusted.
"""

from __future__ import annotations

import errno
import os
import re
import secrets
import stat
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple
from weakref import WeakSet

from l2sync.modtree import TreePath, name, parent
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.libc import suppress_errno
from l2sync.store.fs.openat import DIRECTORY, RENAME_NOREPLACE, open_beneath, rename_beneath, rewound
from l2sync.store.fs.tree_root import System
from l2sync.store.fs.write_watch import FILES, Watch
from l2sync.store.private_area import RETIRED, RETIRED_AREA

NAME = re.compile(rb"probe-[0-9a-f]{16}")
ABSENT = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENXIO)
_RECORD = re.compile(rb"(\d{1,20}) (\S+) (|\.l2sync/(?:retired|versions|aside)(?:/(?!\.\.(?:/|\Z))[^/]+)+)")
_NOTE = re.compile(rb"(\d{1,20}) ((?:[0-9a-f]{2})*+)")
_MEMBER = re.compile(rb"member-(\d{1,20})")
_MANIFEST, _NOTES, _INNER, _CONTROL = b"manifest", b"notes", b"inner", b"control"
_BUSY = (b".nfs", b".fuse_hidden")
"""Begin the names that these file systems give to a removed file that is in use."""
_MAX_READ = 64 << 20
_MAX_CONTROLS = 16
"""A program such as find(1) may have one of them open."""
_FILE = os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_watches: dict[tuple[int, int, bytes], Watch] = {}
"""Of the pinned probes of all trees, by device, inode and name."""
os.register_at_fork(after_in_child=_watches.clear)
_reporting = WeakSet[System]()
"""The file systems on which inotify has reported the end of a directory."""


class NoWatch(OSError):
    """The kernel grants no inotify watch."""

    def __init__(self) -> None:
        super().__init__(errno.EAGAIN, "no inotify watch is left")


class Unsupported(OSError):
    """The file system lacks something that a probe needs."""

    def __init__(self, reason: str) -> None:
        super().__init__(errno.EOPNOTSUPP, reason)


class Record(NamedTuple):
    """A line of a probe's manifest.

    ``refuge``: the file's name in `inner`, and among the retired files if it can't return. ``place``: empty for a
    removed hard link.
    """

    inode: int
    refuge: bytes
    place: bytes


def drop_ended_watches() -> None:
    """Bring `Probe.is_watched` up to date."""
    FILES.collect()
    for key, watch in _watches.copy().items():
        if watch.is_broken:
            _watches.pop(key, None)
            FILES.remove(watch)


class Probe:
    """One probe in `.l2sync/retired`, which is open within a block. All methods raise OSError."""

    def __init__(self, system: System, child: bytes) -> None:
        self._system, self._name, self._fd = system, child, -1

    @classmethod
    def create(cls, system: System) -> Probe:
        """A new probe, ready for files."""
        with cls(system, _make_directory(system)) as probe:
            try:
                os.mkdir(_INNER, 0o700, dir_fd=probe._fd)
            except OSError:
                probe.remove()
                raise
        return probe

    def check_support(self) -> None:
        """Raise NoWatch or Unsupported if `is_pinned` could not tell. Call this before files enter."""
        FILES.remove(_watch(self._fd))
        if self._system not in _reporting and not self._reports_removals():
            raise Unsupported("inotify reports no removals on the file system")
        _reporting.add(self._system)

    def __enter__(self) -> Probe:
        self._fd = self._system.open(RETIRED_AREA + b"/" + self._name, DIRECTORY)
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self._fd)

    def open_inner(self) -> int:
        """Open the directory through which the files pass."""
        return open_beneath(self._fd, _INNER, DIRECTORY)

    def records(self) -> list[Record]:
        """The manifest, oldest first."""
        found = filter(None, map(_RECORD.fullmatch, self._read(_MANIFEST)))
        members = [Record(int(one[1]), b"-", b"") for one in self._members()]
        return members + [Record(int(one[1]), one[2], one[3]) for one in found]

    def _members(self) -> list[re.Match[bytes]]:
        children = os.listdir(rewound(self._fd))
        with suppress_errno(*ABSENT), opened(self.open_inner()) as inner:  # as in `_read`
            children += os.listdir(inner)
        return list(filter(None, map(_MEMBER.fullmatch, map(os.fsencode, children))))

    def add_records(self, records: list[Record]) -> None:
        """Append to the manifest.

        Without space for that, empty files name the inodes of retired files, which need no place to return to.
        """
        try:
            self._append(_MANIFEST, (b"%d %b %b" % record for record in records))
        except OSError as error:
            are_retired = all(not one.place or parent(TreePath(one.place)) == RETIRED_AREA for one in records)
            if error.errno not in (errno.ENOSPC, errno.EDQUOT) or not are_retired:
                raise
            for one in records:
                with suppress(FileExistsError):
                    os.mknod(b"member-%d" % one.inode, 0o600, dir_fd=self._fd)

    def notes(self) -> dict[int, bytes]:
        """The last note of each inode."""
        found = filter(None, map(_NOTE.fullmatch, self._read(_NOTES)))
        return {int(one[1]): bytes.fromhex(one[2].decode()) for one in found}

    def add_notes(self, notes: Mapping[int, bytes]) -> None:
        """Store some bytes for each of these inodes."""
        known = self.notes()
        if new := [b"%d %b" % (inode, one.hex().encode()) for inode, one in notes.items() if known.get(inode) != one]:
            self._append(_NOTES, new)

    def _read(self, child: bytes) -> list[bytes]:
        for path in (child, _INNER + b"/" + child):  # `renew` may have failed halfway
            with suppress_errno(*ABSENT), opened(open_beneath(self._fd, path, os.O_RDONLY | _FILE)) as fd:
                if stat.S_ISREG((status := os.fstat(fd)).st_mode):
                    return os.read(fd, min(status.st_size, _MAX_READ)).split(b"\0")[:-1]
        return []

    def _append(self, child: bytes, lines: Iterable[bytes]) -> None:
        text = b"".join(line + b"\0" for line in lines)
        with suppress_errno(*ABSENT), opened(self.open_inner()) as inner:  # as in `_read`
            rename_beneath(child, inner, child, self._fd, RENAME_NOREPLACE)
        with opened(os.open(child, os.O_WRONLY | os.O_CREAT | os.O_APPEND | _FILE, 0o600, dir_fd=self._fd)) as fd:
            if not stat.S_ISREG((status := os.fstat(fd)).st_mode) or status.st_nlink > 1:
                raise OSError(errno.EPERM, os.strerror(errno.EPERM))
            if os.write(fd, text) < len(text):
                os.ftruncate(fd, status.st_size)
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    @property
    def _key(self) -> tuple[int, int, bytes]:
        return self._system.device, os.fstat(self._fd).st_ino, self._name

    @property
    def is_watched(self) -> bool:
        """Whether it is known to be pinned still."""
        return self._key in _watches

    def renew(self) -> None:
        """Give the probe an empty `inner` that all its removed names pin, from any state that a crash may leave."""
        with suppress_errno(*ABSENT), opened(self.open_inner()) as inner:
            self._empty(inner)
            return
        with opened(self._system.open(RETIRED_AREA, DIRECTORY)) as area:
            fd = open_beneath(area, new := _make_directory(self._system), DIRECTORY)
            with opened(fd):
                os.rename(self._name, _INNER, src_dir_fd=area, dst_dir_fd=fd)
                os.dup2(fd, self._fd, inheritable=False)
                self._name = new
        with opened(self.open_inner()) as inner:
            self._empty(inner)

    def _empty(self, inner: int) -> None:
        for child in (_MANIFEST, _NOTES, *(one[0] for one in self._members())):
            with suppress(FileNotFoundError, FileExistsError):
                rename_beneath(child, inner, child, self._fd, RENAME_NOREPLACE)
        places = {one.refuge: TreePath(one.place) for one in self.records() if one.place}
        for child in map(os.fsencode, os.listdir(rewound(inner))):
            if not child.startswith(_BUSY) and not (child in places and self._return(child, inner, places[child])):
                self._evict(child, inner)

    def _return(self, child: bytes, inner: int, place: TreePath) -> bool:
        with suppress_errno(*ABSENT), opened(self._system.open(parent(place), DIRECTORY)) as directory:
            try:
                rename_beneath(child, inner, name(place), directory, RENAME_NOREPLACE)
            except FileExistsError:
                if not os.path.samestat(os.lstat(child, dir_fd=inner), os.lstat(name(place), dir_fd=directory)):
                    return False
                os.unlink(child, dir_fd=inner)
            return True
        return False

    def _evict(self, child: bytes, directory: int) -> None:
        """Move a child to the retired files. What is not named like one was made by a person, and stays there."""
        if child == _CONTROL:
            with suppress(OSError):
                return os.rmdir(child, dir_fd=directory)
        new = child if child.startswith(b"retired-") else b"found-" + secrets.token_hex(8).encode()
        with opened(self._system.open(RETIRED_AREA, DIRECTORY)) as area:
            return os.rename(child, new, src_dir_fd=directory, dst_dir_fd=area)

    def is_pinned(self) -> bool:
        """Remove `inner`, and tell whether anything refers to a name that was removed from it."""
        try:
            if (watch := _remove_watched(_INNER, self._fd)) is None:
                return False
        except OSError as error:
            if error.errno not in (errno.ENOTEMPTY, errno.EEXIST):
                raise
            return True
        _watches[self._key] = watch
        return True

    def _reports_removals(self) -> bool:
        """Whether this file system reports the end of a directory at all."""
        for _ in range(_MAX_CONTROLS):
            os.mkdir(_CONTROL, 0o700, dir_fd=self._fd)
            if (watch := _remove_watched(_CONTROL, self._fd)) is None:
                return True
            FILES.remove(watch)
        return False

    def remove(self) -> None:
        """Remove the probe."""
        with suppress_errno(*ABSENT), opened(self.open_inner()) as inner:
            self._empty(inner)
            os.rmdir(_INNER, dir_fd=self._fd)
        for child in map(os.fsencode, os.listdir(rewound(self._fd))):
            with suppress(IsADirectoryError):
                if child in (_MANIFEST, _NOTES) or _MEMBER.fullmatch(child):
                    os.unlink(child, dir_fd=self._fd)
                    continue
            self._evict(child, self._fd)
        with opened(self._system.open(RETIRED_AREA, DIRECTORY)) as area:
            os.rmdir(self._name, dir_fd=area)


def _make_directory(system: System) -> bytes:
    with suppress(FileExistsError):
        os.mkdir(RETIRED, 0o700, dir_fd=system.private)
    with opened(system.open(RETIRED_AREA, DIRECTORY)) as area:
        os.mkdir(child := b"probe-" + secrets.token_hex(8).encode(), 0o700, dir_fd=area)
    return child


def _watch(fd: int) -> Watch:
    if (watch := FILES.add(fd)).number < 0:
        raise NoWatch
    return watch


def _remove_watched(child: bytes, directory: int) -> Watch | None:
    """Remove a directory. Returns its watch, unless the kernel has released it. Raises OSError."""
    with opened(open_beneath(directory, child, DIRECTORY)) as fd:
        watch = _watch(fd)
    try:
        os.rmdir(child, dir_fd=directory)
    except BaseException:
        FILES.remove(watch)
        raise
    FILES.collect()
    if not watch.has_ended:
        return watch
    FILES.remove(watch)
    return None
