"""`l2sync diff`: list the paths that differ between hosts, how, and why."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import click
import msgspec

from l2sync.base.error_text import reason_of
from l2sync.cli.base.connection import agent, named, socket_option
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import on_terminal, say, say_json
from l2sync.cli.base.parameters import Duration
from l2sync.client.errors import RequestFailed
from l2sync.schema.diff import DiffReport
from l2sync.schema.requests import DiffQuery
from l2sync.schema.status import Cause, Difference
from l2sync.schema.wording import some_names

_TROUBLE = Code.TIMEOUT
"""Here 1 means only that paths differ, so every failure needs another status."""
_RESULTS = {"same": Code.OK, "differs": Code.NO}
_USAGE_ERRORS = ("unknown_tree", "unknown_host", "outside", "not_found")
_TOO_OLD = "the running agent is too old for this command: systemctl restart l2sync"
_HOW = {"changed": "differs from", "unknown": "may differ from"}


@click.command()
@click.argument("path", type=click.Path(readable=False), required=False)
@click.option("--host", metavar="NAME", help="Compare only with this host.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@click.option(
    "--timeout",
    type=Duration(0.1, 600),
    default="30s",
    show_default=True,
    metavar="TIME",
    help="How long the comparison may take.",
)
@socket_option
def diff(path: str | None, host: str | None, as_json: bool, timeout: float, socket: Path | None) -> None:
    """List the paths in which other hosts differ from this one, how, and why they stay so.

    PATH is a path in a tree, TREE:PATH, or a tree's name. The default is all trees.

    Exit status 0: nothing differs; 1: some paths do; 2: no agent answers; 3: a host could not be compared, or may have
    changes that it has not scanned; 64: no such path or host.
    \f
    A path is missing, or has another type, content, rights (owner, group, mode, ACLs, capabilities), attributes
    (other extended ones, hard links) or time. A missing directory stands for all that is in it. Times of directories,
    and versions that look alike on disk, are listed only if a host differs in nothing else. Paths that either host
    excludes or ignores are not compared. `l2sync why PATH` shows the versions of one path.

    The agents compare what they have scanned, and read no file. The time depends on the number of differences, of which
    10,000 are listed for each tree and host. A host that is away, or runs 0.3.0 or earlier, cannot be compared.
    """
    reply, report = _ask(DiffQuery(None if path is None else named(path), host, timeout), socket)
    try:
        if as_json:
            say_json(reply, indent=2)
        elif lines := list(_lines(report)):
            say(lines)
    except OSError as error:
        sys.stdout = None  # else the interpreter tries to flush it
        if not isinstance(error, BrokenPipeError):
            raise Failure(reason_of(error), _TROUBLE) from None
    for note in _notes(report):
        say(f"l2sync: {note}", err=True)
    if report.result == "same" and on_terminal() and not as_json:
        say("l2sync: ignored and excluded paths were not compared; l2sync why PATH explains one", err=True)
    raise click.exceptions.Exit(_RESULTS.get(report.result, _TROUBLE))


def _ask(query: DiffQuery, socket: Path | None) -> tuple[msgspec.Raw, DiffReport]:
    """The report as JSON, and decoded. Raises Failure, never with the status 1."""
    with agent(socket) as client:
        try:
            reply = client.request(query)
            return reply.data, client.decode(reply, DiffReport)
        except RequestFailed as error:
            text = _TOO_OLD if error.code == "bad_request" else str(error)
            raise Failure(text.split("\n"), Code.USAGE if error.code in _USAGE_ERRORS else _TROUBLE) from None


def _lines(report: DiffReport) -> Iterator[str]:
    """The differences below their causes."""
    if report.result == "same":
        equal_hosts = {result.node for result in report.hosts if result.state == "same"}
        yield f"no difference from {some_names(sorted(equal_hosts))}"
    groups = dict[tuple[Cause, ...], list[tuple[str, str]]]()
    for difference in report.differences:
        row = _how(difference), f"{difference.tree}:{difference.path or '/'}"
        groups.setdefault(difference.causes, []).append(row)
    for causes, rows in groups.items():
        yield from (f"{cause.node}: {cause.text}" if cause.node else cause.text for cause in causes)
        width = max(len(how) for how, _ in rows)
        yield from (f"  {how:<{width}}  {path}" for how, path in rows)


def _how(one: Difference) -> str:
    hosts = some_names(one.hosts)
    if one.missing_on:
        return f"missing on {hosts}" if one.missing_on == one.hosts else f"missing here, exists on {hosts}"
    what = some_names(one.how)
    return f"{_HOW.get(what, f'other {what} on')} {hosts}"


def _notes(report: DiffReport) -> Iterator[str]:
    """All that limits the result. Hosts with the same limit share a sentence."""
    alike = dict[tuple[str, str], list[str]]()
    for result in report.hosts:
        if result.state in ("not compared", "absent"):
            alike.setdefault((f"{result.tree}: not compared with", f": {result.text}"), []).append(result.node)
        elif result.text:
            sentence = f"{result.tree}: unscanned changes may differ from", f": {result.text}"
            alike.setdefault(sentence, []).append(result.node)
        if result.more:
            alike.setdefault((f"{result.tree}: more paths may differ on", ": name a directory"), []).append(result.node)
    yield from (f"{before} {some_names(hosts)}{after}" for (before, after), hosts in alike.items())
    if not report.hosts:
        yield "nothing was compared: no other host is known to have the tree"
