"""`l2sync version`: show the installed and the running version."""

from __future__ import annotations

import contextlib
from pathlib import Path

import click

from l2sync import __version__
from l2sync.cli.base.agent_status import ask_status
from l2sync.cli.base.connection import agent, socket_option
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.output import say


@click.command()
@socket_option
def version(socket: Path | None) -> None:
    """Show the installed version, and the version of the running agent if it is another.
    \f
    If they differ, restart the agent. If l2sync was installed from a checkout, the version names the commit.
    """
    say(f"l2sync {__version__}")
    with contextlib.suppress(Failure), agent(socket) as client:
        runs = ask_status(client).node.version
        if runs != __version__:
            say(f"the agent runs {runs}; to update it: systemctl restart l2sync")
