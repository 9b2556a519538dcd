"""`l2sync pause`: stop syncing a tree on this host."""

from __future__ import annotations

from pathlib import Path

import click

from l2sync.cli.base.connection import agent, named, socket_option
from l2sync.cli.base.output import say
from l2sync.cli.base.parameters import Span
from l2sync.schema.requests import MAX_PAUSE_DAYS, PauseQuery


@click.command()
@click.argument("tree")
@click.option("--for", "span", type=Span(MAX_PAUSE_DAYS), metavar="TIME", help="Resume after a time, such as 1h.")
@socket_option
def pause(tree: str, span: int | None, socket: Path | None) -> None:
    """Stop syncing TREE on this host, for maintenance.

    When the command returns, the agent neither reads the tree nor writes to it. The other hosts go on with each other.
    `l2sync status` shows the pause on all hosts, and `l2sync flush` fails. TREE is a tree's name or its root directory.

    The pause lasts until `l2sync resume`, or for the time of --for, also over restarts. Then the changes of both sides
    are merged, as after an absence. A mass deletion is held as usual.
    \f
    `--for` takes up to 30d. The latest command counts. Changes that were not sent yet wait for the end of the pause:
    run `l2sync flush` first if the other hosts need them.
    """
    with agent(socket) as client:
        say(client.request(PauseQuery(named(tree), span or 0)).text)
