"""The engine interface, and the process engine, which runs a command as a child of the gate."""

from __future__ import annotations

import contextlib
import math
import os
import signal
import subprocess
import uuid
from typing import Protocol

import trio

from l2sync.process.boot_clock import boot_time
from l2sync.process.descendants import KILL_INTERVAL_S, descendants, send_signal, with_environment
from l2sync.process.entry_point import command_line
from l2sync.process.guard import END_TIMES, POLL_S
from l2sync.process.output import Output
from l2sync.process.rights import Rights
from l2sync.schema.workloads import Workload, is_confined

from .confinement import Confinement
from .usage import Meter, Usage

_READ_SIZE = 16 << 10
_GUARD_GRACE = 250_000_000
"""A guard that is still running this long after the kill deadline (ns) is stuck, and is killed itself."""


def exit_reason(status: int) -> str:
    """How a workload has ended, for users. ``status``: that of its guard; negative: the signal that has ended that."""
    if status < 0:
        return f"its guard was ended by signal {-status}"
    if status > 128:
        return f"it was ended by signal {status - 128}"
    return f"it has ended with status {status}"


KILL_REASONS = frozenset((exit_reason(128 + signal.SIGKILL), exit_reason(-signal.SIGKILL)))
"""The exit reasons of a workload that had no chance to finish."""


class RunningWorkload(Protocol):
    """A handle on a started workload. It ends at the deadlines that were set last, whatever happens to the gate."""

    def end_at(self, terminate_at: int, kill_at: int) -> None:
        """Set the SIGTERM and SIGKILL deadlines (`boot_time`)."""

    async def wait(self) -> str:
        """Wait until all its processes have ended; returns the exit reason, for users."""

    async def measure(self) -> Usage | None:
        """What it has used since the last measurement; None: unknown."""


class NotStarted:
    """A workload that could not be started."""

    def __init__(self, reason: str) -> None:
        self._reason = reason

    def end_at(self, terminate_at: int, kill_at: int) -> None:
        """Nothing runs."""

    async def wait(self) -> str:
        return self._reason

    async def measure(self) -> Usage | None:
        return None


class WorkloadEngine(Protocol):
    """One way to run workloads."""

    async def start(self, workload: Workload, token: int, directory: str, output: Output) -> RunningWorkload:
        """Start a workload in this directory. If it can't run, it ends at once, and its output says why."""


class ProcessEngine:
    """Runs commands as the gate's user, each under a deadline guard."""

    def __init__(self, guard: str = "l2sync.workloads.guard", confinement: Confinement | None = None) -> None:
        """``guard``: the guard's module. Without a ``confinement``, only programs with all rights can start."""
        self._guard, self._confinement = guard, confinement or Confinement()

    async def start(self, workload: Workload, token: int, directory: str, output: Output) -> RunningWorkload:
        """Start the command in this directory. If it can't run, it ends at once, and its output says why."""
        limits = [str(workload.memory), str(math.ceil(workload.cpu))]
        confinement = self._confinement._replace(rights=Rights[(workload.rights or "admin").upper()])
        options = confinement.arguments() if is_confined(workload) else []
        command = command_line(self._guard, *options, *limits, directory, *workload.command)
        run_id = uuid.uuid4().hex  # unlike the token, no process of another cluster on this host has it
        environment = os.environ | {"L2SYNC_TOKEN": str(token), "L2SYNC_WORKLOAD": workload.name, "L2SYNC_RUN": run_id}
        if confinement.control_socket:
            environment["L2SYNC_SOCKET"] = confinement.control_socket
        read_fd, write_fd = os.pipe2(os.O_CLOEXEC)
        try:
            process = await trio.lowlevel.open_process(
                command,
                stdin=read_fd,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                env=environment,
                start_new_session=True,
            )
        except OSError as error:
            os.close(write_fd)
            return NotStarted(f"its command can't be started: {error.strerror}")
        except BaseException:
            os.close(write_fd)
            raise
        finally:
            os.close(read_fd)
        os.set_blocking(write_fd, False)  # a guard that was stopped by a signal does not read
        return _RunningProcess(process, write_fd, output, f"L2SYNC_RUN={run_id}".encode())


class _RunningProcess:
    """A command under its guard. ``marker``: an environment entry that finds its processes if the guard is killed."""

    def __init__(self, process: trio.Process, deadline_fd: int, output: Output, marker: bytes) -> None:
        self._process, self._deadline_fd, self._output, self._marker = process, deadline_fd, output, marker
        self._meter = Meter()
        self._kill_at: int | None = None

    def end_at(self, terminate_at: int, kill_at: int) -> None:
        self._kill_at = kill_at
        with contextlib.suppress(OSError):  # it has ended
            os.write(self._deadline_fd, END_TIMES.pack(terminate_at, kill_at))

    async def wait(self) -> str:
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._read_output)
                status = await self._wait_for_guard()
                while status < 0 and (left := with_environment(self._marker)):
                    send_signal(left, signal.SIGKILL)  # the guard was killed, so nobody else ends them
                    await trio.sleep(KILL_INTERVAL_S)
        finally:
            os.close(self._deadline_fd)  # so that the guard ends it, if we don't wait any longer
        return exit_reason(status)

    async def _wait_for_guard(self) -> int:
        while True:
            with trio.move_on_after(POLL_S):
                return await self._process.wait()
            if self._kill_at is not None and boot_time() > self._kill_at + _GUARD_GRACE:
                self._process.kill()

    async def _read_output(self) -> None:
        assert self._process.stdout is not None
        async with self._process.stdout as stream:
            while part := await stream.receive_some(_READ_SIZE):
                self._output.add(bytes(part))

    async def measure(self) -> Usage | None:
        return self._meter.measure(descendants(self._process.pid))
