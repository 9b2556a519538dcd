"""`l2sync resolve`: resolve conflicts. Also prints the versions of files for `l2sync conflicts -l`."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import groupby
from pathlib import Path
from typing import get_args

import click
import msgspec

from l2sync.cli.base.connection import agent, named, socket_option
from l2sync.cli.base.exit_codes import Code
from l2sync.cli.base.output import full_path, name_of, on_terminal, printable, say, say_json
from l2sync.cli.base.parameters import choice
from l2sync.client.blocking import Client
from l2sync.schema.requests import ConflictCopy, ConflictsQuery, Keep, Resolved, ResolveQuery
from l2sync.schema.shown import shown_result
from l2sync.schema.wording import amount, count, date_time


@click.command()
@click.argument("paths", nargs=-1, metavar="PATH|TREE...", type=click.Path())
@click.option(
    "--keep",
    type=choice(get_args(Keep)),
    required=True,
    help="The version to keep: written here, on another node, or last; the one at PATH itself; or all.",
)
@click.option("--all", "everything", is_flag=True, help="Resolve all conflicts in all trees.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation of --all.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@socket_option
def resolve(
    paths: tuple[str, ...], keep: Keep, everything: bool, yes: bool, as_json: bool, socket: Path | None
) -> None:
    """Resolve the conflicts of PATH and of everything below it, on all nodes.

    PATH is a file that has conflict copies, one of the copies, a directory, or a tree's name.

    --keep ours keeps the version written on this node, theirs that of another node, newest the one modified last. With
    --keep this, PATH itself is the version to keep: the file, or one of its copies. The other versions are removed.
    They stay among the kept versions if the configuration sets keep_versions_days. --keep both removes nothing: it
    gives the conflict copies ordinary names.

    Exit status 1: some conflicts could not be resolved, or PATH has none.
    \f
    Except with `--keep this`, the path of a conflict copy means that copy alone. A copy that was edited or renamed is
    an ordinary file, and is not removed. A file that has changed since the last scan is left alone. In a sticky
    directory, only a version of the same user, of root or of the directory's owner can replace a file; otherwise use
    `--keep both`, or move the file yourself.
    """
    if bool(paths) == everything:
        raise click.UsageError("name paths or trees, or use --all")
    if everything and keep == "this":
        raise click.UsageError("--keep this needs the path of the version to keep")
    with agent(socket) as client:
        if everything and keep != "both" and not yes and on_terminal():
            _ask(client)
        queries = [ResolveQuery(keep, named(path)) for path in paths] or [ResolveQuery(keep)]
        done = [one for query in queries for one in client.ask(query, list[Resolved])]
    if as_json:
        say_json(msgspec.json.encode(list(map(shown_result, done))), indent=2)
    elif done:
        for one in done:
            _say(one)
    else:
        say("no conflicts")
    if any(one.failed for one in done):
        raise click.exceptions.Exit(Code.NO)


def _ask(client: Client) -> None:
    """Show how many versions there are, and ask for confirmation. Raises Exit if the answer is no."""
    copies = client.ask(ConflictsQuery(), list[ConflictCopy])
    files = len({(one.root, one.of or one.path) for one in copies})
    if copies:
        beside = count(len(copies), "conflict copy", "conflict copies")
        say(f"{count(files, 'file')} with {beside}: l2sync conflicts -l")
        if not click.confirm("Keep one version of each file, and remove the others on all nodes?"):
            raise click.exceptions.Exit(Code.NO)


def say_long(copies: Iterable[ConflictCopy]) -> None:
    """Print each file with its versions: time, size and author."""
    for (root, path), some in groupby(copies, key=lambda one: (one.root, one.of)):
        together = list(some)
        first = together[0]
        stands = f"current {_version(first.of_author, first.of_mtime_ns, first.of_size)}"
        now = stands if first.of_author else "no file has this name now"
        say([name_of(full_path(root, path)), f"  {now}"])
        for copy in together:
            label = name_of(copy.path.rpartition(b"/")[2])
            say(f"  copy    {_version(copy.author, copy.mtime_ns, copy.size)}  {label}")


def _version(author: str, mtime_ns: int, size: int) -> str:
    return f"{date_time(mtime_ns)}  {amount(size):>9}  by {printable(author) or 'an unknown node'}"


def _say(one: Resolved) -> None:
    where = name_of(full_path(one.root, one.path))
    if one.failed:
        say(f"l2sync: {where}: {printable(one.failed)}", err=True)
    elif one.paths:
        names = ", ".join(name_of(path.rpartition(b"/")[2]) for path in one.paths)
        say(f"{where}: kept; the copies are now named {names}")
    else:
        say(f"{where}: kept the version of {printable(one.author)}, {date_time(one.mtime_ns)}{_fate(one)}")


def _fate(one: Resolved) -> str:
    """What has happened to the other versions."""
    removed = one.lost - one.kept
    parts = [f"{count(one.kept, 'other')} kept in l2sync versions"] if one.kept else []
    parts += [f"{count(removed, 'other')} removed"] if removed else []
    return "".join(f"; {part}" for part in parts)
