"""The launcher: the start of l2sync-command@.service. It runs as root, and trusts nothing that the gate sends.

Standard input is a connection to the gate. A `LaunchOrder` arrives on it, with three sockets: for the launcher's
reports, for the command's output, and for health checks. If the host's configuration allows the order, the launcher
becomes the command's guard (`command_guard`).
"""

from __future__ import annotations

import contextlib
import os
import socket
import struct
from collections.abc import Collection
from pathlib import Path
from typing import Annotated, NamedTuple, NoReturn

import msgspec

from l2sync.base.decoders import json_decoder
from l2sync.process.entry_point import command_line
from l2sync.schema.workloads import COMMAND_UNIT, Workload, allow_user_command, is_command_unit, objection, unit_of

from .command_guard import AGAIN, PROBLEM, report
from .users import Account, UserRefused, look_up

MAX_ORDER = 256 << 10
_ORDER_TIMEOUT_S = 60
_LINK_DIR = Path("/run/l2sync-command")
_READ_ONLY = ("/usr", "/boot", "/efi", "/etc", "/home", "/root")
"""What ProtectSystem=full and ProtectHome=read-only cover."""


class LaunchOrder(msgspec.Struct, frozen=True):
    """The first line on the connection. The guard's deadlines follow when it has reported that it is ready."""

    workload: Workload
    token: Annotated[int, msgspec.Meta(ge=0)]
    directory: Annotated[str, msgspec.Meta(max_length=4096, pattern=r"^/[^\x00]*$")]


class Policy(NamedTuple):
    """What the host's configuration allows. ``trees``: their paths."""

    users: Collection[str]
    trees: Collection[str]


class LaunchRefused(Exception):
    """The command must not run. The text says why, and what to do."""


class Launcher:
    """One start of the unit with this instance name."""

    def __init__(self, instance: str) -> None:
        self._instance = instance
        self._sockets: list[int] = []

    def receive(self, connection: socket.socket, gate_pid: int) -> tuple[LaunchOrder, int]:
        """Read the order; returns it with the gate's user id. Raises LaunchRefused, OSError."""
        pid, uid, _ = struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
        # Workloads of the engine process have the gate's user, so they too can listen there and start this unit.
        if not pid or pid != gate_pid:
            raise LaunchRefused("only the main process of l2sync-gate.service can start this unit")
        connection.settimeout(_ORDER_TIMEOUT_S)
        line, self._sockets, _, _ = socket.recv_fds(connection, MAX_ORDER, 3)
        while not line.endswith(b"\n") and len(line) < MAX_ORDER and (part := connection.recv(MAX_ORDER - len(line))):
            line += part
        connection.settimeout(None)
        try:
            order = json_decoder(LaunchOrder)(line)
        except msgspec.DecodeError as error:
            raise LaunchRefused(f"the gate's start request is not valid ({error}): restart l2sync-gate") from None
        if len(self._sockets) != 3:
            raise LaunchRefused("the gate's start request lacks its sockets: restart l2sync-gate")
        return order, uid

    def check(self, order: LaunchOrder, policy: Policy, gate_uid: int) -> Account:
        """The account as which the order may run. Raises LaunchRefused."""
        workload, unit = order.workload, f"{COMMAND_UNIT}{self._instance}.service"
        if not is_command_unit(workload) or unit_of(workload) != unit:
            raise LaunchRefused(f"the gate's start request is not for {unit}")
        if reason := objection(workload):
            raise LaunchRefused(reason)
        if workload.user not in policy.users:
            remedy = allow_user_command(workload.user)
            raise LaunchRefused(f"this host does not allow the user {workload.user}: run {remedy}")
        try:
            return look_up(workload.user, gate_uid)
        except UserRefused as error:
            raise LaunchRefused(str(error)) from None

    def launch(self, order: LaunchOrder, policy: Policy, account: Account) -> None:
        """Become the guard. Returns only if the unit has to be started again first. Raises OSError."""
        if update_link(_LINK_DIR / f"{self._instance}.tree", writable_path(order.directory, policy)):
            report(self._sockets[0], AGAIN)
        else:
            self._exec_guard(order, account)

    def report_problem(self, reason: str) -> None:
        """Tell the gate why nothing runs, if its order has arrived."""
        if self._sockets:
            report(self._sockets[0], PROBLEM, reason)

    def _exec_guard(self, order: LaunchOrder, account: Account) -> NoReturn:
        workload, entry = order.workload, account.entry
        environment = {name: value for name, value in os.environ.items() if name != "RUNTIME_DIRECTORY"}
        environment |= {"HOME": entry.pw_dir, "USER": entry.pw_name, "LOGNAME": entry.pw_name, "SHELL": entry.pw_shell}
        environment |= {"L2SYNC_TOKEN": str(order.token), "L2SYNC_WORKLOAD": workload.name}
        words = command_line(
            "l2sync.workloads.command_guard",
            ",".join(map(str, self._sockets)),
            ",".join(map(str, (entry.pw_uid, entry.pw_gid, *account.groups))),
            workload.rights or "basic",
            workload.health_check.command if workload.health_check else "",
            order.directory,
            *workload.command,
        )
        os.execve(words[0], words, environment)


def writable_path(directory: str, policy: Policy) -> str:
    """The exception that the unit's sandbox needs for this directory; empty: none. Only a configured tree gets one."""
    if directory not in map(os.path.abspath, policy.trees):
        return ""
    real = Path(os.path.realpath(directory))
    return directory if any(real.is_relative_to(top) for top in _READ_ONLY) else ""


def update_link(link: Path, target: str) -> bool:
    """Point the link that ReadWritePaths= names to the target, or remove it. Returns whether that has changed it.

    systemd has followed the link before this process began. This way, the launcher needs no right to mount.
    """
    current = ""
    with contextlib.suppress(FileNotFoundError):
        current = os.readlink(link)
    if current == target:
        return False
    link.unlink(missing_ok=True)
    if target:
        link.symlink_to(target)
    return True
