"""`l2sync conflicts`: list conflict copies."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import click
import msgspec

from l2sync.cli.base.connection import agent, named, socket_option
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.output import full_path, name_of, say, say_json, say_names
from l2sync.schema.requests import ConflictCopy, ConflictsQuery
from l2sync.schema.shown import shown_conflict

from .conflict_diff import copies_at, say_difference
from .resolve import say_long


@click.command()
@click.argument("tree", required=False)
@click.option("-0", "--null", is_flag=True, help="Print exact paths, each ended by a NUL, for xargs -0.")
@click.option("-l", "--long", is_flag=True, help="Also show the versions of each file: author, time, size.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@click.option(
    "--diff",
    metavar="PATH",
    type=click.Path(readable=False),
    help="Show how the conflict copies of PATH differ from their files, as a unified diff.",
)
@socket_option
def conflicts(tree: str | None, null: bool, long: bool, as_json: bool, diff: str | None, socket: Path | None) -> None:
    """List the conflict copies in TREE, or in all trees.

    Special characters in paths are escaped. Programs should use -0 or --json. `l2sync resolve` resolves conflicts.
    \f
    `-0` refuses to write to a terminal.

    With `--diff`, PATH is a file, one of its copies, a directory, or a tree. Lines with `-` are the current version's,
    those with `+` the copy's. Differences of type, link target, mode, owner and extended attributes come first. Binary
    files are only said to differ. On a terminal, control characters are escaped. The files are read with the caller's
    rights, and only root can read `.l2sync/conflicts`. Exit status 1: PATH has no conflict copies.
    """
    if null + as_json + long + (diff is not None) > 1:
        raise click.UsageError("use only one of -0, -l, --json and --diff")
    with agent(socket) as client:
        copies = client.ask(ConflictsQuery(tree), list[ConflictCopy])
    if diff is not None:
        _say_differences(diff, copies)
    elif as_json:
        say_json(msgspec.json.encode(list(map(shown_conflict, copies))), indent=2)
    elif null:
        say_names(full_path(copy.root, copy.path) for copy in copies)
    elif long and copies:
        say_long(copies)
    elif copies:
        say(name_of(full_path(copy.root, copy.path)) for copy in copies)
    elif sys.stdout.isatty():
        say("no conflicts")


def _say_differences(path: str, copies: list[ConflictCopy]) -> None:
    """Print the differences of the copies that ``path`` means. Raises Failure if there is none."""
    if not path:
        raise click.UsageError("--diff needs a path or a tree")
    wanted = copies_at(named(path), copies)
    if not wanted:
        raise Failure(f"{name_of(os.fsencode(path))} has no conflict copies: see l2sync conflicts")
    for copy in wanted:
        say_difference(copy)
