"""Sockets of the agent at paths, for root and one group of users."""

from __future__ import annotations

import os
import socket
import stat
import struct
from pathlib import Path

from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.process.rights import Rights, peer_rights

MODE = 0o660
OWNER_MODE = 0o600
UNKNOWN_GROUP = -1
"""Stands for a group that does not exist yet. Only the owner may use the socket then, not even the owner's group."""
_BACKLOG = 2048
"""Room for all clients at once: at a full backlog, a non-blocking connect(2) of a Unix socket fails."""
_SO_PEERGROUPS = 59  # not in the socket module: asm-generic/socket.h
_MOST_GROUPS = 256
"""getsockopt of Python returns 1024 bytes at most."""


def listen(path: Path, group: int | None, kind: socket.SocketKind = socket.SOCK_STREAM) -> socket.socket:
    """Create a listening socket at this path. Raises ConfigError.

    It gets its owner and mode under a temporary name. So no other user can connect to it, not even for a moment.
    """

    def unusable(reason: str) -> ConfigError:
        return ConfigError([Fault(str(path), "node.control_socket", reason, "set another path, or free this one")])

    listener = socket.socket(socket.AF_UNIX, kind)
    aside = path.with_name(f".{path.name[:20]}.{os.getpid()}")
    try:
        if _answers(path, kind):
            raise unusable("another agent answers there")
        path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        if path.exists() and not path.is_socket():
            raise unusable("a file that is not a socket is there")
        aside.unlink(missing_ok=True)
        listener.bind(str(aside))
        if group is not None:
            os.chown(aside, -1, group)
        os.chmod(aside, OWNER_MODE if group == UNKNOWN_GROUP else MODE)
        listener.listen(_BACKLOG)
        os.rename(aside, path)
    except OSError as error:
        listener.close()
        raise unusable(error.strerror or str(error)) from error
    except BaseException:
        listener.close()
        raise
    finally:
        aside.unlink(missing_ok=True)
    return listener


def open_to_group(path: Path, inode: int, group: int) -> None:
    """Let a group use the socket that `listen` has made with this inode, if it is still there. Raises OSError."""
    descriptor = os.open(path, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        status = os.fstat(descriptor)
        if stat.S_ISSOCK(status.st_mode) and (status.st_ino, status.st_uid) == (inode, os.geteuid()):
            os.chown(f"/proc/self/fd/{descriptor}", -1, group)
            os.chmod(f"/proc/self/fd/{descriptor}", MODE)
    finally:
        os.close(descriptor)


def _answers(path: Path, kind: socket.SocketKind) -> bool:
    with socket.socket(socket.AF_UNIX, kind) as probe:
        try:
            probe.connect(str(path))
        except OSError:
            return False
    return True


def may_use(client: socket.socket, group: int | None) -> bool:
    """Whether the process that has connected was root's, or in the group, and no confined workload."""
    if peer_rights(client) < Rights.ADMIN:
        return False
    _, user, own_group = struct.unpack("=3i", client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    if user == 0:
        return True
    try:
        packed = client.getsockopt(socket.SOL_SOCKET, _SO_PEERGROUPS, 4 * _MOST_GROUPS)
    except OSError:
        return False
    return group is not None and group in (own_group, *struct.unpack(f"={len(packed) // 4}I", packed))
