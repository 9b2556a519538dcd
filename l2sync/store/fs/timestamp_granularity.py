"""Handles changes that leave a file's times as they are, because they fall within one tick of its time stamps.

A short tick, that of the kernel's clock, is waited out before a file is read. A long one, such as the second of ext4
with 128-byte inodes, would stall the tree. So a signature that is taken within it is stored as racy, and the file is
compared by content until a later scan takes a clean one (git's "racily clean" rule).
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from itertools import pairwise

from .descriptor import opened
from .stat import as_racy, signed_ctime

_TICK_NS = 10_000_000
"""Length of a tick of the kernel's clock, in ns. Two writes within one tick may leave the same times."""
_CLOCK_REALTIME_COARSE = 5
_POLL_S = 0.0005
_ROUNDS = 16
_SECOND_NS = 1_000_000_000
LONGEST_TICK_NS = 2 * _SECOND_NS
"""The tick of FAT."""
_PROBE_NS = 1_600_000_000 * _SECOND_NS - 1
"""A time that is the last nanosecond of a tick of any length."""


def tells_every_change(directory: int) -> bool:
    """Whether each change after a stat gives a file new times, on the file system of this open directory.

    Linux 6.13 and later do this on ext4, XFS, Btrfs and tmpfs (multigrain timestamps). It is tested on a file without a
    name.
    """
    flags = os.O_TMPFILE | os.O_WRONLY | os.O_CLOEXEC
    with suppress(OSError), opened(os.open(b".", flags, 0o600, dir_fd=directory)) as fd:
        times = [os.fstat(fd).st_ctime_ns]
        for _ in range(_ROUNDS):
            os.pwrite(fd, b"x", 0)
            times.append(os.fstat(fd).st_ctime_ns)
        return all(later > before for before, later in pairwise(times))
    return False


def wait_for_the_tick(status: os.stat_result) -> None:
    """Wait until the tick is over in which a file was written.

    Another write in it would not change the file's times.
    """
    age = time.time_ns() - status.st_ctime_ns
    if 0 <= age < _TICK_NS:
        time.sleep((_TICK_NS - age) / 1e9)


def current_tick() -> int:
    """The time (ns since 1970) with which the kernel stamps files now, unless it has multigrain timestamps."""
    return time.clock_gettime_ns(_CLOCK_REALTIME_COARSE)


def wait_for_next_tick(tick: int) -> None:
    """Wait until `current_tick` is another one."""
    while current_tick() == tick:
        time.sleep(_POLL_S)


def start_of_tick() -> int:
    """The ctime (ns since 1970) from which on `wait_for_the_tick` may have to wait."""
    return time.time_ns() - _TICK_NS


def may_be_coarse(status: os.stat_result) -> bool:
    """Whether a file's ctime could be that of a file system with a long tick."""
    return status.st_ctime_ns % _TICK_NS == 0


def measure_long_tick(directory: int) -> int:
    """The granularity of time stamps (ns), measured on an open private directory; 0 if it is short. Raises OSError."""
    os.utime(directory, ns=(_PROBE_NS, _PROBE_NS))
    status = os.fstat(directory)
    tick = min(abs(_PROBE_NS - status.st_mtime_ns) + 1, LONGEST_TICK_NS)
    if status.st_ctime_ns % _SECOND_NS == 0:  # some store any time that is set, but stamp whole seconds
        tick = max(tick, _SECOND_NS)
    return tick if tick > _TICK_NS else 0


def flag_if_racy(signed: bytes, since_ns: int, tick_ns: int) -> bytes:
    """A signature, flagged as racy if a write after ``since_ns`` (since 1970) could have left it as it is.

    ``since_ns`` must be from before the file's content was read or put in place.
    """
    ctime = signed_ctime(signed)
    # The clock that stamps files lags by up to a tick of the kernel.
    return as_racy(signed) if ctime is not None and ctime + tick_ns + _TICK_NS > since_ns else signed
