"""Tells which of the files that have left the tree anything still refers to, by probes (decision 142)."""

from __future__ import annotations

import errno
import os
import random
import threading
from collections import defaultdict
from collections.abc import Iterable, Iterator, KeysView, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import NamedTuple

from l2sync.modtree import TreePath, name, parent
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.libc import suppress_errno
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.tree_root import System
from l2sync.store.private_area import RETIRED_AREA
from l2sync.store.root.ballast import with_ballast

from .probe import ABSENT, NAME, Probe, Record, Unsupported, drop_ended_watches
from .stuck_files import stuck_files

MAX_FILES, MAX_BYTES = 32, 1 << 20
"""Of one probe, unless it has a single file. One reference holds back all of its files."""
_MAX_CHECKED = 256
"""Pinned or stuck files that are checked at a time. A running program may pin its old libraries for months."""
_NO_LINKS = (errno.EPERM, errno.ENOSYS, errno.EOPNOTSUPP)
_locks: dict[int, threading.Lock] = {}
os.register_at_fork(after_in_child=_locks.clear)


def relink_lock(system: System) -> threading.Lock:
    """Held while a probe keeps a file of this file system from its place. Other threads list directories under it."""
    return _locks.setdefault(system.device, threading.Lock())


class Candidate(NamedTuple):
    """A file in a private directory. ``refuge``: its name among the retired files, if it can't return to its place."""

    place: TreePath
    status: os.stat_result
    refuge: bytes


@dataclass(slots=True)
class _Probed:
    """What some probes say of their files."""

    by_inode: dict[int, Probe] = field(default_factory=dict)
    by_place: dict[bytes, Probe] = field(default_factory=dict)
    inodes: dict[bytes, int] = field(default_factory=dict)
    """By place."""

    def add(self, probe: Probe, records: Iterable[Record]) -> None:
        for one in records:
            if one.place or one.inode not in self.by_inode:  # the probe of its last name has its note
                self.by_inode[one.inode] = probe
            if one.place:
                self.by_place[one.place], self.inodes[one.place] = probe, one.inode


class _Kept(NamedTuple):
    pinned: _Probed
    released: _Probed


class References:
    """The references to the old files of one file system, as of the first question. Questions raise OSError."""

    def __init__(self, system: System) -> None:
        self._system, self._stuck = system, stuck_files(system)
        self._unfinished: set[Probe | None] = set()
        self._notes: dict[Probe, dict[int, bytes]] = {}

    @cached_property
    def _kept(self) -> _Kept:
        kept, children = _Kept(_Probed(), _Probed()), []
        with suppress(FileNotFoundError), opened(self._system.open(RETIRED_AREA, DIRECTORY)) as area:
            children = list(filter(NAME.fullmatch, map(os.fsencode, os.listdir(area))))
        if children:
            drop_ended_watches()
        for child in children:
            with suppress_errno(*ABSENT), Probe(self._system, child) as probe:
                is_pinned, records = self._is_still_pinned(probe), probe.records()
                if is_pinned:
                    kept.pinned.add(probe, records)
                elif any(one.place for one in records):
                    kept.released.add(probe, records)
                else:
                    with suppress(OSError):
                        probe.remove()
        return kept

    def _is_still_pinned(self, probe: Probe) -> bool:
        """True also if that can't be tested now. Raises OSError."""
        try:
            if probe.is_watched:
                return True
            probe.renew()
            is_pinned = probe.is_pinned()
        except OSError as error:
            for one in (records := probe.records()):
                self._stuck.add(one.place, error)
            return bool(records)
        for one in probe.records() if self._stuck.causes else ():
            self._stuck.note_success(one.place)
        return is_pinned

    @property
    def places(self) -> set[bytes]:
        """The places of all files that the kept probes name."""
        return self.pinned_places | self._kept.released.by_place.keys()

    @property
    def pinned_places(self) -> KeysView[bytes]:
        """The places of the files that something may refer to."""
        return self._kept.pinned.by_place.keys()

    @property
    def pinned_inodes(self) -> KeysView[int]:
        """The inodes that something may refer to."""
        return self._kept.pinned.by_inode.keys()

    def pinned_files(self) -> list[tuple[TreePath, int]]:
        """The places and inodes of the files that something may refer to."""
        return [(TreePath(place), inode) for place, inode in self._kept.pinned.inodes.items()]

    @cached_property
    def postponed(self) -> set[bytes]:
        """The places of pinned or stuck files that need no check this time. Each is checked before it goes."""
        places = sorted({*self.pinned_places, *(() if self._stuck.may_have_ended else self._stuck.causes)})
        return set(random.sample(places, max(len(places) - _MAX_CHECKED, 0)))

    def is_pinned(self, place: bytes, status: os.stat_result) -> bool:
        """Whether an earlier probe has found that something may refer to a file, and that still holds."""
        if (probe := self._kept.pinned.by_inode.get(status.st_ino)) is None:
            return False
        if place not in self.pinned_places:  # it has moved, or was pinned by another of its names
            with suppress(OSError), probe:
                probe.add_records(records := [Record(status.st_ino, b"-", place)])
                self._kept.pinned.add(probe, records)
        return True

    def was_pinned(self, place: bytes) -> bool:
        """Whether a file has just been released. Its content must be compared: a write can keep size and time."""
        return place in self._kept.released.by_place

    def inode_at(self, place: bytes) -> int | None:
        """The inode that a pinned or released file had at its probe."""
        return self._kept.pinned.inodes.get(place) or self._kept.released.inodes.get(place)

    def note_failure(self, place: bytes, error: OSError) -> None:
        """A file's check has failed. If it was released, its probe stays."""
        self._stuck.add(place, error)
        self._unfinished.add(self._kept.released.by_place.get(place))

    def add_notes(self, notes: Mapping[int, bytes]) -> None:
        """Store some bytes for each of these pinned inodes, until it is released and forgotten."""
        by_probe = defaultdict[Probe, dict[int, bytes]](dict)
        for inode, note in notes.items():
            by_probe[self._kept.pinned.by_inode[inode]][inode] = note
        for probe, some in by_probe.items():
            with probe:
                probe.add_notes(some)
            self._notes.pop(probe, None)

    def note_of(self, inode: int) -> bytes | None:
        """What an earlier `add_notes` has stored for an inode."""
        if (probe := self._kept.pinned.by_inode.get(inode) or self._kept.released.by_inode.get(inode)) is None:
            return None
        return self._notes_of(probe).get(inode)

    def _notes_of(self, probe: Probe) -> dict[int, bytes]:
        if probe not in self._notes:
            with probe:
                self._notes[probe] = probe.notes()
        return self._notes[probe]

    def forget_released(self) -> None:
        """Remove the probes that are no longer pinned. Call this after all their files are checked."""
        for probe in set(self._kept.released.by_place.values()).difference(self._unfinished):
            with suppress(OSError), probe:
                probe.remove()

    def unreferenced(self, candidates: Iterable[Candidate]) -> Iterator[tuple[Candidate, int]]:
        """Probe files. Yields those that have their stamp and that nothing refers to, each with its open directory.

        Never raises OSError: a file that can't be probed is stuck.
        """
        for group in _groups(candidates):
            with ExitStack() as stack:
                try:
                    above = {parent(one.place) for one in group}
                    fds = {path: stack.enter_context(opened(self._system.open(path, DIRECTORY))) for path in above}
                    probed = self._probe([(one, fds[parent(one.place)]) for one in group])
                    final = [(one, fd) for one, fd in probed if _is_unchanged(one, fd)]
                except OSError as error:
                    final = []
                    for one in group:
                        self._stuck.add(one.place, error)
                yield from final

    def _probe(self, files: list[tuple[Candidate, int]]) -> list[tuple[Candidate, int]]:
        """Those of the files that nothing refers to. Each comes with its open directory."""
        pinned, records = self._kept.pinned, [Record(one.status.st_ino, one.refuge, one.place) for one, _ in files]
        with with_ballast(self._system, partial(self._new_probe, records)) as probe:
            with relink_lock(self._system), opened(probe.open_inner()) as inner:
                relinked = [(one, fd) for one, fd in files if self._relink(one, fd, probe, inner)]
            is_pinned = probe.is_pinned()
            for one, _ in relinked:
                self._stuck.note_success(one.place)
            if is_pinned:
                pinned.add(probe, records)
                return []
            probe.remove()
        return relinked

    def _new_probe(self, records: list[Record]) -> Probe:
        with Probe.create(self._system) as probe:
            try:
                probe.check_support()
                probe.add_records(records)
            except OSError:
                probe.remove()
                raise
        return probe

    def _relink(self, one: Candidate, directory: int, probe: Probe, inner: int) -> bool:
        """Give a file a new dentry, and leave its old one in the probe, removed. Else it is stuck. Raises OSError."""
        try:
            os.rename(child := name(one.place), one.refuge, src_dir_fd=directory, dst_dir_fd=inner)
            _link(one.refuge, inner, child, directory)
            os.unlink(one.refuge, dir_fd=inner)
        except OSError as error:
            probe.renew()
            self._stuck.add(one.place, error)
            return False
        return True


def _link(old: bytes, inner: int, new: bytes, directory: int) -> None:
    try:
        os.link(old, new, src_dir_fd=inner, dst_dir_fd=directory, follow_symlinks=False)
    except OSError as error:
        if error.errno in _NO_LINKS:
            raise Unsupported("no hard link can be made there") from error
        raise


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
    """Removes retired names of files that have others. A later sweep tells whether something refers to such a name."""

    def __init__(self, system: System) -> None:
        self._system = system
        self._probe: Probe | None = None
        self._count = self._size = 0

    def remove(self, child: bytes, area: int, status: os.stat_result) -> None:
        """Raises OSError; then the name may be left."""
        self._count, self._size = self._count + 1, self._size + status.st_size
        if self._probe is not None and self._count <= MAX_FILES and self._size <= MAX_BYTES:
            with suppress(FileNotFoundError):  # a sweep has removed its `inner` meanwhile
                _unlink_in(self._probe, child, area, status)
                return
        self._probe, self._count, self._size = Probe.create(self._system), 1, status.st_size
        _unlink_in(self._probe, child, area, status)


def _unlink_in(probe: Probe, child: bytes, area: int, status: os.stat_result) -> None:
    with probe, opened(probe.open_inner()) as inner:
        probe.add_records([Record(status.st_ino, child, b"")])
        os.rename(child, child, src_dir_fd=area, dst_dir_fd=inner)
        os.unlink(child, dir_fd=inner)
