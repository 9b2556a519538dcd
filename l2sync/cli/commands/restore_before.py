"""`l2sync restore --before`: previews a point-in-time restore, asks, and reports its result."""

from __future__ import annotations

import shlex
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import click
import msgspec

from l2sync.cli.base.connection import agent, named
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import name_of, say, say_json
from l2sync.schema.history import MAX_TIMESTAMP, RestoreBeforeQuery, RestorePlan, RestoreStep
from l2sync.schema.shown_history import shown_plan
from l2sync.schema.wording import count, date_time

_MAX_LISTED = 50
"""Steps of each kind that are listed, except by --dry-run."""
_DONE = {"create": "brought back", "replace": "replaced", "attributes": "with former attributes", "delete": "deleted"}


def restore_command(tree: str, path: bytes, before: float, node: str) -> str:
    """The line that restores a path. It means the same on any host, and in any time zone."""
    where = shlex.quote(f"{tree}:{name_of(path)}")
    return f"l2sync restore {where} --before @{before:.3f} --log-of {shlex.quote(node)}"


def restore_before(
    what: str, before: float, log_of: str, yes: bool, dry_run: bool, as_json: bool, socket: Path | None
) -> None:
    """Run the command. Raises Failure, and Exit if a path can't be restored."""
    if not what:
        raise click.UsageError("PATH is empty: name a directory, a file or a tree")
    query = RestoreBeforeQuery(named(what), min(before, MAX_TIMESTAMP), dry_run=dry_run or not yes, log_of=log_of)
    plan = _ask(query, socket)
    if is_asked := not (yes or dry_run) and any(not step.error for step in plan.steps):
        _show(plan, _MAX_LISTED, err=as_json)
        if sys.stdin is None or not sys.stdin.isatty():
            raise Failure("nothing was changed; to restore, repeat this with --yes")
        if not click.confirm("Restore on all hosts?", err=True):
            raise Failure("nothing was changed")
        plan = _ask(msgspec.structs.replace(query, dry_run=False, plan=plan.id), socket)
    if as_json:
        say_json(msgspec.json.encode(shown_plan(plan)))
    else:
        _show(plan, 0 if is_asked else None if dry_run else _MAX_LISTED)
    if any(step.error for step in plan.steps):
        raise click.exceptions.Exit(Code.NO)


def _ask(query: RestoreBeforeQuery, socket: Path | None) -> RestorePlan:
    with agent(socket) as client:
        try:
            work = "comparing, and asking for versions" if query.dry_run else "fetching and restoring files"
            return client.decode(client.request(query, lambda: say(f"l2sync: {work} ...", err=True)), RestorePlan)
        except KeyboardInterrupt:
            if not query.dry_run:
                say("l2sync: a restore that has begun goes on in the agent: see l2sync log --deployments", err=True)
            raise


def _show(plan: RestorePlan, limit: int | None, err: bool = False) -> None:
    if lines := list(_steps(plan, limit) if limit != 0 else ()):
        say(lines, err=err)
    problems = [f"cannot restore {_name(plan, step)}: {step.error}" for step in plan.steps if step.error]
    if problems or plan.warnings:
        say((f"l2sync: {line}" for line in (*problems, *plan.warnings)), err=True)
    say(_summary(plan), err=err)


def _steps(plan: RestorePlan, limit: int | None) -> Iterator[str]:
    for action in _DONE:
        steps = [step for step in plan.steps if step.action == action and not step.error]
        for step in steps[:limit]:
            notes = ", ".join(filter(None, (step.detail, step.source and f"from {step.source}")))
            yield f"{action:<10}  {_name(plan, step)}" + (f"  ({notes})" if notes else "")
        if limit is not None and len(steps) > limit:
            yield f"{action:<10}  {len(steps) - limit:,} more" + ("" if plan.applied else "; --dry-run lists all")


def _name(plan: RestorePlan, step: RestoreStep) -> str:
    return f"{plan.tree}:{name_of(step.path)}{'/' * (step.kind == 'dir')}"


def _summary(plan: RestorePlan) -> Iterator[str]:
    what, when = f"{plan.tree}:{name_of(plan.path) or '/'}", date_time(int(plan.before * 1e9))
    counts = Counter[str](step.action for step in plan.steps if not step.error)
    failed = len(plan.steps) - counts.total()
    rest = f"; {count(failed, 'path')} cannot be restored" if failed else ""
    if not counts:
        yield f"nothing changed{rest}" if failed else f"{what} is as it was at {when}; nothing changed"
        return
    done = ", ".join(f"{counts[action]:,} {words}" for action, words in _DONE.items() if counts[action])
    yield f"{'restored' if plan.applied else 'would restore'} {what} to {when}: {done}{rest}"
    if plan.applied:
        yield f"to undo this: {restore_command(plan.tree, plan.path, plan.started, plan.node)}"
