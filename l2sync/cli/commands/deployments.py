"""Shows deployments, for `l2sync log`."""

from __future__ import annotations

import contextlib
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby
from pathlib import Path

import msgspec

from l2sync.cli.base.connection import agent
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.output import name_of, say, say_json
from l2sync.schema.history import MAX_DEPLOYMENTS, Deployment, DeploymentsQuery
from l2sync.schema.requests import ChangeRecord
from l2sync.schema.shown_history import shown_deployment
from l2sync.schema.wording import date_time

from .restore_before import restore_command

_MAX_WRITE_MS = 2000
"""How much earlier a change may be logged than the index has it."""


def list_deployments(query: DeploymentsQuery, last: int | None, as_json: bool, socket: Path | None) -> None:
    """Print the last deployments. Raises Failure."""
    if last is not None or query.since:
        query = msgspec.structs.replace(query, limit=MAX_DEPLOYMENTS if last is None else min(last, MAX_DEPLOYMENTS))
    with agent(socket) as client:
        found = client.ask(query, list[Deployment])
    for one in found:
        if as_json:
            say_json(msgspec.json.encode(shown_deployment(one)))
        else:
            say(_heading(one))
    if not as_json and last != 0:
        say(f"to undo the last: {_undo(found[-1])}" if found else "no deployments are known", err=True)


def grouped_lines(
    changes: Sequence[ChangeRecord],
    query: DeploymentsQuery,
    socket: Path | None,
    lines: Callable[[Iterable[ChangeRecord]], Iterable[str]],
) -> Iterator[str]:
    """The lines of changes, with a heading above those of each deployment of several."""
    known = dict[tuple[str, str], list[Deployment]]()
    with contextlib.suppress(Failure), agent(socket) as client:  # an agent of 0.2.0 knows no deployments
        query = msgspec.structs.replace(query, since=changes[0].at_ms / 1000 - 1, limit=MAX_DEPLOYMENTS)
        for one in client.ask(query, list[Deployment]):
            known.setdefault((one.tree, one.author), []).append(one)

    def deployment_of(change: ChangeRecord) -> Deployment | None:
        some = known.get((change.tree, change.author), [])
        at = bisect_left(some, change.at_ms, key=lambda one: one.last_ms)
        is_in = at < len(some) and some[at].first_ms - _MAX_WRITE_MS <= change.at_ms
        return some[at] if is_in and sum(some[at].counts.values()) > 1 else None

    for deployment, run in groupby(changes, deployment_of):
        if deployment is None:
            yield from lines(run)
        else:
            yield f"{_heading(deployment)}; to undo: {_undo(deployment)}"
            yield from (f"  {line}" for line in lines(run))


def _heading(one: Deployment) -> str:
    counts = ", ".join(f"{number:,} {what}" for what, number in one.counts.items() if number)
    when = f"{date_time(one.first_ms * 1_000_000)}.{one.first_ms % 1000:03}"
    return f"{when}  {one.author}  {one.tree}:{name_of(_top(one)) or '/'}  {counts}"


def _top(one: Deployment) -> bytes:
    return one.paths[0] if len(one.paths) == 1 else one.directory


def _undo(one: Deployment) -> str:
    return restore_command(one.tree, _top(one), one.first_ms / 1000, one.node)
