"""`l2sync segments`: the Ethernet segments that the cluster spans, and the links between them."""

from __future__ import annotations

from pathlib import Path

import click
import msgspec

from l2sync.cli.base.connection import agent, socket_option
from l2sync.cli.base.console import console
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import say_json
from l2sync.schema.overlay import BridgeInfo, BridgeQuery, SegmentsInfo, SegmentsQuery
from l2sync.schema.shown_segments import shown_segments


@click.command()
@click.option("--json", "as_json", is_flag=True, help="All of it as JSON.")
@click.option("--client-keys", "keys", is_flag=True, help="Print the secret keys for ZeroMQ clients instead, as JSON.")
@socket_option
@click.pass_context
def segments(ctx: click.Context, as_json: bool, keys: bool, socket: Path | None) -> None:
    """Show the segments of the cluster, the bridge of each, and its link from here.

    If segments are not joined, it says why, and what to do.

    Exit status: 0 all are joined, 3 some are not, 1 this host names no segment, or has no gate.
    \f
    For each link it shows the round-trip time, the current rate and the traffic, and for each segment the standby
    hosts.
    """
    if keys:
        _say_keys(socket)
        return
    with agent(socket) as client:
        told = shown_segments(client.ask(SegmentsQuery(), SegmentsInfo))
    if as_json:
        say_json(msgspec.json.encode(told), indent=2)
    else:
        from l2sync.cli.status.segments import render_segments

        console().print(render_segments(told))
    ctx.exit(Code.OK if told.joined else Code.TIMEOUT)


def _say_keys(socket: Path | None) -> None:
    from l2sync.cli.base.gate_settings import missing_package

    try:
        from l2sync.bridge.links.client_keys import client_keys
    except ModuleNotFoundError as error:
        raise missing_package(error) from None
    with agent(socket) as client:
        secrets = client.ask(BridgeQuery(), BridgeInfo).secrets
    if not secrets:
        raise Failure("there are no keys for clients: set segment under [cluster]")
    say_json(msgspec.json.encode(client_keys(secrets[0])), indent=2)
