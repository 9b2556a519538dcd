"""Previews an undo or a point-in-time restore, asks, and reports its result."""

from __future__ import annotations

import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

import click
import msgspec
from msgspec.structs import replace

from l2sync.cli.base.connection import agent
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import name_of, say, say_json
from l2sync.schema.history import RestoreBeforeQuery, RestorePlan, RestoreStep, UndoQuery
from l2sync.schema.shown_history import shown_plan
from l2sync.schema.wording import count, date_time, span

from .deployments import heading

_MAX_LISTED = 50
"""Steps of each kind that are listed, except by --dry-run."""
_DONE = {"create": "brought back", "replace": "replaced", "attributes": "with former attributes", "delete": "deleted"}


def preview_and_apply(query: RestoreBeforeQuery | UndoQuery, yes: bool, as_json: bool, socket: Path | None) -> None:
    """Run the command. Raises Failure, and Exit if a path stays as it is."""
    verb = "undo" if isinstance(query, UndoQuery) else "restore"
    plans = _ask(replace(query, dry_run=query.dry_run or not yes), socket)
    if is_asked := not (yes or query.dry_run) and any(not step.error for plan in plans for step in plan.steps):
        for plan in plans:
            _show(plan, _MAX_LISTED, err=as_json)
        if sys.stdin is None or not sys.stdin.isatty():
            raise Failure(f"nothing was changed; to {verb}, repeat this with --yes")
        if not click.confirm(f"{verb.capitalize()} on all hosts?", err=True):
            raise Failure("nothing was changed")
        ids = tuple(plan.id for plan in plans)
        plans = _ask(replace(query, plans=ids) if isinstance(query, UndoQuery) else replace(query, plan=ids[0]), socket)
    for plan in plans:
        if as_json:
            say_json(msgspec.json.encode(shown_plan(plan)))
        else:
            _show(plan, 0 if is_asked else None if query.dry_run else _MAX_LISTED)
    if any(step.error for plan in plans for step in plan.steps):
        raise click.exceptions.Exit(Code.NO)


def _ask(query: RestoreBeforeQuery | UndoQuery, socket: Path | None) -> Sequence[RestorePlan]:
    with agent(socket) as client:
        try:
            work = "comparing, and asking for versions" if query.dry_run else "fetching and restoring files"
            reply = client.request(query, lambda: say(f"l2sync: {work} ...", err=True))
        except KeyboardInterrupt:
            if not query.dry_run:
                say("l2sync: what has begun goes on in the agent: see l2sync log --deployments", err=True)
            raise
        if isinstance(query, UndoQuery):
            return client.decode(reply, list[RestorePlan])
        return [client.decode(reply, RestorePlan)]


def _show(plan: RestorePlan, limit: int | None, err: bool = False) -> None:
    if limit != 0:
        lines = [*([heading(plan.undone)] if plan.undone else []), *_steps(plan, limit)]
        if lines:
            say(lines, err=err)
    if problems := [*_problems(plan), *plan.warnings]:
        say((f"l2sync: {line}" for line in problems), err=True)
    say(_summary(plan), err=err)


def _steps(plan: RestorePlan, limit: int | None) -> Iterator[str]:
    for action in _DONE:
        steps = [step for step in plan.steps if step.action == action and not step.error]
        for step in steps[:limit]:
            notes = ", ".join(filter(None, (step.detail, step.source and f"from {step.source}")))
            yield f"{action:<10}  {_name(plan, step)}" + (f"  ({notes})" if notes else "")
        if limit is not None and len(steps) > limit:
            yield f"{action:<10}  {len(steps) - limit:,} more" + ("" if plan.applied else "; --dry-run lists all")


def _problems(plan: RestorePlan) -> Iterator[str]:
    errors = {step.path: step.error for step in plan.steps if step.error}
    for step in plan.steps:
        is_implied = step.action == "delete" and errors.get(step.path.rpartition(b"/")[0]) == step.error
        if step.error and not (is_implied and step.changed_since):  # its directory's line says the same
            yield f"{'leaving' if step.changed_since else 'cannot restore'} {_name(plan, step)}: {step.error}"
    if any(step.changed_since for step in plan.steps):
        yield "--force also reverts the paths that were changed since"


def _name(plan: RestorePlan, step: RestoreStep) -> str:
    return f"{plan.tree}:{name_of(step.path)}{'/' * (step.kind == 'dir')}"


def _time(before: float) -> str:
    """A time as it was read: with its zone, and how long ago it was."""
    zone, ago = time.strftime("%Z", time.localtime(before)), span(max(0.0, time.time() - before))
    return f"{date_time(int(before * 1e9))} {zone} ({ago} ago)"


def _summary(plan: RestorePlan) -> Iterator[str]:
    counts = Counter[str](step.action for step in plan.steps if not step.error)
    left = sum(step.changed_since for step in plan.steps)
    failed = len(plan.steps) - counts.total() - left
    rest = f"; {count(left, 'path')} left as changed since" if left else ""
    rest += f"; {count(failed, 'path')} cannot be restored" if failed else ""
    if plan.undone is not None:
        what = f"{plan.undone.id} in {plan.tree}"
        partly = "partly " * bool(rest)
        doing = f"{partly}undid {what}" if plan.applied else f"would {partly}undo {what}"
        already = f"{what} is undone already"
    else:
        what, when = f"{plan.tree}:{name_of(plan.path) or '/'}", _time(plan.before)
        doing = f"{'restored' if plan.applied else 'would restore'} {what} to {when}"
        already = f"{what} is as it was at {when}"
    if not counts:
        yield f"nothing changed{rest}" if rest else f"{already}; nothing changed"
        return
    done = ", ".join(f"{counts[action]:,} {words}" for action, words in _DONE.items() if counts[action])
    yield f"{doing}: {done}{rest}"
    if plan.deployment:
        yield f"to undo this: l2sync undo {plan.deployment}"
