"""`l2sync forget`: remove a node that will not return."""

from __future__ import annotations

from pathlib import Path

import click

from l2sync.cli.base.connection import agent, socket_option
from l2sync.cli.base.output import say
from l2sync.schema.requests import ForgetQuery


@click.command()
@click.argument("nodes", metavar="NODE...", nargs=-1, required=True)
@socket_option
def forget(nodes: tuple[str, ...], socket: Path | None) -> None:
    """Remove the nodes named NODE, which are away and will not return.

    Otherwise every node expects them for 30 days, and reports them as away. If a removed node returns, it is a member
    as before. A member of the quorum stays one until `l2sync quorum remove`.
    \f
    The command applies to all nodes, also to those that are away. Until then `l2sync status --check` warns of the node,
    and `l2sync flush --all` waits for it. A node that `expect` names has to be removed from the configuration.
    """
    with agent(socket) as client:
        for node in nodes:
            note = client.request(ForgetQuery(node)).text
            say(f"{node} is no longer expected")
            if note:
                say(note)
