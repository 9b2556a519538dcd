"""Asks the kernel whether anything still refers to a file that has left the tree (decision 142).

A mount, a descriptor or a mapping pins the dentry by which it was made, and that pins its directory. inotify reports
the end of a removed directory only when nothing pins it. So a *probe* moves some files into a new directory, links them
back, and removes that directory. This finds the mounts that /proc doesn't show, and takes no privilege.

A probe that stays pinned is kept in `.l2sync/retired`. Its `manifest` names the files, and `outer` is the parent of the
removed directory `inner`. After a restart, `outer` becomes the next `inner`.
"""

from __future__ import annotations

import errno
import os
import random
import re
import secrets
import stat
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, suppress
from functools import cached_property
from typing import NamedTuple

from l2sync.modtree import TreePath, name, parent
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.libc import suppress_errno
from l2sync.store.fs.openat import DIRECTORY, RENAME_NOREPLACE, open_beneath, rename_beneath, rewound
from l2sync.store.fs.tree_root import System
from l2sync.store.fs.write_watch import FILES, Watch
from l2sync.store.private_area import RETIRED, RETIRED_AREA

MAX_FILES, MAX_BYTES = 32, 1 << 20
"""Of one probe, unless it has a single file. One reference holds back all of its files."""
_MAX_CHECKED = 256
"""Pinned files that are checked for writes at a time. A running program may pin its old libraries for months."""
_PROBE = re.compile(rb"probe-[0-9a-f]{16}")
_RECORD = re.compile(rb"(\d{1,20}) (\S+) (|\.l2sync/(?:retired|versions|aside)(?:/(?!\.\.(?:/|\Z))[^/]+)+)")
"""Inode, `Candidate.refuge` and place; a removed hard link has none. After a `chown -R`, a user may have written it."""
_MAX_MANIFEST = 1 << 20
_MANIFEST, _INNER, _OUTER, _CONTROL = b"manifest", b"inner", b"outer", b"control"
_FILE = os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_ABSENT = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENXIO)
_IMPOSSIBLE = (errno.EPERM, errno.ENOSYS, errno.EOPNOTSUPP, errno.EXDEV, errno.EMLINK, errno.ENOSPC, errno.EDQUOT)
"""There are no hard links, no watches or no space. Then the mount tables alone decide, or no old file could ever go."""
_watches: dict[tuple[int, int, bytes], Watch] = {}
"""Of the pinned probes of all trees, by device, inode and name."""
os.register_at_fork(after_in_child=_watches.clear)


class Candidate(NamedTuple):
    """A file in a private directory. ``refuge``: its name among the retired files, if it can't return to its place."""

    place: TreePath
    status: os.stat_result
    refuge: bytes


class _Record(NamedTuple):
    inode: int
    refuge: bytes
    place: bytes


class _Probe:
    """One probe's directory, which is open within a block. All methods raise OSError."""

    def __init__(self, system: System, child: bytes) -> None:
        self._system, self.name, self._fd = system, child, -1

    @classmethod
    def create(cls, system: System) -> _Probe:
        with suppress(FileExistsError):
            os.mkdir(RETIRED, 0o700, dir_fd=system.private)
        with opened(system.open(RETIRED_AREA, DIRECTORY)) as area:
            os.mkdir(child := b"probe-" + secrets.token_hex(8).encode(), 0o700, dir_fd=area)
        with cls(system, child) as probe:
            os.mkdir(_INNER, 0o700, dir_fd=probe._fd)
        return probe

    def __enter__(self) -> _Probe:
        self._fd = self._system.open(RETIRED_AREA + b"/" + self.name, DIRECTORY)
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self._fd)

    def note(self, records: Iterable[_Record]) -> None:
        """Append to the manifest. That sets its time, also without a record."""
        text = b"".join(b"%d %b %b\0" % record for record in records) or b"\0"
        with opened(os.open(_MANIFEST, os.O_WRONLY | os.O_CREAT | os.O_APPEND | _FILE, 0o600, dir_fd=self._fd)) as fd:
            if os.write(fd, text) < len(text):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def read(self) -> tuple[list[_Record], int]:
        """The manifest and its time (ns since 1970)."""
        with suppress_errno(*_ABSENT), opened(os.open(_MANIFEST, os.O_RDONLY | _FILE, dir_fd=self._fd)) as fd:
            if stat.S_ISREG((status := os.fstat(fd)).st_mode):
                *texts, _ = os.read(fd, min(status.st_size, _MAX_MANIFEST)).split(b"\0")
                found = filter(None, map(_RECORD.fullmatch, texts))
                return [_Record(int(one[1]), one[2], one[3]) for one in found], status.st_mtime_ns
        return [], 0

    def open_inner(self) -> int:
        """Open the directory through which the files pass."""
        return open_beneath(self._fd, _INNER, DIRECTORY)

    def recover(self, records: list[_Record]) -> None:
        """Empty `inner` of what a crash or an error has left there."""
        places = {one.refuge: TreePath(one.place) for one in records if one.place}
        with suppress(FileNotFoundError), opened(self.open_inner()) as inner:
            for child in map(os.fsencode, os.listdir(inner)):
                if child.startswith(b"."):  # NFS and FUSE give such a name to a removed file that is in use
                    continue
                if child not in places or not self._return(child, inner, places[child]):
                    with opened(self._system.open(RETIRED_AREA, DIRECTORY)) as area:
                        os.rename(child, child, src_dir_fd=inner, dst_dir_fd=area)

    def _return(self, child: bytes, inner: int, place: TreePath) -> bool:
        with suppress(FileNotFoundError), opened(self._system.open(parent(place), DIRECTORY)) as directory:
            try:
                rename_beneath(child, inner, name(place), directory, RENAME_NOREPLACE)
            except FileExistsError:
                if not os.path.samestat(os.lstat(child, dir_fd=inner), os.lstat(name(place), dir_fd=directory)):
                    return False
                os.unlink(child, dir_fd=inner)
            return True
        return False

    @property
    def is_watched(self) -> bool:
        """Whether it is known to be pinned still."""
        return self._key in _watches

    @cached_property
    def _key(self) -> tuple[int, int, bytes]:
        return self._system.device, os.fstat(self._fd).st_ino, self.name

    def is_pinned(self) -> bool:
        """Remove `inner`, and tell whether anything refers to a name that was removed from it."""
        with suppress_errno(*_IMPOSSIBLE):
            self._nest()
            with opened(open_beneath(self._fd, _OUTER, DIRECTORY)) as outer:
                try:
                    if (watch := _remove_watched(_INNER, outer)) is None:
                        return False
                except OSError as error:
                    if error.errno not in (errno.ENOTEMPTY, errno.EEXIST):
                        raise
                    return True
            _watches[self._key] = watch
            if self._reports_removals():
                return True
            FILES.remove(_watches.pop(self._key, watch))
        return False

    def _nest(self) -> None:
        """Bring `outer/inner` about, from any state that a crash may leave."""
        with suppress(FileExistsError):
            os.mkdir(_OUTER, 0o700, dir_fd=self._fd)
        with opened(open_beneath(self._fd, _OUTER, DIRECTORY)) as outer:
            with suppress(FileNotFoundError):
                os.rename(_INNER, _INNER, src_dir_fd=self._fd, dst_dir_fd=outer)
                return
            if os.listdir(outer):
                return
        os.rename(_OUTER, _INNER, src_dir_fd=self._fd, dst_dir_fd=self._fd)
        self._nest()

    def _reports_removals(self) -> bool:
        """Whether this file system reports the end of a directory that nothing pins."""
        with suppress(FileExistsError):
            os.mkdir(_CONTROL, 0o700, dir_fd=self._fd)
        if (watch := _remove_watched(_CONTROL, self._fd)) is not None:
            FILES.remove(watch)
        return watch is None

    def remove(self) -> None:
        """Remove the probe. Never a file of the tree: then this fails."""
        for child in map(os.fsencode, os.listdir(rewound(self._fd))):
            if child == _MANIFEST:
                os.unlink(child, dir_fd=self._fd)
                continue
            with suppress(FileNotFoundError), opened(open_beneath(self._fd, child, DIRECTORY)) as fd:
                os.rmdir(_INNER, dir_fd=fd)
            os.rmdir(child, dir_fd=self._fd)
        with opened(self._system.open(RETIRED_AREA, DIRECTORY)) as area:
            os.rmdir(self.name, dir_fd=area)


def _remove_watched(child: bytes, directory: int) -> Watch | None:
    """Remove a directory. Returns its watch, unless the kernel has released it. Raises OSError."""
    with opened(open_beneath(directory, child, DIRECTORY)) as fd:
        watch = FILES.add(fd) if FILES.budget else Watch()
    if watch.number < 0:
        raise OSError(errno.ENOSPC, "no inotify watch is left")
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


class _Earlier(NamedTuple):
    """What the kept probes say. ``released``: their names. ``probed_at``: by inode, when one of these was made (ns)."""

    pinned: set[int]
    pinned_places: set[bytes]
    released: list[bytes]
    released_places: set[bytes]
    probed_at: dict[int, int]


class References:
    """The references to the old files of one file system, as of the first question. Questions raise OSError."""

    def __init__(self, system: System) -> None:
        self._system = system

    @cached_property
    def _earlier(self) -> _Earlier:
        found = _Earlier(set(), set(), [], set(), {})
        try:
            with opened(self._system.open(RETIRED_AREA, DIRECTORY)) as area:
                children = list(filter(_PROBE.fullmatch, map(os.fsencode, os.listdir(area))))
        except FileNotFoundError:
            return found
        FILES.collect()
        for key, watch in _watches.copy().items():
            if watch.is_broken:
                _watches.pop(key, None)
                FILES.remove(watch)
        for child in children:
            with suppress_errno(*_ABSENT), _Probe(self._system, child) as probe:
                records, time_ns = probe.read()
                placed = [one for one in records if one.place]
                if _is_still_pinned(probe, records):
                    found.pinned.update(one.inode for one in records)
                    found.pinned_places.update(one.place for one in placed)
                elif placed:
                    found.released.append(child)
                    found.released_places.update(one.place for one in placed)
                    found.probed_at.update(dict.fromkeys((one.inode for one in placed), time_ns))
                else:
                    with suppress(OSError):
                        probe.remove()
        return found

    @property
    def places(self) -> set[bytes]:
        """The places of all files that the kept probes name."""
        return self._earlier.pinned_places | self._earlier.released_places

    @property
    def pinned_places(self) -> set[bytes]:
        """The places of the files that something may refer to."""
        return self._earlier.pinned_places

    @cached_property
    def postponed(self) -> set[bytes]:
        """The places of pinned files that need no check this time. Each is checked when it is released."""
        places = sorted(self._earlier.pinned_places)
        return set(random.sample(places, max(len(places) - _MAX_CHECKED, 0)))

    def is_pinned(self, status: os.stat_result) -> bool:
        """Whether an earlier probe has found that something may refer to a file, and that still holds."""
        return status.st_ino in self._earlier.pinned

    def was_changed(self, status: os.stat_result) -> bool:
        """Whether a file that has just been released got a new ctime while it was pinned."""
        return status.st_ctime_ns > self._earlier.probed_at.get(status.st_ino, status.st_ctime_ns)

    def forget_released(self) -> None:
        """Remove the probes that are no longer pinned, once all their files are checked. Never raises OSError."""
        with suppress(OSError):
            while self._earlier.released:
                with _Probe(self._system, self._earlier.released.pop()) as probe:
                    probe.remove()

    def unreferenced(self, candidates: Iterable[Candidate]) -> Iterator[tuple[TreePath, int]]:
        """Probe files. Yields place and open directory of those that are unchanged and that nothing refers to.

        Never raises OSError.
        """
        for group in _groups(candidates):
            with ExitStack() as stack:
                final = []
                with suppress(OSError):
                    above = {parent(one.place) for one in group}
                    fds = {path: stack.enter_context(opened(self._system.open(path, DIRECTORY))) for path in above}
                    if not self._probe(group, fds):
                        final = [one.place for one in group if _is_unchanged(one, fds[parent(one.place)])]
                yield from ((place, fds[parent(place)]) for place in final)

    def _probe(self, group: list[Candidate], directories: dict[TreePath, int]) -> bool:
        """Returns whether something refers to one of these files."""
        earlier, records = self._earlier, [_Record(one.status.st_ino, one.refuge, one.place) for one in group]
        with suppress_errno(*_IMPOSSIBLE), _Probe.create(self._system) as probe:
            try:
                with opened(probe.open_inner()) as inner:
                    probe.note(records)
                    for one in group:
                        _relink(name(one.place), directories[parent(one.place)], one.refuge, inner)
            except OSError as error:
                probe.recover(records)
                if error.errno not in _IMPOSSIBLE:
                    raise
            if probe.is_pinned():
                earlier.pinned.update(one.status.st_ino for one in group)
                earlier.pinned_places.update(one.place for one in group)
                with suppress(OSError):
                    probe.note(())
                return True
            probe.remove()
        return False


def _is_still_pinned(probe: _Probe, records: list[_Record]) -> bool:
    with suppress(OSError):
        if not probe.is_watched:
            probe.recover(records)
            return probe.is_pinned()
    return True


def _relink(child: bytes, directory: int, passing: bytes, inner: int) -> None:
    """Give a file a new dentry, and leave its old one in ``inner``, removed. Raises OSError."""
    os.rename(child, passing, src_dir_fd=directory, dst_dir_fd=inner)
    os.link(passing, child, src_dir_fd=inner, dst_dir_fd=directory, follow_symlinks=False)
    os.unlink(passing, dir_fd=inner)


def _is_unchanged(one: Candidate, directory: int) -> bool:
    """A mount may have written to it, and ended, just before the probe. Raises OSError."""
    now = os.lstat(name(one.place), dir_fd=directory)
    return (now.st_size, now.st_mtime_ns) == (one.status.st_size, one.status.st_mtime_ns)


def _groups(candidates: Iterable[Candidate]) -> Iterator[list[Candidate]]:
    group, size = list[Candidate](), 0
    for one in candidates:
        if group and (len(group) == MAX_FILES or size + one.status.st_size > MAX_BYTES):
            yield group
            group, size = [], 0
        group.append(one)
        size += one.status.st_size
    if group:
        yield group


class LinkRemover:
    """Removes retired names of files that have others. A later probe tells whether something refers to such a name."""

    def __init__(self, system: System) -> None:
        self._system = system
        self._probe: _Probe | None = None
        self._count = self._size = 0

    def remove(self, child: bytes, area: int, status: os.stat_result) -> None:
        """Raises OSError; then the name may be left."""
        self._count, self._size = self._count + 1, self._size + status.st_size
        with suppress_errno(*_IMPOSSIBLE):
            if self._probe is not None and self._count <= MAX_FILES and self._size <= MAX_BYTES:
                with suppress(FileNotFoundError):  # a sweep has made the probe meanwhile
                    _unlink_in(self._probe, child, area, status)
                    return
            self._probe, self._count, self._size = _Probe.create(self._system), 1, status.st_size
            _unlink_in(self._probe, child, area, status)
            return
        os.unlink(child, dir_fd=area)


def _unlink_in(probe: _Probe, child: bytes, area: int, status: os.stat_result) -> None:
    with probe, opened(probe.open_inner()) as inner:
        probe.note([_Record(status.st_ino, child, b"")])
        os.rename(child, child, src_dir_fd=area, dst_dir_fd=inner)
        os.unlink(child, dir_fd=inner)
