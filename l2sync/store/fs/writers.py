"""Tests whether a local process has a file open for writing: by a lease, or else in /proc (decisions 125 and 136)."""

from __future__ import annotations

import errno
import fcntl
import os
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import NamedTuple
from weakref import WeakKeyDictionary

from l2sync.base.display_path import display_path

from .descriptor import opened
from .lease_probe import LeaseFault, Probe, failed_probe, probe_leases, refusal_fault
from .leases import GRANTED, try_lease, try_lease_as_owner
from .libc import file_system_type
from .process_files import ProcessFiles, unseen_processes
from .tree_root import Beneath, System

REPROBE_NS = 30_000_000_000
"""The interval of probes while leases fail."""
REFUSAL_NS = 3_600_000_000_000
"""For how long a refusal is reported that probes don't reproduce, as for an owner whose id isn't mapped."""
_MIN_SCANS = 2
"""An operation may always scan /proc this often: before and after the rename of one file."""
SCAN_BUDGET_NS = 50_000_000
"""Until its scans have taken this long, each test of an operation gets a new one."""
REUSE_FACTOR = 4
"""Then a snapshot serves this many times as long as it took, so scans take at most a fifth of the time."""
_FLOCK = struct.Struct("hhqqi4x")
"""``struct flock``: type, whence, start, length, pid."""
_REMOTE = frozenset({0x6969, 0xFF534D42, 0xFE534D42})
"""NFS, CIFS and SMB2. They refuse a lease with EAGAIN also if the server has granted no delegation."""


class LeaseWarning(NamedTuple):
    """Why leases fail in a tree, and the remedy. ``blind``: /proc doesn't show all writers either."""

    reason: str
    remedy: str
    blind: bool


class WriterTest:
    """The test for writers in one tree. It probes each file system, and notes where it could not tell.

    Invariant: if a test answers False without proof by a lease, `warning` is set.
    """

    def __init__(self, clock: Callable[[], int] = time.monotonic_ns) -> None:
        self.warning: LeaseWarning | None = None
        """None while leases work. Any thread."""
        self.exact = True
        """Whether a granted lease proves, on all of the tree's file systems, that a file has no writer."""
        self.reused_snapshot = False
        """Whether the last test relied on an earlier scan of /proc, and so may have missed a new writer."""
        self._clock = clock
        self._probes = WeakKeyDictionary[System, Probe]()
        self._probed_at = 0
        self._probed: tuple[LeaseFault, str | None] | None = None
        """The first fault that probes have found, and its `Probe.unseen`."""
        self._refused: tuple[LeaseFault, int] | None = None
        """The last refusal in a test, and its time."""
        self._unseen: str | None = None
        self._snapshot: ProcessFiles | None = None
        self._scans = self._scans_ns = self._reuse_until = 0

    @contextmanager
    def operation(self, beneath: Beneath) -> Iterator[None]:
        """Within the block, `is_open_for_writing` uses this test, and no snapshot of /proc from before it."""
        self._snapshot, self._scans, self._scans_ns = None, 0, 0
        systems = beneath.systems
        if any(system not in self._probes for system in systems):
            self._probe(systems)
        token = _current.set(self)
        try:
            yield
        finally:
            _current.reset(token)
            self._snapshot = None

    def recheck(self, beneath: Beneath, own_file: bytes) -> bool:
        """Whether leases may have begun or ceased to work. If so, the next `operation` probes again.

        ``own_file``: the path of a file of the agent. A lease on it shows that they are on, and writes nothing.
        """
        if self.warning is not None:
            due = self._clock() - self._probed_at >= REPROBE_NS
        else:
            due = False
            with suppress(OSError), opened(beneath.open(own_file, os.O_RDONLY | os.O_NONBLOCK)) as fd:
                due = try_lease(fd) not in (GRANTED, errno.EAGAIN)
        if due:
            self._probes.clear()
        return due

    def drop_snapshot(self) -> None:
        """Let no further test rely on a scan of /proc from before now."""
        self._snapshot = None

    def is_open(self, fd: int) -> bool:
        """See `is_open_for_writing`."""
        self.reused_snapshot = False
        code = try_lease(fd)
        if code == errno.EACCES:
            code = try_lease_as_owner(fd)
        if code == GRANTED:
            return not self.exact and self._in_proc(fd)
        if code == errno.EAGAIN and not is_remote(fd):
            return True
        return self.is_open_without_lease(fd, refusal_fault(code) if self._refused is None else self._refused[0])

    def is_open_without_lease(self, fd: int, fault: LeaseFault) -> bool:
        """As `is_open`, for a file that could not be leased. O_PATH will do."""
        self._refused = fault, self._clock()
        return self._in_proc(fd) or _has_write_lock(fd)

    def _in_proc(self, fd: int) -> bool:
        budget_left = self._scans < _MIN_SCANS or self._scans_ns < SCAN_BUDGET_NS
        self.reused_snapshot = True
        if self._snapshot is None or budget_left or self._clock() >= self._reuse_until:
            began = self._clock()
            self._snapshot, self.reused_snapshot = ProcessFiles(), False
            took = self._clock() - began
            self._scans, self._scans_ns = self._scans + 1, self._scans_ns + took
            self._reuse_until = began + took + REUSE_FACTOR * took
            self._unseen = self._snapshot.unseen
            self._update_warning()
        return self._snapshot.has_writer(fd)

    def _probe(self, systems: list[System]) -> None:
        """Probe the file systems that are new, or due again."""
        before, self._probed, self._probed_at = self._probed, None, self._clock()
        for system in systems:
            if system not in self._probes:
                try:
                    self._probes[system] = probe_leases(system.private)
                except OSError as error:
                    self._probes[system] = failed_probe(error)
        for system, probe in self._probes.items():  # also mounts that this operation hasn't opened
            if probe.fault is not None and self._probed is None:
                where = f"at the mount {display_path(system.top)}, " if system.nested else ""
                self._probed = LeaseFault(where + probe.fault.cause, probe.fault.remedy), probe.unseen
        self.exact = all(probe.exact for probe in self._probes.values())
        mended = before is not None and self._probed is None
        if self._refused is not None and (mended or self._probed_at - self._refused[1] >= REFUSAL_NS):
            self._refused = None
        if self._probed is not None or self._refused is not None:
            self._unseen = unseen_processes()
        self._update_warning()

    def _update_warning(self) -> None:
        if self._probed is not None:
            fault, unseen = self._probed[0], self._probed[1] or self._unseen
        elif self._refused is not None:
            fault, unseen = self._refused[0], self._unseen
        else:
            self.warning = None
            return
        self.warning = LeaseWarning(fault.reason(unseen), fault.remedy, unseen is not None)


_current = ContextVar[WriterTest | None]("writer_test", default=None)


def current_test() -> WriterTest:
    """The test of the tree whose operation is running; outside of any, a new one that has probed nothing."""
    return _current.get() or WriterTest()


def is_open_for_writing(fd: int) -> bool:
    """Whether any process, this one included, has the regular file open for writing or mapped shared and writable.

    ``fd`` must be open read-only, and not by O_PATH. Where no lease tells, a writer counts that /proc shows or that
    holds a write lock, and the tree gets a warning. Raises OSError if /proc is needed and can't be read.
    """
    return current_test().is_open(fd)


def _has_write_lock(fd: int) -> bool:
    """Whether a byte of the file is locked for writing.

    Read locks and ``flock`` don't count: they need no right to write, so any reader could hold the file back.
    """
    try:
        found = fcntl.fcntl(fd, fcntl.F_OFD_GETLK, _FLOCK.pack(fcntl.F_RDLCK, os.SEEK_SET, 0, 0, 0))
    except OSError:
        return False
    return bool(_FLOCK.unpack(found)[0] != fcntl.F_UNLCK)


def is_remote(fd: int) -> bool:
    """Whether a file is on a network file system whose refusal of a lease says nothing about writers."""
    return file_system_type(fd) in _REMOTE
