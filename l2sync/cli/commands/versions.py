"""`l2sync versions`: list versions that were replaced or deleted."""

from __future__ import annotations

from pathlib import Path

import click
from rich.table import Table
from rich.text import Text

from l2sync.cli.base.connection import agent, named, socket_option
from l2sync.cli.base.console import console
from l2sync.cli.base.output import printable, say, say_json
from l2sync.cli.base.parameters import Since
from l2sync.schema.requests import KeptVersion, VersionsQuery
from l2sync.schema.wording import amount, date_time, some_names


@click.command()
@click.argument("path", required=False, type=click.Path())
@click.option(
    "--since",
    type=Since(),
    metavar="TIME",
    help="Only versions replaced since 03:00 or 2026-12-25, or within 1h30m.",
)
@click.option("--local", is_flag=True, help="Only those that this host keeps.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@socket_option
def versions(path: str | None, since: float | None, local: bool, as_json: bool, socket: Path | None) -> None:
    """List the versions that were replaced or deleted, and the hosts that keep them.

    PATH is a path in a tree, TREE:PATH, or a tree's name. It need not exist any more. Everything below it is listed
    too; without PATH, all trees. Symbolic links within the tree are followed, the last one only before a slash.

    The setting keep_versions_days says how long versions are kept. `l2sync restore` restores one, on any host.
    Hosts that can't be asked are named on standard error.
    """
    query = VersionsQuery(None if path is None else named(path), since or 0, everywhere=not local)
    with agent(socket) as client:
        reply = client.request(query)
        for line in reply.text.splitlines():
            say(f"l2sync: {line}", err=True)
        if as_json:
            say_json(reply.data)
            return
        found = client.decode(reply, list[KeptVersion])
    if found:
        # Lines are not wrapped in a pipe, so that programs and people can copy the ids.
        console(folded=False).print(_table(found))
    else:
        what = "" if path is None else f" of {printable(path)}"
        more = "" if what else " (to keep them: l2sync config set tree.NAME.keep_versions_days 7)"
        say(f"no versions{what} are kept" + (more if since is None else " from this time"))


def _table(found: list[KeptVersion]) -> Table:
    table = Table(box=None, pad_edge=False, header_style="dim")
    table.add_column("path", overflow="fold")
    for column in ("version", "replaced", "size"):
        table.add_column(column, justify="right" if column == "size" else "left", no_wrap=True)
    if has_hosts := any(one.hosts for one in found):
        table.add_column("kept on", overflow="fold")
    for one in found:
        size = amount(one.size) if one.kind == "file" else one.kind
        cells = [one.id, date_time(one.kept_ns), size, *([some_names(one.hosts)] if has_hosts else [])]
        table.add_row(Text(shown_path(one.tree, one.path)), *(Text(printable(cell)) for cell in cells))
    return table


def shown_path(tree: str, path: str) -> str:
    return f"{printable(tree)}:{printable(path)}"
