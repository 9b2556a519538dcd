"""`l2sync reload`: reload the configuration and the key file."""

from __future__ import annotations

from pathlib import Path

import click

from l2sync.cli.base.connection import agent, socket_option
from l2sync.cli.base.output import say
from l2sync.schema.requests import ReloadQuery


@click.command()
@socket_option
def reload(socket: Path | None) -> None:
    """Make the agent reload its configuration and its key file.

    If one of them has a fault, the command names it, and the agent keeps its settings. It also refuses keys that would
    cut off a node that is online. `state_dir`, `control_socket` and `control_group` change only with a restart: the
    command applies all else, names them, and fails. `l2sync status` shows what was not applied.

    The gate reads [gate] and [overlay] again at SIGHUP. `systemctl reload l2sync` reloads both.
    \f
    The command returns when the new settings are in force, or exits with 1.
    """
    with agent(socket) as client:
        client.request(ReloadQuery())
    say("the configuration and the keys are reloaded")
