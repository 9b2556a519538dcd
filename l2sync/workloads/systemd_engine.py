"""The systemd engine: runs workloads as units, with their own users, limits and logs.

A declared command runs in l2sync-command@.service. Without one, the workload is l2sync-workload@.service, whose
program and user the host's administrator has set. That unit never takes a command from the gate.
"""

from __future__ import annotations

import msgspec
import trio

from l2sync.process.output import Output
from l2sync.schema.workloads import UNIT, Workload, is_command_unit, unit_of

from .command_unit import start_command
from .engine import NotStarted, RunningWorkload
from .units import RunningUnit, start_unit


class StartOrder(msgspec.Struct, frozen=True):
    """The first line on the connection to l2sync-workload@.service. The guard's deadlines follow."""

    name: str
    token: int
    directory: str


class SystemdEngine:
    """Starts units. ``users``: those as whom this host's configuration allows commands."""

    def __init__(self, users: tuple[str, ...] = ()) -> None:
        self.users = users

    async def start(self, workload: Workload, token: int, directory: str, output: Output) -> RunningWorkload:
        """Start the unit."""
        if is_command_unit(workload):
            return await start_command(workload, token, directory, output)
        unit = unit_of(workload)
        try:
            connection = await start_unit(workload, unit.removeprefix(UNIT).removesuffix(".service"))
        except OSError as error:
            return NotStarted(f"{unit} can't be started: {error}")
        output.add(f"{unit} has started; its output is in the journal: journalctl -u {unit}\n".encode())
        order = msgspec.json.encode(StartOrder(workload.name, token, directory)) + b"\n"
        await trio.SocketStream(connection).send_all(order)
        return RunningUnit(unit, connection)
