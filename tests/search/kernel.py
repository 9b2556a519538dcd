"""What the search needs of the kernel and of preload.c: the simulated clock, namespaces and tmpfs."""

from __future__ import annotations

import ctypes
import heapq
import math
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import Context, copy_context
from itertools import count
from pathlib import Path

import trio

SECOND = 1_000_000_000
MS = 1_000_000
START = 1000 * SECOND
"""The simulated time at which a scenario begins."""
_CLONE_NEWNS, _CLONE_NEWUSER, _CLONE_NEWNET = 0x20000, 0x10000000, 0x40000000
_MS_REMOUNT, _MS_BIND, _MS_REC, _MS_PRIVATE = 32, 1 << 12, 1 << 14, 1 << 18
_libc = ctypes.CDLL(None, use_errno=True)


def _check(result: int, what: str) -> None:
    if result != 0:
        code = ctypes.get_errno()
        raise OSError(code, f"{what}: {os.strerror(code)}")


def isolate() -> None:
    """Leave the machine's network and mounts. A user other than root becomes root of a user namespace."""
    uid, gid = os.geteuid(), os.getegid()
    _check(_libc.unshare(_CLONE_NEWNS | _CLONE_NEWNET | (_CLONE_NEWUSER if uid else 0)), "unshare")
    if uid:
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"0 {uid} 1")
        Path("/proc/self/gid_map").write_text(f"0 {gid} 1")
    _check(_libc.mount(None, b"/", None, _MS_REC | _MS_PRIVATE, None), "mount")


def own_mounts() -> None:
    """Make later mounts end with this process."""
    _check(_libc.unshare(_CLONE_NEWNS), "unshare")


def mount_tmpfs(place: Path, size: int, remount: bool = False) -> None:
    """Mount a tmpfs of so many bytes, or change the size of one."""
    options = f"size={size},mode=755".encode()
    _check(_libc.mount(b"tmpfs", bytes(place), b"tmpfs", _MS_REMOUNT if remount else 0, options), "mount")


@contextmanager
def bind_mounted(file: Path, point: Path) -> Iterator[None]:
    point.touch()
    _check(_libc.mount(bytes(file), bytes(point), None, _MS_BIND, None), "mount")
    yield
    _check(_libc.umount(bytes(point)), "umount")


def impersonate(path: str, inode: int, ctime_ns: int, birth_ns: int) -> None:
    """Let stat show a file with this inode number and birth time, and with this ctime until its next change."""
    numbers = ctypes.c_uint64(inode), ctypes.c_int64(ctime_ns), ctypes.c_int64(birth_ns)
    _check(_libc.search_impersonate(os.fsencode(path), *numbers), "statx")


@contextmanager
def stat_calls() -> Iterator[set[tuple[int, int]]]:
    """After the block, the set has device and inode of the regular files whose status it has got."""
    inodes, count = set[tuple[int, int]](), ctypes.c_int.in_dll(_libc, "search_seen_count")
    count.value = 0
    yield inodes
    numbers = (ctypes.c_uint64 * (2 * count.value)).in_dll(_libc, "search_seen")
    inodes.update(zip(numbers[::2], numbers[1::2], strict=True))


class Timeline(trio.abc.Clock, trio.abc.Instrument):
    """Trio's clock. It switches the process to simulated time, which passes only while all tasks wait.

    It also calls functions at given times, between two turns of trio's loop: a task would cost three times as much.
    ``seed``: of all randomness in the process. ``failed`` is called in the handler of an error that a call raises.
    """

    def __init__(self, seed: int, failed: Callable[[], object]) -> None:
        _libc.search_begin(ctypes.c_uint64(seed), ctypes.c_int64(START))
        self._now = ctypes.c_int64.in_dll(_libc, "search_now")
        self._wake_at = ctypes.c_int64.in_dll(_libc, "search_wake_at")
        self._failed = failed
        self._due: list[tuple[int, int, Context, Callable[[], object]]] = []
        self._numbers = count()

    @property
    def now(self) -> int:
        """The time in ns, as `time.monotonic_ns` has it."""
        return self._now.value

    def at(self, when: int, call: Callable[[], object]) -> None:
        """Call a function at a time, after those that were added before, and in the present context."""
        heapq.heappush(self._due, (when, next(self._numbers), copy_context(), call))

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        return self._now.value / SECOND

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """If no descriptor is ready, the next `epoll_wait` sets the clock to the deadline, or to the next call."""
        now = self._now.value
        wake_at = math.ceil(min(max(deadline, 0) * SECOND, self._due[0][0] if self._due else now + 3600 * SECOND))
        self._wake_at.value = wake_at
        return int(deadline > now / SECOND and not (self._due and self._due[0][0] <= now))

    def after_io_wait(self, timeout: float) -> None:
        try:
            while self._due and self._due[0][0] <= self._now.value:
                _, _, context, call = heapq.heappop(self._due)
                context.run(call)
        except Exception:
            self._failed()
