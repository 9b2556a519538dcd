"""`l2sync ban`: exclude a node from the cluster."""

from __future__ import annotations

from pathlib import Path

import click

from l2sync.cli.base.connection import agent, socket_option
from l2sync.cli.base.output import say
from l2sync.schema.requests import BanQuery


@click.command()
@click.argument("node")
@socket_option
def ban(node: str, socket: Path | None) -> None:
    """Exclude the node named NODE from the cluster, on all nodes.

    The ban lasts until `l2sync unban`. Nodes that are away learn of it when they return.

    A host that has the cluster key can return under another name. If the node may be hostile, replace the key too.
    \f
    The banned node's frames are dropped, its locks end, and its own agent reports the ban. If no node has had this
    name, the command suggests similar ones, and exits with 1.
    """
    with agent(socket) as client:
        client.request(BanQuery(node, True))
    say(f"{node} is banned; if it may be hostile, replace the cluster key too (see l2sync key --help)")
