"""`l2sync local`: list local changes of a receive-only tree."""

from __future__ import annotations

import sys
from pathlib import Path

import click
import msgspec

from l2sync.cli.base.connection import agent, socket_option
from l2sync.cli.base.output import full_path, name_of, say, say_json, say_names
from l2sync.schema.requests import LocalChange, LocalQuery
from l2sync.schema.shown import shown_local_change


@click.command()
@click.argument("tree", required=False)
@click.option("-0", "--null", is_flag=True, help="Print exact paths, each ended by a NUL, for xargs -0.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@socket_option
def local(tree: str | None, null: bool, as_json: bool, socket: Path | None) -> None:
    """List what was added, changed or deleted on this node in receive-only trees.

    Such a tree has direction = "receive" in the configuration. Changes made here are not sent to other nodes. To undo
    them, use `l2sync restore` with the tree's name or a path.
    \f
    Directories of which only the time has changed are left out.
    """
    if null and as_json:
        raise click.UsageError("use -0 or --json, not both")
    with agent(socket) as client:
        changes = client.ask(LocalQuery(tree), list[LocalChange])
    if as_json:
        say_json(msgspec.json.encode(list(map(shown_local_change, changes))), indent=2)
    elif null:
        say_names(full_path(one.root, one.path) for one in changes)
    elif changes:
        say(f"{one.what:<8}{name_of(full_path(one.root, one.path))}" for one in changes)
    elif sys.stdout.isatty():
        say("no local changes")
