"""`l2sync flush`: wait until all online nodes have all changes."""

from __future__ import annotations

import os
import select
import sys
from pathlib import Path

import click

from l2sync.cli.base.connection import agent, ask_patiently, socket_option
from l2sync.cli.base.output import say
from l2sync.cli.base.parameters import Duration
from l2sync.client.blocking import Client
from l2sync.schema.requests import FlushQuery, Reply

_QUIET_S = 1.0
"""A flush that ends sooner shows no progress."""


@click.command()
@click.argument("tree", required=False)
@click.option("--timeout", type=Duration(), default="60s", show_default=True, metavar="TIME", help="How long to wait.")
@click.option("--all", "everybody", is_flag=True, help="Also wait for nodes that are away.")
@socket_option
def flush(tree: str | None, timeout: float, everybody: bool, socket: Path | None) -> None:
    """Wait until all online nodes have everything that is on this node's disk now.

    It also ends a deployment: `l2sync undo` reverts later changes on this host apart from earlier ones.

    Exit status 3: the time is over. The command then names the nodes that lack something.
    \f
    The answer counts the hosts that have the tree, with this one. It names those that are away, or do not have it.
    If other hosts are online and none has the tree, flush fails with exit status 1, unless a host that is away was
    seen with it since the agent was started.

    If standard error is a terminal, it shows the size, the time left and the files under way. Otherwise the command
    says once, after three seconds, what it waits for, such as a lock and its holder. Files that cannot be read here
    stop a flush; later changes do not.

    The kernel does not report writes through mmap(2), or through a hard link outside the tree. In a tree of up to
    10,000 entries, flush finds them. In a larger one, the next full scan does (`rescan_s`, or `l2sync rescan`).

    Flush works under a lock of the same node:

        l2sync lock /srv/www -- sh -c 'deploy && l2sync flush'
    """
    with agent(socket) as client:
        reply = _ask(client, FlushQuery(tree, timeout, everybody, ends_deployment=True))
    say(reply.text or "all online nodes have all changes")


def _ask(client: Client, query: FlushQuery) -> Reply:
    if sys.stderr is None or not sys.stderr.isatty() or os.environ.get("TERM") in ("dumb", "unknown"):
        return ask_patiently(client, query, lambda status: status.reasons)
    client.send(query)
    if not select.select([client], (), (), _QUIET_S)[0]:
        from l2sync.cli.status.flush_progress import show_until_reply  # only here, for a faster start

        show_until_reply(client, query.tree)
    return client.receive()
