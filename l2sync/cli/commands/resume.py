"""`l2sync resume`: end the pause of a tree on this host."""

from __future__ import annotations

from pathlib import Path

import click

from l2sync.cli.base.connection import agent, named, socket_option
from l2sync.cli.base.output import say
from l2sync.schema.requests import ResumeQuery


@click.command()
@click.argument("tree")
@socket_option
def resume(tree: str, socket: Path | None) -> None:
    """Sync TREE on this host again, after `l2sync pause`.

    The whole tree is scanned, and the changes of both sides are merged. `l2sync flush` waits for that.

    Exit status 1: no user has paused the tree on this host.
    """
    with agent(socket) as client:
        say(client.request(ResumeQuery(named(tree))).text)
