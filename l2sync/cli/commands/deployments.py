"""Shows deployments, for `l2sync log` and `l2sync undo`."""

from __future__ import annotations

import contextlib
from bisect import bisect_right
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

_MAX_WRITE_MS = 2000
"""How much earlier a change may be logged than the index has it."""
_MAX_AT_ONCE = 16
"""So many of a host's last deployments may be the one of a change."""


def list_deployments(query: DeploymentsQuery, last: int | None, as_json: bool, socket: Path | None) -> None:
    """Print the last deployments. Raises Failure."""
    if last is not None or query.since:
        query = msgspec.structs.replace(query, limit=MAX_DEPLOYMENTS if last is None else min(last, MAX_DEPLOYMENTS))
    with agent(socket) as client:
        reply = client.request(query)
        found = client.decode(reply, list[Deployment])
    undone = _undone(found)
    width = max((len(_writer(deployment)) for deployment in found), default=0)
    for deployment in found:
        if as_json:
            say_json(msgspec.json.encode(shown_deployment(deployment)))
        else:
            say(heading(deployment, width, undone.get((deployment.tree, deployment.id))))
    for line in reply.text.splitlines():
        say(f"l2sync: {line}", err=True)
    if not as_json and last != 0:
        more = "; to list more: l2sync log --deployments" if query.each < MAX_DEPLOYMENTS else ""
        say(f"to revert one: l2sync undo ID{more}" if found else "no deployments are known", err=True)


def _undone(found: Sequence[Deployment]) -> dict[tuple[str, str], Deployment]:
    """By tree and id: the undo that has reverted a deployment, unless that was undone in turn."""
    undone = dict[tuple[str, str], Deployment]()
    for deployment in reversed(found):
        if deployment.undoes and (deployment.tree, deployment.id) not in undone:
            undone.setdefault((deployment.tree, deployment.undoes), deployment)
    return undone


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
        begun = bisect_right(some, change.at_ms + _MAX_WRITE_MS, key=lambda one: one.first_ms)
        fitting = [one for one in some[max(0, begun - _MAX_AT_ONCE) : begun] if _may_have(one, change)]
        best = min(fitting, key=lambda one: (-len(_top(one)), one.last_ms), default=None)
        return best if best is not None and sum(best.counts.values()) > 1 else None

    for deployment, run in groupby(changes, deployment_of):
        if deployment is None:
            yield from lines(run)
        else:
            yield heading(deployment)
            yield from (f"  {line}" for line in lines(run))


def _may_have(deployment: Deployment, change: ChangeRecord) -> bool:
    top = _top(deployment)
    return change.at_ms <= deployment.last_ms and (top in (b"", change.path) or change.path.startswith(top + b"/"))


def heading(deployment: Deployment, width: int = 0, undo: Deployment | None = None) -> str:
    """A deployment in one line. ``width``: that of the column of writers. ``undo``: what has reverted it."""
    counts = ", ".join(f"{number:,} {what}" for what, number in deployment.counts.items() if number)
    if deployment.total > sum(deployment.counts.values()):
        counts += f" (of {deployment.total:,} changes in all)"
    when = f"{date_time(deployment.first_ms * 1_000_000)}.{deployment.first_ms % 1000:03}"
    where = f"{deployment.tree}:{name_of(_top(deployment)) or '/'}"
    label = deployment.label if deployment.kind == "restore" or not deployment.label else f'"{deployment.label}"'
    kind = {"undo": f"undo of {deployment.undoes}", "restore": "restore", "logs": "log lines"}.get(deployment.kind, "")
    undone = f"({'partly ' * (undo.partial or undo.unfinished)}undone by {undo.id})" if undo else ""
    state = "(unfinished)" if deployment.unfinished else undone
    notes = " ".join(filter(None, (kind, label, state)))
    return "  ".join(filter(None, (deployment.id, when, _writer(deployment).ljust(width), where, counts, notes)))


def _writer(deployment: Deployment) -> str:
    return f"{deployment.user}@{deployment.author}".removeprefix("@")


def _top(deployment: Deployment) -> bytes:
    return deployment.paths[0] if len(deployment.paths) == 1 else deployment.directory
