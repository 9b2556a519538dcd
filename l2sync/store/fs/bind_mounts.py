"""Finds the bind mounts of all mount namespaces, such as containers' volumes, in /proc/PID/mountinfo (proc(5)).

That takes no capability, and asks no file system. A full scan is rare: in between, only new processes are examined.
"""

from __future__ import annotations

import contextlib
import os
import re
import select
import threading
import time
from collections.abc import Iterable
from typing import NamedTuple

from .descriptor import opened
from .mount_table import TABLE, unescaped

_FULL_SCAN_NS = 60_000_000_000
_SETUP_NS = 2_000_000_000
"""For so long after it was first seen, a process may enter a new namespace, and a namespace may get its mounts."""
_MAX_PROBED = 256
"""If more process ids were used since the last scan, listing /proc is cheaper than trying each."""
_RECENT = 8
"""After a full scan, so many processes with the highest ids count as new."""
_MAX_TABLE = 4 << 20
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


class BindMounts:
    """The bind mounts on this host. A namespace is known by the id of its first mount. Any thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._tables: dict[bytes, tuple[BindMount, ...]] = {}
        self._all: tuple[BindMount, ...] = ()
        self._listed: set[int] = set()
        self._new_processes: dict[int, int] = {}
        self._new_namespaces: dict[bytes, int] = {}
        """Both with the time (ns) at which they were first seen."""
        self._last_pid = 0
        self._scanned_at: int | None = None
        self._own_table: tuple[int, select.poll] | None = None

    def read(self, again: Iterable[int] = (), fully: bool = False) -> tuple[BindMount, ...]:
        """All mounts; the same object while they are the same. ``again``: processes whose tables must be current.

        Raises OSError.
        """
        with self._lock:
            now, before = time.monotonic_ns(), dict(self._tables)
            last_pid = int(_read("/proc/loadavg", 128).split()[-1])
            stale = {*again, os.getpid()} if self._own_table_changed() else set(again)
            is_due = fully or self._scanned_at is None or not 0 <= now - self._scanned_at < _FULL_SCAN_NS
            if is_due or not all(self._examine(pid, now, anew=True) in before for pid in stale):
                self._scan_all(now)
            else:
                self._scan_new(last_pid, now)
            self._last_pid = last_pid
            if self._tables != before:
                self._all = tuple(mount for table in self._tables.values() for mount in table)
            return self._all

    def _own_table_changed(self) -> bool:
        """Only this namespace is polled: a descriptor would keep any other one, and its file systems, alive."""
        if self._own_table is not None and self._own_table[0] == os.getpid():
            return bool(self._own_table[1].poll(0))
        self._own_table, self._scanned_at = (os.getpid(), select.poll()), None
        self._own_table[1].register(os.open(TABLE, os.O_RDONLY | os.O_CLOEXEC), select.POLLPRI)
        return False

    def _scan_all(self, now: int) -> None:
        before, self._tables, self._scanned_at = self._tables, {}, now
        self._listed, young = _processes(), self._new_namespaces
        self._new_namespaces = {}
        for pid in sorted(self._listed):
            self._examine(pid, now)
        self._new_namespaces = {key: young.get(key, now) for key in self._tables if key in young or key not in before}
        self._new_processes.update(dict.fromkeys(sorted(self._listed)[-_RECENT:], now))

    def _scan_new(self, last_pid: int, now: int) -> None:
        new: Iterable[int] = range(self._last_pid + 1, last_pid + 1)
        if not 0 <= last_pid - self._last_pid <= _MAX_PROBED:
            before, self._listed = self._listed, _processes()
            new = self._listed - before
        self._new_processes = dict.fromkeys(new, now) | self._new_processes
        unread = set(self._new_namespaces)
        for pid, since in list(self._new_processes.items()):
            key = self._examine(pid, now)
            if key in unread:
                unread.discard(key)
                self._examine(pid, now, anew=True)
            if key is None or now - since >= _SETUP_NS:
                del self._new_processes[pid]
        self._new_namespaces = {key: since for key, since in self._new_namespaces.items() if now - since < _SETUP_NS}

    def _examine(self, pid: int, now: int, anew: bool = False) -> bytes | None:
        """Read a process's table, if it is unknown or wanted ``anew``. Returns its namespace; None if it has ended."""
        with contextlib.suppress(OSError):
            if not (key := _read(f"/proc/{pid}/mountinfo", 16).partition(b" ")[0]):
                return None
            if anew or key not in self._tables:
                found = _BOUND.findall(_read(f"/proc/{pid}/mountinfo", _MAX_TABLE))
                if key not in self._tables:
                    self._new_namespaces[key] = now
                self._tables[key] = tuple(_mount(pid, *fields) for fields in found)
            return key
        return None


def _mount(pid: int, number: bytes, device: bytes, root: bytes, point: bytes) -> BindMount:
    source = unescaped(root.removesuffix(_DELETED))
    return BindMount(int(number), device, source, root.endswith(_DELETED), unescaped(point), pid)


def _processes() -> set[int]:
    return {int(name) for name in os.listdir("/proc") if name.isdigit()}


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
