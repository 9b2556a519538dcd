"""All routes of the management API."""

from __future__ import annotations

from l2sync.client.trio_client import TrioClient

from .answers import ManagementRoute
from .extra_commands import ExtraCommands
from .group import Group
from .group_routes import group_routes
from .machine_routes import machine_routes
from .machine_store import MachineStore


def management_routes(agent: TrioClient, allow_commands: tuple[str, ...] = ()) -> list[ManagementRoute]:
    """The routes of a host with this agent. ``allow_commands``: command lines that clients may run besides."""
    return [*group_routes(Group(agent)), *machine_routes(MachineStore(agent), ExtraCommands(allow_commands))]
