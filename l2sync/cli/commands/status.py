"""`l2sync status`: show whether all nodes are in sync, and if not, why."""

from __future__ import annotations

import contextlib
from pathlib import Path

import click

from l2sync.cli.base.agent_status import ask_status
from l2sync.cli.base.connection import agent, socket_option
from l2sync.cli.base.output import say_json
from l2sync.cli.base.parameters import Duration, Span
from l2sync.cli.status.layout import show
from l2sync.cli.status.tables import render_status
from l2sync.schema.requests import StatusQuery


@click.command()
@click.option("--json", "as_json", is_flag=True, help="Print JSON; with --watch, one line each time.")
@click.option("-v", "--verbose", is_flag=True, help="Also show more files, digests, free space and counters.")
@click.option("--watch", is_flag=True, help="Update the display until Ctrl-C.")
@click.option("--check", is_flag=True, help="Print one line for monitoring; exit status: 0 OK, 1 warning, 2 critical.")
@click.option(
    "--max-away",
    type=Span(3650),
    default="1h",
    show_default=True,
    metavar="TIME",
    help="With --check: how long a node may be away, or this one alone.",
)
@click.option(
    "--interval",
    metavar="TIME",
    type=Duration(0.05),
    default="1s",
    show_default=True,
    help="With --watch: the time between updates.",
)
@socket_option
def status(
    as_json: bool, verbose: bool, watch: bool, check: bool, max_away: int, interval: float, socket: Path | None
) -> None:
    """Show whether all online nodes are in sync, and if not, why.

    Below that are the trees, running transfers, problems with their remedies, and the other nodes.
    \f
    The first line is the result, such as "IN SYNC on 2 of 3 hosts (web3 away for 3 h)". It counts this host and the
    expected ones: those that `expect` names, or else those that were online within 30 days and are not banned. A host
    that does not have a tree is named, and is not counted as in sync. "NOT SHARED" means that no other host has one of
    the trees. "ALONE" means that no other host is online; the cause follows if it is known.

    A path that cannot be read or updated here is listed with the reason and its next retry, and delays only what
    depends on it. It is retried after 5 seconds, then less often, but at least every 5 minutes. Network problems are
    shown too: a switch that limits broadcast or multicast, a host with a smaller MTU, and nodes that do not hear each
    other. `--watch` continues across a restart of the agent.
    """
    if check and (as_json or watch):
        raise click.UsageError("--check cannot be combined with --json or --watch")
    # These modules are imported only where they are used, for a faster start.
    if check:
        from l2sync.cli.status import monitoring

        monitoring.check(socket, max_away)
    if watch:
        from l2sync.cli.status.watch import watch_json, watch_tables

        with contextlib.suppress(KeyboardInterrupt):
            watch_json(socket, interval) if as_json else watch_tables(socket, interval, verbose)
        return
    with agent(socket) as client:
        if as_json:
            say_json(client.request(StatusQuery()).data, indent=2)
        else:
            show(render_status(ask_status(client), verbose))
