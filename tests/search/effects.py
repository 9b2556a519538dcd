"""Adds to the history what each node reads from its disk, writes to it, and is sent. It changes nothing in the run."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from l2sync.modtree import Entry, Observation
from l2sync.node import Node, api
from l2sync.node.base.context import Context
from l2sync.node.receive.incoming_batches import IncomingBatches
from l2sync.node.tree.pending_set import PendingSet

from .host import current_agent


def trace_effects() -> None:
    _before(Context, "emit", _describe)
    _before(Node, "disk_reported", _describe)
    _before(
        IncomingBatches, "_begin", lambda batch: f"batch {batch.number} of node {batch.peer}: {_all(batch.entries)}"
    )
    _trace_waits()


def _trace_waits() -> None:
    set_wait = PendingSet.set_wait

    def traced(pending, record, wait):
        if wait != record.wait and (agent := current_agent()) is not None:
            agent.host.note(f"      waits{' briefly' * wait.is_brief}: {_one(record.entry)}: {wait.text}")
        set_wait(pending, record, wait)

    PendingSet.set_wait = traced


def _before(owner: type, name: str, describe: Callable[[Any], str | None]) -> None:
    method = getattr(owner, name)

    def traced(self: object, subject: object, *more: object) -> object:
        if (text := describe(subject)) is not None and (agent := current_agent()) is not None:
            agent.host.note(f"      {text}")
        return method(self, subject, *more)

    setattr(owner, name, traced)


def _describe(subject: object) -> str | None:
    match subject:
        case api.Observed():
            unreadable = f" (unreadable: {dict(subject.unreadable)})" * bool(subject.unreadable)
            return f"scan{' of all' * subject.whole}: {_all(subject.observations)}{unreadable}"
        case api.Persist():
            return f"index: {_all(subject.entries)}"
        case api.Commit():
            return f"commit: {_all(target.entry for target in subject.targets)}"
        case api.Committed() if subject.changed or subject.failed:
            return f"not committed: {subject.changed} {subject.failed}"
    return None


def _all(entries: Iterable[Observation]) -> str:
    return "; ".join(map(_one, entries))


def _one(seen: Observation) -> str:
    text = f"{seen.path.decode(errors='backslashreplace') or '.'} {seen.kind.name.lower()} {seen.mode:o} {seen.uid}"
    if not isinstance(seen, Entry):
        return text
    dots = (f"{'*' * (dot == seen.dot)}{dot[0] % 0xFFF:03x}:{dot[1]}" for dot in seen.version.dots)
    return f"{text}{' lingers' * seen.lingers}{' found' * seen.found} [{' '.join(dots)}]"
