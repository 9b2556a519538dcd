"""The descendants of a process: finding, adopting, signalling and reaping them."""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
from collections.abc import Collection, Iterable, Iterator

_PR_SET_PDEATHSIG, _PR_SET_CHILD_SUBREAPER, _PR_SET_NO_NEW_PRIVS = 1, 36, 38
_KILL_ROUNDS = 100
KILL_INTERVAL_S = 0.02


def _read_all(name: str) -> Iterator[tuple[int, bytes]]:
    """Each process's id, with the content of its file of this name in /proc."""
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError), open(f"/proc/{pid}/{name}", "rb") as file:
            yield int(pid), file.read()


def descendants(ancestor: int) -> list[int]:
    """The processes that this one has started, directly or not."""
    children: dict[int, list[int]] = {}
    for pid, stat in _read_all("stat"):
        children.setdefault(int(stat.rpartition(b")")[2].split()[1]), []).append(pid)
    found = list(children.get(ancestor, ()))
    for pid in found:  # it grows meanwhile
        found += children.get(pid, ())
    return found


def with_environment(entry: bytes) -> list[int]:
    """The processes of this user that have this entry, such as ``NAME=value``, in their environment."""
    return [pid for pid, environment in _read_all("environ") if entry in environment.split(b"\0")]


def in_group(pids: Iterable[int], group: int) -> set[int]:
    """Those of the processes that are in this process group."""
    members = set()
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            if os.getpgid(pid) == group:
                members.add(pid)
    return members


def send_signal(pids: Iterable[int], number: int) -> None:
    """Signal each process, as kill(2) does. Skips those that have exited or belong to another user, as after sudo."""
    for pid in pids:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)


def kill_children() -> None:
    """Kill our children repeatedly. This catches processes that fork and exit faster than `descendants` scans."""
    with contextlib.suppress(FileNotFoundError), open("/proc/thread-self/children", "rb") as file:
        for _ in range(_KILL_ROUNDS):
            file.seek(0)
            send_signal(map(int, file.read().split()), signal.SIGKILL)


def kill_and_reap(pids: Collection[int]) -> None:
    """Kill the processes, and collect those that are our children and have exited. Does not wait."""
    send_signal(pids, signal.SIGKILL)
    for pid in pids:
        with contextlib.suppress(ChildProcessError):
            os.waitpid(pid, os.WNOHANG)


def adopt_orphans(wanted: bool = True) -> None:
    """Become a subreaper: the parent of all descendants whose parent exits."""
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, int(wanted), 0, 0, 0)


def forbid_new_privileges() -> None:
    """Disable set-user-id programs for this process and its descendants, so that all of them can be signalled."""
    ctypes.CDLL(None).prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)


def die_with_parent(parent: int) -> None:
    """Have the kernel kill this process when its parent exits."""
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)
    if os.getppid() != parent:
        os._exit(1)  # it has exited just before
