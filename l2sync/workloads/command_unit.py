"""The gate's side of l2sync-command@.service: it sends the order to the `launcher`, and talks to the guard."""

from __future__ import annotations

import contextlib
import socket
import sys

import msgspec
import trio

from l2sync.base.time_units import SECOND
from l2sync.process.boot_clock import boot_time
from l2sync.process.output import Output
from l2sync.schema.workloads import COMMAND_UNIT, Workload, unit_of

from .command_guard import AGAIN, CHECK_REPLY, CHECK_REQUEST, MAX_MESSAGE, PROBLEM, READY, STATUS
from .engine import NotStarted, RunningWorkload, exit_reason
from .launcher import LaunchOrder
from .units import RunningUnit, start_unit

_LAUNCH_TIMEOUT_S = 60.0
"""The launcher starts under the workload's CPU limit."""
_CHECK_GRACE_S = 1.0
_READ_SIZE = 16 << 10


async def start_command(workload: Workload, token: int, directory: str, output: Output) -> RunningWorkload:
    """Start the workload's command in its unit. If it can't run, it ends at once with the reason."""
    unit = unit_of(workload)
    socket_name = "command@" + unit.removeprefix(COMMAND_UNIT).removesuffix(".service")
    order = msgspec.json.encode(LaunchOrder(workload, token, directory)) + b"\n"
    reason = f"{unit} has ended before its command: see journalctl -u {unit}"
    try:
        for _ in range(2):  # the launcher may have to prepare the sandbox for the tree first
            with contextlib.ExitStack() as cleanup:
                running = RunningCommand(unit, await start_unit(workload, socket_name), output)
                cleanup.callback(running.close)
                with trio.fail_after(_LAUNCH_TIMEOUT_S):
                    reply = await running.send_order(order)
                    if reply == READY:
                        cleanup.pop_all()
                        return running
                    await running.wait()
            if reply.startswith(PROBLEM):
                reason = reply[1:].decode(errors="replace")
            if reply != AGAIN:
                break
    except (OSError, trio.TooSlowError) as error:
        reason = f"{unit} can't be started: {str(error) or 'its launcher does not answer'}"
    output.add(f"{reason}\n".encode())
    return NotStarted(reason)


class RunningCommand(RunningUnit):
    """A command in its unit."""

    def __init__(self, unit: str, connection: trio.socket.SocketType, output: Output) -> None:
        super().__init__(unit, connection)
        self._output = output
        kinds = socket.SOCK_SEQPACKET, socket.SOCK_STREAM, socket.SOCK_SEQPACKET
        pairs = [socket.socketpair(type=kind) for kind in kinds]
        self._reports, self._from_relay, self._checks = (trio.socket.from_stdlib_socket(ours) for ours, _ in pairs)
        self._theirs = [theirs for _, theirs in pairs]

    async def send_order(self, order: bytes) -> bytes:
        """Send the order; returns the first report, or nothing if the launcher has ended. Raises OSError."""
        fds = b"".join(one.fileno().to_bytes(4, sys.byteorder) for one in self._theirs)
        sent = await self._connection.sendmsg([order], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, fds)])
        self._close_theirs()
        while sent < len(order):
            sent += await self._connection.send(order[sent:])
        return await self._reports.recv(MAX_MESSAGE)

    async def wait(self) -> str:
        reports: dict[bytes, str] = {}
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._read_output)
                while message := await self._reports.recv(MAX_MESSAGE):
                    reports[message[:1]] = message[1:].decode(errors="replace")
                reason = await super().wait()
        finally:
            self.close()
        # systemd forgets the status of a unit that has not failed.
        return reports.get(PROBLEM) or (exit_reason(int(reports[STATUS])) if STATUS in reports else reason)

    async def check(self, deadline: int, output: Output) -> str:
        """Run the health check in the unit; returns its exit reason. The workload's user can forge the reply."""
        with trio.move_on_after((deadline - boot_time()) / SECOND + _CHECK_GRACE_S):
            with contextlib.suppress(OSError, trio.ClosedResourceError):
                await self._checks.send(CHECK_REQUEST.pack(deadline))
                while len(reply := await self._checks.recv(MAX_MESSAGE)) >= CHECK_REPLY.size:
                    answered, status = CHECK_REPLY.unpack_from(reply)
                    if answered == deadline:
                        output.add(reply[CHECK_REPLY.size :])
                        return exit_reason(status)
            await trio.sleep_forever()  # the unit may be ending, which is no failure of the check
        return "it has no result"

    def close(self) -> None:
        """Close all sockets. If the guard still runs, it ends the command."""
        for one in (self._connection, self._reports, self._from_relay, self._checks):
            one.close()
        self._close_theirs()

    def _close_theirs(self) -> None:
        for one in self._theirs:
            one.close()

    async def _read_output(self) -> None:
        while part := await self._from_relay.recv(_READ_SIZE):
            self._output.add(part)
