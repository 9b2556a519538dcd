"""`l2sync unban`: lift a ban."""

from __future__ import annotations

from pathlib import Path

import click

from l2sync.cli.base.connection import agent, socket_option
from l2sync.cli.base.output import say
from l2sync.schema.requests import BanQuery


@click.command()
@click.argument("node", required=False)
@click.option("--all", "every", is_flag=True, help="Lift all bans that this node knows.")
@socket_option
def unban(node: str | None, every: bool, socket: Path | None) -> None:
    """Lift the ban of the node named NODE. Its agent joins again within seconds.

    --all lifts all bans. Use it on each node if a hostile member has banned the others. Before that, replace the key.
    Then ban the hostile member.
    \f
    A ban by a quorum setting is lifted with `l2sync setting unset l2sync/ban/NODE`.
    """
    if (node is None) != every:
        raise click.UsageError("name a node, or use --all")
    with agent(socket) as client:
        client.request(BanQuery(node or "", False))
    say("all bans are lifted" if every else f"{node} is no longer banned")
