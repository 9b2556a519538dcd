"""A process's rights with l2sync, kept in its hard limit RLIMIT_LOCKS.

Linux has not enforced that limit since 2.4.25. Like every hard limit, it passes through fork and exec, shows in
/proc/PID/limits, and can only be lowered without CAP_SYS_RESOURCE. So a lower value means fewer rights.
"""

from __future__ import annotations

import contextlib
import enum
import errno
import os
import resource
import select
import socket
import struct
from collections.abc import Callable
from typing import Any, Protocol

_RLIMIT_LOCKS = 10
_SO_PEERPIDFD = 77  # since Linux 6.5
_LIMIT_NAME = b"Max file locks"


class _Socket(Protocol):
    """A socket of the standard library, or of trio."""

    @property
    def getsockopt(self) -> Callable[..., Any]: ...


class Rights(enum.IntEnum):
    """What a process may ask of the agent and the gate. Each includes those before it."""

    BASIC = 0
    """Status and flush."""
    READ = 1
    OPERATE = 2
    ADMIN = 3
    """All that its user may. Every process has this, unless it or an ancestor has called `restrict`."""


def restrict(rights: Rights) -> None:
    """Limit this process and all its future descendants. Raises OSError, and ValueError if it has fewer already."""
    resource.setrlimit(_RLIMIT_LOCKS, (rights, rights))


def rights_of(pid: int) -> Rights | None:
    """The rights of a process; None: it has ended, or /proc does not show it."""
    with contextlib.suppress(OSError), open(f"/proc/{pid}/limits", "rb") as file:
        if fields := file.read().partition(_LIMIT_NAME)[2].split():
            return Rights(min(int(fields[1]), Rights.ADMIN)) if fields[1].isdigit() else Rights.ADMIN
    return None


def peer_rights(connection: _Socket) -> Rights:
    """The rights of the process that has opened this connection to a Unix socket.

    One that has ended gets the fewest, since a child may have its connection. Where this process can't see its clients
    at all, they get all rights. Then no confined program starts, because its guard tests this first.
    """
    pid, user, _ = struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    rights = rights_of(pid)
    if rights is not None and not _has_ended(connection):
        return rights
    if user == 0 or pid == 0 or (rights is None and _is_proc_hidden()):
        return Rights.ADMIN if rights is None else rights
    return Rights.BASIC


def _has_ended(connection: _Socket) -> bool:
    """Whether the peer is known to have ended, so that its id may be another process's by now."""
    try:
        pidfd = connection.getsockopt(socket.SOL_SOCKET, _SO_PEERPIDFD)
    except OSError as error:
        return error.errno != errno.ENOPROTOOPT
    try:
        poll = select.poll()
        poll.register(pidfd, select.POLLIN)
        return bool(poll.poll(0))
    finally:
        os.close(pidfd)


def _is_proc_hidden() -> bool:
    """Whether /proc hides the processes of others, or is that of another PID namespace."""
    try:
        os.stat("/proc/1/limits")
        return os.readlink("/proc/self") != str(os.getpid())
    except OSError as error:
        return error.errno in (errno.ENOENT, errno.EPERM, errno.EACCES)


def holder_rights(inode: int, among: Rights = Rights.ADMIN) -> Rights | None:
    """The fewest rights of the processes that have this socket open; None: none is visible.

    ``among``: only processes with these rights or fewer are searched.
    """
    link, found = f"socket:[{inode}]", []
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        rights = rights_of(pid)
        if rights is not None and rights <= among and _has_open(pid, link) and rights_of(pid) is rights:
            found.append(rights)
    return min(found, default=None)


def _has_open(pid: int, link: str) -> bool:
    with contextlib.suppress(OSError):
        for fd in os.listdir(f"/proc/{pid}/fd"):
            with contextlib.suppress(OSError):
                if os.readlink(f"/proc/{pid}/fd/{fd}") == link:
                    return True
    return False
