"""Finds the bind mounts of all mount namespaces, such as containers' volumes, in /proc/PID/mountinfo (proc(5)).

That takes no capability, and asks no file system. `all_sources` is complete. `BindMounts` is cheap and may miss some:
between its rare full scans, only new processes are examined.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import select
import threading
import time
from collections.abc import Iterable, Iterator, Set
from itertools import islice
from typing import NamedTuple

from .descriptor import opened
from .mount_table import TABLE, unescaped

_FULL_SCAN_NS = 60_000_000_000
SETUP_NS = 2_000_000_000
"""For so long after it was first seen, a process may enter a new namespace, and a namespace may get its mounts."""
_MAX_TRIED_PIDS = 256
"""If more process ids were used since the last scan, listing /proc is cheaper than trying each."""
_RECENT = 8
"""After a full scan, so many processes with the highest ids count as new."""
_MAX_TABLE, _MIN_TABLE, _BUDGET = 1 << 20, 16 << 10, 8 << 20
"""Bytes that are read of a table; fewer once the budget of a full scan is used up, since any user can make more."""
_MAX_LISTINGS = 8
_NO_TABLE = (errno.ENOENT, errno.ESRCH, errno.EINVAL, errno.EACCES, errno.EPERM)
"""The process has ended, or is hidden from the agent."""
_MAX_MOUNTS = 1024
"""Of one namespace."""
_BOUND = re.compile(rb"^(\d+) \d+ (\S+) (/\S+) (\S+) ", re.MULTILINE)
"""A mount whose root is not that of its file system: id, device, root, mount point."""
_DELETED = b"//deleted"


class BindMount(NamedTuple):
    """``source``: its root's path in the file system, now or when that was ``deleted``. ``pid``: a process with it."""

    id: int
    device: bytes
    source: bytes
    deleted: bool
    point: bytes
    pid: int


class _Table(NamedTuple):
    """The mounts of one namespace. ``pid``: the process in which they were read."""

    pid: int
    mounts: tuple[BindMount, ...]


class BindMounts:
    """The bind mounts on this host, of the file systems that were asked for. Any thread.

    A namespace is known by the id of its first mount. The kernel reuses that, so a table holds only while its process
    has it.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._devices: set[bytes] = set()
        self._tables: dict[bytes, _Table] = {}
        self._all: tuple[BindMount, ...] = ()
        self._listed: set[int] = set()
        self._new_processes: dict[int, int] = {}
        self._new_namespaces: dict[bytes, int] = {}
        """Both with the time (ns) at which they were first seen."""
        self._last_pid = self._bytes_read = 0
        self._scanned_at: int | None = None
        self._own_table: tuple[int, select.poll] | None = None

    def read(self, devices: Set[bytes], again: Iterable[int] = (), fully: bool = False) -> tuple[BindMount, ...]:
        """The mounts; the same object while they are the same. Raises OSError.

        ``devices``: as mount tables name them. ``again``: processes whose tables must be current.
        """
        with self._lock:
            now, before = time.monotonic_ns(), dict(self._tables)
            last_pid = int(_read("/proc/loadavg", 128).split()[-1])
            stale = {*again, os.getpid()} if self._own_table_changed() else set(again)
            is_due = fully or self._scanned_at is None or not 0 <= now - self._scanned_at < _FULL_SCAN_NS
            if is_due or not devices <= self._devices or not all(self._read_again(pid) for pid in stale):
                self._devices.update(devices)
                self._scan_all(now)
            else:
                self._scan_new(last_pid, now)
            self._last_pid = last_pid
            if self._tables != before:
                self._all = tuple(mount for table in self._tables.values() for mount in table.mounts)
            return self._all

    def _own_table_changed(self) -> bool:
        """Only this namespace is polled: a descriptor would keep any other one, and its file systems, alive."""
        if self._own_table is not None and self._own_table[0] == os.getpid():
            return bool(self._own_table[1].poll(0))
        self._own_table, self._scanned_at = (os.getpid(), select.poll()), None
        self._own_table[1].register(os.open(TABLE, os.O_RDONLY | os.O_CLOEXEC), select.POLLPRI)
        return False

    def _read_again(self, pid: int) -> bool:
        """Returns False if the process has ended, or has left its namespace."""
        known = self._tables.get(key := _namespace(pid))
        if known is None or (known.pid != pid and any(table.pid == pid for table in self._tables.values())):
            return False
        return self._read_table(key, pid)

    def _scan_all(self, now: int) -> None:
        before, self._tables, self._scanned_at, self._bytes_read = self._tables, {}, now, 0
        self._listed = _processes()
        for pid in sorted(self._listed):
            is_first = (key := _namespace(pid)) and key not in self._tables and self._read_table(key, pid)
            if is_first and (key not in before or before[key].pid != pid):
                self._new_namespaces[key] = now
        self._new_processes.update(dict.fromkeys(sorted(self._listed)[-_RECENT:], now))

    def _scan_new(self, last_pid: int, now: int) -> None:
        new: Iterable[int] = range(self._last_pid + 1, last_pid + 1)
        if not 0 <= last_pid - self._last_pid <= _MAX_TRIED_PIDS:
            before, self._listed = self._listed, _processes()
            new = self._listed - before
        self._new_processes = dict.fromkeys(new, now) | self._new_processes
        entered: dict[bytes, int] = {}
        for pid, since in list(self._new_processes.items()):
            if key := _namespace(pid):
                entered.setdefault(key, pid)
            if not key or now - since >= SETUP_NS:
                del self._new_processes[pid]
        for key, pid in entered.items():
            known = self._tables.get(key)
            if known is None or _namespace(known.pid) != key:
                self._new_namespaces[key] = now
                self._read_table(key, pid)
            elif key in self._new_namespaces:
                self._read_table(key, known.pid)
        self._new_namespaces = {key: since for key, since in self._new_namespaces.items() if now - since < SETUP_NS}

    def _read_table(self, key: bytes, pid: int) -> bool:
        """Returns False if the process has ended."""
        try:
            text = _read(f"/proc/{pid}/mountinfo", _MAX_TABLE if self._bytes_read < _BUDGET else _MIN_TABLE)
        except OSError:
            return False
        self._bytes_read += len(text) * (key not in self._tables)
        found = (match.groups() for match in _BOUND.finditer(text) if match[2] in self._devices)
        mounts = tuple(_mount(pid, *fields) for fields in islice(found, _MAX_MOUNTS))
        self._tables[key] = _Table(pid, mounts)
        return True


def all_sources() -> Iterator[bytes]:
    """The source of each bind mount that any process has, read anew and without a limit. Raises OSError."""
    listed, namespaces = set[int](), set[bytes]()
    for _ in range(_MAX_LISTINGS):  # a process may end before it is read, and leave its namespace to a new child
        if not (new := _processes() - listed):
            return
        listed |= new
        waiting = sorted(new, reverse=True)
        while waiting:
            pid = waiting.pop()
            try:
                if (key := _read(path := f"/proc/{pid}/mountinfo", 32)) in namespaces:
                    continue
                with open(path, "rb") as table:
                    key = table.peek()[: len(key)]  # the process may have changed its namespace
                    for match in filter(None, map(_BOUND.match, table)):
                        yield unescaped(match[3].removesuffix(_DELETED))
                namespaces.add(key)
            except OSError as error:
                if error.errno not in _NO_TABLE:
                    raise
                if error.errno == errno.EINVAL and pid in new:  # its first thread has ended, and others may run
                    waiting += _threads(pid) - {pid}


def _namespace(pid: int) -> bytes:
    """The id of a process's first mount; empty if it has ended."""
    with contextlib.suppress(OSError):
        return _read(f"/proc/{pid}/mountinfo", 16).partition(b" ")[0]
    return b""


def _mount(pid: int, number: bytes, device: bytes, root: bytes, point: bytes) -> BindMount:
    source = unescaped(root.removesuffix(_DELETED))
    return BindMount(int(number), device, source, root.endswith(_DELETED), unescaped(point), pid)


def _processes() -> set[int]:
    return {int(name) for name in os.listdir("/proc") if name.isdigit()}


def _threads(pid: int) -> set[int]:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return set(map(int, os.listdir(f"/proc/{pid}/task")))
    return set()


def _read(path: str, limit: int) -> bytes:
    with opened(os.open(path, os.O_RDONLY | os.O_CLOEXEC)) as fd:
        data = bytearray()
        while len(data) < limit and (part := os.read(fd, min(limit - len(data), 1 << 16))):
            data += part
        return bytes(data)


def command_of(pid: int) -> bytes:
    """The name of a process's command; empty if it has ended."""
    with contextlib.suppress(OSError):
        return _read(f"/proc/{pid}/comm", 64).rstrip(b"\n")
    return b""


bind_mounts = BindMounts()
"""All trees share it."""
