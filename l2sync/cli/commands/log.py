"""`l2sync log`: show who changed what, and when."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterable, Iterator
from itertools import groupby
from pathlib import Path

import click
import msgspec

from l2sync.cli.base.connection import agent, named, socket_option
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import name_of, on_terminal, printable, say, say_json
from l2sync.cli.base.parameters import Since
from l2sync.schema.history import DeploymentsQuery
from l2sync.schema.requests import ChangeRecord, ChangesTold, LogQuery
from l2sync.schema.shown import shown_change
from l2sync.schema.wording import count, date_time

from .deployments import grouped_lines, list_deployments

_AGAIN_S = 0.5
_LAST = 10
"""The number of earlier changes that --follow shows first, unless -n or --since is given."""


@click.command()
@click.argument("path", type=click.Path(readable=False), required=False)
@click.option("-n", "--lines", "last", type=click.IntRange(0, 10**9), metavar="N", help="Only the last N changes.")
@click.option("-f", "--follow", is_flag=True, help="Keep showing new changes, until Ctrl-C.")
@click.option("--since", type=Since(), metavar="TIME", help="Only changes since 03:00 or 2026-12-25, or within 1h30m.")
@click.option("-d", "--deployments", is_flag=True, help="One line for each deployment, with its ID for `l2sync undo`.")
@click.option("--json", "as_json", is_flag=True, help="Print a line of JSON for each change or deployment.")
@socket_option
def log(
    path: str | None,
    last: int | None,
    follow: bool,
    since: float | None,
    deployments: bool,
    as_json: bool,
    socket: Path | None,
) -> None:
    """Show who changed what at or below PATH, or in all trees, oldest first.

    PATH is a tree's name, a path in a tree, or TREE:PATH. It need not exist any more.

    Each line has the time, the kind of change, the host, and the path. Files that moved with their directory share one
    line, except with --json. It shows the last 10,000 changes that match, of about 50,000 that the log holds.

    A deployment is one user's piece of work on one host (see `l2sync undo`). On a terminal, each has a heading with its
    ID. --deployments lists only those, by default the last 100.
    \f
    The kinds are added, changed, deleted and moved. The agent keeps the last 8 MB or more in `changes.jsonl` in the
    state directory. Users who can write to a tree can push older changes out. Files that existed before a tree's first
    scan are not in the log.
    """
    grouping = DeploymentsQuery(None if path is None else named(path), since or 0)
    if deployments:
        if follow:
            raise click.UsageError("a deployment is known only at its end: give --deployments or --follow")
        list_deployments(grouping, last, as_json, socket)
        return
    query = LogQuery(None, since or 0) if path is None else LogQuery(printable(path), since or 0, where=named(path))
    if last is None and follow and not since:
        last = _LAST
    with contextlib.suppress(KeyboardInterrupt):
        for changes in _portions(query, last, follow, socket):
            is_grouped = bool(changes) and on_terminal() and not (as_json or follow)
            lines = grouped_lines(changes, grouping, socket, _lines) if is_grouped else _lines(changes)
            for line in () if as_json else lines:
                say(line)
            for one in changes if as_json else ():
                say_json(msgspec.json.encode(shown_change(one)))


def _portions(
    query: LogQuery, last: int | None, follow: bool, socket: Path | None
) -> Iterator[tuple[ChangeRecord, ...]]:
    """Yield the known changes, or the last so many, then new ones, also after the agent's restart. Raises Failure."""
    while True:
        try:
            with agent(socket) as client:
                while True:
                    reply = client.ask(query, ChangesTold)
                    skipped = -1 if last is None or query.after is not None else len(reply.changes) - last
                    if reply.omitted and skipped < 0:
                        left_out = f"{count(reply.omitted, 'earlier change')} left out, for the size of a reply"
                        say(f"l2sync: {left_out}; changes.jsonl in the state directory has them", err=True)
                    yield reply.changes[max(0, skipped) :]
                    if not follow:
                        return
                    query = msgspec.structs.replace(query, after=reply.last)
                    time.sleep(_AGAIN_S)
        except Failure as error:
            if query.after is None or error.code == Code.USAGE:
                raise
        time.sleep(_AGAIN_S)


def _lines(changes: Iterable[ChangeRecord]) -> Iterator[str]:
    """One line for each change. Files that were moved together from one directory to another share one."""
    for way, run in groupby(changes, _way):
        some = list(run)
        if way is None or len(some) == 1:
            yield from map(_line, some)
        else:
            source, path = way[-2:]
            yield f"{_line(msgspec.structs.replace(some[0], source=source, path=path))} ({len(some):,} files)"


def _way(one: ChangeRecord) -> tuple[int, str, str, bytes, bytes] | None:
    """The time, tree and author of a move, and the old and new path of the directory; None if no directory moved."""
    if one.source is None:
        return None
    source, path = one.source.split(b"/"), one.path.split(b"/")
    while source and path and source[-1] == path[-1]:
        del source[-1], path[-1]
    if not source or not path or len(path) == one.path.count(b"/") + 1:
        return None
    return one.at_ms // 1000, one.tree, one.author, b"/".join(source) + b"/", b"/".join(path) + b"/"


def _line(one: ChangeRecord) -> str:
    when = date_time(one.at_ms * 1_000_000)
    source = "" if one.source is None else f"{name_of(one.source)} -> "
    path = name_of(one.path) or "/"
    return f"{when}  {printable(one.what):<7}  {printable(one.author)}  {printable(one.tree)}:{source}{path}"
