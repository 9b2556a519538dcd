"""Short-lived inotify watches, which show the changes that a ctime can't show (decision 125).

A rename, a link or a chmod by the agent sets a file's ctime. So the status no longer shows that a user has just
overwritten the file at its size and restored its mtime, or has set an extended attribute. A watch does, and blocks
nobody.
"""

from __future__ import annotations

import os
import struct
import threading
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import chain

from inotify_simple import flags

from l2sync.native.batch_loops import add_watches, remove_watches, set_rights
from l2sync.native.rights_twin import FileRights

from .lease_probe import read_or_empty
from .libc import libc

Event = tuple[int, int, int, bytes]
"""Mask, watch descriptor, cookie and name."""

_HEAD = struct.Struct("iIII")
_WRITES = flags.MODIFY | flags.CLOSE_WRITE
_OVERFLOW = -1
"""The watch descriptor of the event that reports lost events."""
_READ_SIZE = 1 << 16
_MAX_READS = 64
"""Reads in one `WatchGroup.collect`. A writer that outruns them can't hold up the agent."""
_MAX_EVENT = _HEAD.size + 256
_MIN_LIMIT = 8192
"""The least default of ``fs.inotify.max_user_watches``."""


def parse_events(raw: bytes) -> Iterator[Event]:
    """The events in what was read from an inotify instance. Names stay bytes."""
    at, end = 0, len(raw)
    while at < end:
        number, mask, cookie, length = _HEAD.unpack_from(raw, at)
        at += _HEAD.size + length
        yield mask, number, cookie, raw[at - length : at].rstrip(b"\0")


class Watch:
    """What is known of one inode, as of the last `WatchGroup.collect`.

    ``number``: its watch descriptor; negative if it could not be watched.
    """

    __slots__ = ("is_broken", "number")

    def __init__(self, number: int = -1) -> None:
        self.number = number
        self.is_broken = number < 0
        """Whether the file was written, or events may be missing."""


class WatchGroup:
    """One inotify instance for all trees and threads of the process, since a user may have only 128 by default."""

    def __init__(self) -> None:
        self._fd, self._one_shots = -1, 0
        self._lock, self._watches = threading.Lock(), dict[int, list[Watch]]()
        os.register_at_fork(after_in_child=self._leave_to_parent)

    def _leave_to_parent(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
        self._fd, self._lock, self._watches, self._one_shots = -1, threading.Lock(), {}, 0

    def fileno(self) -> int:
        """The instance; -1 while the kernel grants none. Events of watches that others add to it are dropped."""
        with self._lock:
            if self._fd < 0:
                self._fd = libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
            return self._fd

    @property
    def budget(self) -> int:
        """The watches that it may still add, up to a quarter of the user's. The trees' watchers need the others."""
        return max(_watch_limit() // 4 - len(self._watches) - self._one_shots, 0)

    def add(self, fd: int) -> Watch:
        """Watch an open inode for writes until `remove`; O_PATH will do. Raises nothing."""
        instance = self.fileno()
        with self._lock:
            if (number := libc.inotify_add_watch(instance, b"/proc/self/fd/%d" % fd, _WRITES)) < 0:
                return Watch()
            if number in self._watches:  # the kernel has one for each inode, and its events so far are not this one's
                self._collect()
            self._watches.setdefault(number, []).append(watch := Watch(number))
            return watch

    def remove(self, *watches: Watch) -> None:
        """End watches."""
        with self._lock:
            for watch in watches:
                if watch in (others := self._watches.get(watch.number, [])):
                    others.remove(watch)
                    if not others:
                        del self._watches[watch.number]
                        libc.inotify_rm_watch(self._fd, watch.number)
            self._collect()  # each removal is an event, and the queue is bounded

    def add_one_shots(self, directory: int, names: Sequence[bytes]) -> list[int]:
        """As `add_watches`, within the budget. Pass each result to `remove_one_shots`, once."""
        with self._lock:
            granted = names[: self.budget]
            self._one_shots += len(names)
        return add_watches(self.fileno(), directory, granted) + [-1] * (len(names) - len(granted))

    def set_rights(self, directory: int, files: Sequence[FileRights], label: bytes) -> list[tuple[bytes, int]]:
        """As `native.set_rights`, within the budget. Pass each changed file's watch to `remove_one_shots`, once."""
        results = set_rights(directory, files[: self.budget], self.fileno(), label)
        with self._lock:
            self._one_shots += sum(1 for sig, _ in results if sig)
        return results + [(b"", -1)] * (len(files) - len(results))

    def remove_one_shots(self, numbers: Sequence[int]) -> list[bool]:
        """End these watches. Returns which of their files are known to be unchanged."""
        unchanged = remove_watches(self._fd, numbers)
        with self._lock:
            self._one_shots -= len(numbers)
            self._collect()
        return unchanged

    def collect(self) -> None:
        """Bring all watches up to date. Raises nothing."""
        with self._lock:
            self._collect()

    def _collect(self) -> None:
        if self._fd >= 0 and not self._read_all():
            for watch in chain.from_iterable(self._watches.values()):
                watch.is_broken = True

    def _read_all(self) -> bool:
        """Returns False if events are lost, or still queued."""
        is_complete = True
        for _ in range(_MAX_READS):
            try:
                raw = os.read(self._fd, _READ_SIZE)
            except BlockingIOError:
                return is_complete
            except OSError:  # a read that fails takes no event from the queue
                continue
            for _, number, _, _ in parse_events(raw) if self._watches else ():
                is_complete &= number != _OVERFLOW
                for watch in self._watches.get(number, ()):
                    watch.is_broken = True
            if len(raw) < _READ_SIZE - _MAX_EVENT:
                return is_complete
        return False


@cache
def _watch_limit() -> int:
    limit = read_or_empty("/proc/sys/fs/inotify/max_user_watches").strip()
    return int(limit) if limit.isdigit() else _MIN_LIMIT


FILES = WatchGroup()
"""Writes to a file, by any of its names. Not its attributes: the agent's own links would count."""
ONE_SHOTS = WatchGroup()
"""For one-shot watches. The events of their removal, one for each file of a batch, could overflow `FILES`."""
