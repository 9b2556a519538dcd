"""All routes of the batu API."""

from __future__ import annotations

from l2sync.client.trio_client import TrioClient

from .extra_commands import ExtraCommands
from .group import Group
from .group_routes import group_routes
from .machine_routes import machine_routes
from .machine_store import MachineStore
from .responses import BatuRoute


def batu_routes(agent: TrioClient, allow_commands: tuple[str, ...] = ()) -> list[BatuRoute]:
    """The routes, served through this agent. ``allow_commands``: extra command lines that clients may run."""
    return [*group_routes(Group(agent)), *machine_routes(MachineStore(agent), ExtraCommands(allow_commands))]
