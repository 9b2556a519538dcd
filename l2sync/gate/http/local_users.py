"""What the users of this host may do: as much as over the agent's control socket, and not more."""

from __future__ import annotations

import os
import pwd
import stat
from pathlib import Path

import trio

from l2sync.process.rights import Rights, holder_rights

from .socket_owner import Peer, own_user

_LOOKUPS = trio.CapacityLimiter(4)
"""Another host may have to be asked which groups a user is in."""


class LocalUsers:
    """``control_socket``: the agent's socket. None: there is no agent, so only root and this process's user count.

    ``runs_programs``: whether this process is set up to start workloads as its own user.
    """

    def __init__(self, control_socket: Path | None, runs_programs: bool = False) -> None:
        self._control_socket, self._runs_programs = control_socket, runs_programs

    async def rights(self, user: int, peer: Peer) -> Rights:
        """The rights of the process that calls. Only one of the gate's own user can be a confined workload."""
        if self._control_socket is None or user != own_user() or (user == 0 and not self._runs_programs):
            return Rights.ADMIN
        if peer.rights is None:
            # A program can hide its socket, so the caller has to be found to be trusted. Root could undo anything.
            among, default = (Rights.OPERATE, Rights.ADMIN) if user == 0 else (Rights.ADMIN, Rights.BASIC)
            found = await trio.to_thread.run_sync(
                holder_rights, peer.inode, among, limiter=_LOOKUPS, abandon_on_cancel=True
            )
            peer.rights = default if found is None else found
        return peer.rights

    async def may_control(self, user: int) -> bool:
        """Whether this user may use the control socket. The gate's own user is one of these."""
        if user in (0, own_user()):
            return True
        return await trio.to_thread.run_sync(self._is_in_group, user, limiter=_LOOKUPS, abandon_on_cancel=True)

    def _is_in_group(self, user: int) -> bool:
        if self._control_socket is None:
            return False
        try:
            status = os.stat(self._control_socket)
            account = pwd.getpwuid(user)
            groups = os.getgrouplist(account.pw_name, account.pw_gid)
        except OSError, KeyError:
            return False  # there is no agent, or no such user
        return bool(status.st_mode & stat.S_IWGRP) and status.st_gid in groups


def user_name(user: int) -> str:
    """The name of a user, for the log."""
    try:
        return pwd.getpwuid(user).pw_name
    except KeyError:
        return str(user)
