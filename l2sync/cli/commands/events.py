"""`l2sync events`: show what has happened on this host."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from pathlib import Path
from typing import get_args

import click
import msgspec

from l2sync.cli.base.connection import agent, socket_option
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import printable, say, say_json
from l2sync.cli.base.parameters import Since, choice
from l2sync.schema.events import Event, EventKind, EventsTold, SubscribeQuery
from l2sync.schema.shown import shown_event
from l2sync.schema.wording import date_time

_WAIT_S = 60.0
_AGAIN_S = 0.5
_LAST = 10
"""The number of earlier events that --follow looks at first, unless --since is given."""


class _Since(Since):
    """A time, or the number of an event."""

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Convert a number to an int, and a time to a float."""
        text = str(value)
        return int(text) if text.isdecimal() and len(text) < 19 else float(super().convert(value, param, ctx))


@click.command()
@click.option("-f", "--follow", is_flag=True, help="Keep showing new events, until Ctrl-C.")
@click.option(
    "--since",
    type=_Since(),
    metavar="TIME|N",
    help="Only events since 03:00 or 2026-12-25, within 1h30m, or after the event with this number.",
)
@click.option(
    "--kind",
    "kinds",
    type=choice(get_args(EventKind)),
    multiple=True,
    metavar="KIND",
    help=f"Only events of this kind: {', '.join(get_args(EventKind))}. The option can be repeated.",
)
@click.option("--tree", default="", metavar="TREE", help="Only events of this tree.")
@click.option("--json", "as_json", is_flag=True, help="Print a line of JSON for each event.")
@socket_option
def events(
    follow: bool, since: float | None, kinds: tuple[EventKind, ...], tree: str, as_json: bool, socket: Path | None
) -> None:
    """Show what has happened on this host, oldest first: changed trees, problems, hosts that came or went, and more.

    Each line has the time and a sentence. `l2sync log` tells who made a change.
    \f
    `--json` shows the numbers for `--since N`. Without `--since`, `--follow` begins with the last ten events. The agent
    keeps up to 32 MiB of events in `events.db` in the state directory. No change of a tree is missing there, even after
    a crash: if the paths are no longer known, an event says that any path may have changed.
    """
    after, begin = (None if follow else 0), 0.0
    if since is not None:
        after, begin = (since, 0.0) if isinstance(since, int) else (0, since)
    with contextlib.suppress(KeyboardInterrupt):
        goes_on = False
        for event in _events(SubscribeQuery(after, begin, kinds, tree), follow, socket):
            if as_json:
                say_json(msgspec.json.encode(shown_event(event)))
            elif not goes_on:  # the first part of a batch speaks for the others
                say(f"{date_time(event.at_ms * 1_000_000)}  {printable(event.text)}")
            goes_on = event.goes_on


def _events(query: SubscribeQuery, follow: bool, socket: Path | None) -> Iterator[Event]:
    """Yield the known events, then new ones. Goes on after a restart of the agent. Raises Failure."""
    is_known, connected = bool(query.after), False
    if query.after is None:
        with agent(socket) as client:
            last = client.ask(query, EventsTold).last
        query = msgspec.structs.replace(query, after=max(0, last - _LAST))
    while True:
        try:
            with agent(socket) as client:
                while True:
                    told = client.ask(query, EventsTold)
                    if told.missed and is_known:
                        say(f"l2sync: some events after number {query.after} are gone", err=True)
                    is_known = connected = True
                    yield from told.events
                    if not follow and not told.events:
                        return
                    query = msgspec.structs.replace(query, after=told.last, wait_s=_WAIT_S if follow else 0)
        except Failure as error:
            if not (follow and connected) or error.code == Code.USAGE:
                raise
        time.sleep(_AGAIN_S)
