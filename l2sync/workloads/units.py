"""Starts and watches the systemd units of workloads, through systemctl. A rule of polkit allows that.

The unit's standard input is a connection to the gate, which systemd itself opens. So the unit can't be started without
the gate, and its deadline guard gets the deadlines as if it were the gate's child.
"""

from __future__ import annotations

import contextlib
import os
import select
import socket
import struct
import time
import uuid
from pathlib import Path

import trio

from l2sync.process.guard import END_TIMES
from l2sync.schema.workloads import Workload, unit_of

from .engine import exit_reason
from .usage import Usage

_SOCKET_DIR = Path("/run/l2sync-gate")
"""Only the gate's user and root get in."""
_START_TIMEOUT_S = 15.0
_POLL_INTERVAL_S = 0.1
_ENDED_STATES = ("inactive", "failed")


async def start_unit(workload: Workload, socket_name: str) -> trio.socket.SocketType:
    """Start the workload's unit with its limits; returns the connection to its standard input. Raises OSError."""
    unit, path, temporary = unit_of(workload), _SOCKET_DIR / socket_name, _SOCKET_DIR / f"new@{uuid.uuid4().hex}"
    cpu = f"{max(1, workload.cpu * 100):.0f}%" if workload.cpu else ""
    try:
        with trio.socket.socket(trio.socket.AF_UNIX) as listener:
            await listener.bind(str(temporary))  # an escaped name may be too long for a socket address
            listener.listen(1)
            temporary.replace(path)
            limits = f"CPUQuota={cpu}", f"MemoryMax={workload.memory or 'infinity'}"
            await _systemctl("set-property", "--runtime", unit, *limits)
            await _systemctl("restart", unit)
            with trio.move_on_after(_START_TIMEOUT_S):
                return await _accept_systemd(listener)
            raise OSError("it does not connect to the gate")
    finally:
        for one in (temporary, path):
            with contextlib.suppress(OSError):
                one.unlink()


async def _accept_systemd(listener: trio.socket.SocketType) -> trio.socket.SocketType:
    """The first connection that root has made. Workloads of the engine ``process`` can connect, too."""
    while True:
        connection, _ = await listener.accept()
        if struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[1] == 0:
            return connection
        connection.close()


class RunningUnit:
    """A started unit. ``connection``: the standard input of its guard."""

    def __init__(self, unit: str, connection: trio.socket.SocketType) -> None:
        self._unit, self._connection = unit, connection
        self._measured = time.monotonic(), 0

    def end_at(self, terminate_at: int, kill_at: int) -> None:
        with contextlib.suppress(OSError):  # it has ended
            os.write(self._connection.fileno(), END_TIMES.pack(terminate_at, kill_at))

    async def wait(self) -> str:
        with self._connection, select.epoll() as ended:
            # systemd shuts down its direction at once, so there is always something to read. Only the hang-up counts.
            ended.register(self._connection.fileno(), 0)
            await trio.lowlevel.wait_readable(ended.fileno())
        # If its guard was killed, systemd ends what is left.
        while True:
            properties = await self._show("ActiveState", "ExecMainCode", "ExecMainStatus")
            if properties.get("ActiveState") in _ENDED_STATES:
                status = int(properties.get("ExecMainStatus") or 0)
                signalled = int(properties.get("ExecMainCode") or 0) in (os.CLD_KILLED, os.CLD_DUMPED)
                return exit_reason(-status if signalled else status)
            await trio.sleep(_POLL_INTERVAL_S)

    async def measure(self) -> Usage | None:
        properties = await self._show("CPUUsageNSec", "MemoryCurrent")
        if len(properties) < 2 or not all(value.isdigit() for value in properties.values()):
            return None
        now, spent = time.monotonic(), int(properties["CPUUsageNSec"])
        (before, spent_before), self._measured = self._measured, (now, spent)
        return Usage(round((spent - spent_before) / 1e9 / (now - before), 2), int(properties["MemoryCurrent"]))

    async def _show(self, *names: str) -> dict[str, str]:
        """Properties of the unit; none if systemd does not answer."""
        try:
            text = await _systemctl("show", f"--property={','.join(names)}", self._unit)
        except OSError:
            return {}
        return dict(line.split("=", 1) for line in text.splitlines())


async def _systemctl(*arguments: str) -> str:
    """Run systemctl; returns what it prints. Raises OSError with its error."""
    command = ["systemctl", "--no-ask-password", *arguments]
    result = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    if result.returncode:
        raise OSError(result.stderr.decode(errors="replace").strip() or f"systemctl ends with {result.returncode}")
    return result.stdout.decode()
