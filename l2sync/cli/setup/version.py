"""`l2sync version`: show the installed and the running version."""

from __future__ import annotations

import contextlib
from pathlib import Path

import click

from l2sync import __version__, native
from l2sync.cli.base.agent_status import ask_status
from l2sync.cli.base.connection import agent, socket_option
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.output import say


@click.command()
@socket_option
def version(socket: Path | None) -> None:
    """Show the installed version, and that of the running agent if it differs.

    It also shows the data path of each: "compiled", or the slower "python" if the C module is missing.
    \f
    If they differ, restart the agent. If l2sync was installed from a checkout, the version names the commit.
    """
    say(f"l2sync {__version__}")
    say(f"data path: {native.DATA_PATH}" + (f" (slow: {native.SLOW_REASON})" if native.SLOW_REASON else ""))
    with contextlib.suppress(Failure), agent(socket) as client:
        running = ask_status(client).node
        if running.version != __version__:
            say(f"the agent runs {running.version}; to update it: systemctl restart l2sync")
        if running.data_path:
            say(f"the agent's data path: {running.data_path}")
