"""`l2sync conflicts`: list conflict copies."""

from __future__ import annotations

import sys
from pathlib import Path

import click
import msgspec

from l2sync.cli.base.connection import agent, socket_option
from l2sync.cli.base.output import full_path, name_of, say, say_json, say_names
from l2sync.schema.requests import ConflictCopy, ConflictsQuery
from l2sync.schema.shown import shown_conflict

from .resolve import say_long


@click.command()
@click.argument("tree", required=False)
@click.option("-0", "--null", is_flag=True, help="Print exact paths, each ended by a NUL, for xargs -0.")
@click.option("-l", "--long", is_flag=True, help="Also show the versions of each file: author, time, size.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@socket_option
def conflicts(tree: str | None, null: bool, long: bool, as_json: bool, socket: Path | None) -> None:
    """List the conflict copies in TREE, or in all trees.

    Special characters in paths are escaped. Programs should use -0 or --json. `l2sync resolve` resolves conflicts.
    \f
    `-0` refuses to write to a terminal.
    """
    if null + as_json + long > 1:
        raise click.UsageError("use only one of -0, -l and --json")
    with agent(socket) as client:
        copies = client.ask(ConflictsQuery(tree), list[ConflictCopy])
    if as_json:
        say_json(msgspec.json.encode(list(map(shown_conflict, copies))), indent=2)
    elif null:
        say_names(full_path(copy.root, copy.path) for copy in copies)
    elif long and copies:
        say_long(copies)
    elif copies:
        say("\n".join(name_of(full_path(copy.root, copy.path)) for copy in copies))
    elif sys.stdout.isatty():
        say("no conflicts")
