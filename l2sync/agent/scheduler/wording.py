"""The records of a scheduler in words, for `status`, `flush` and `why`."""

from __future__ import annotations

from collections.abc import Iterable

from l2sync.base.display_path import display_path
from l2sync.base.time_units import SECOND
from l2sync.modtree import TreePath, covers
from l2sync.store.scan.scan_result import Delay

from .records import WHOLE, Reason, Record
from .scheduler import Scheduler

_MAX_NAMED = 3
_DEFERRED = {
    Delay.OPEN: "still open for writing",
    Delay.HASHING: "being hashed",
    Delay.PACED: "large, and still being written",
    Delay.CHANGING: "changing while it is read",
    Delay.WITHHELD: "a directory with wider permissions, and waits for a file in it",
}


def unclosed(scheduler: Scheduler) -> list[TreePath]:
    """The files that wait until their writer closes them."""
    return [path for path, one in scheduler.pending.deferrals().items() if one.delay is Delay.OPEN]


def summary(scheduler: Scheduler, now: int) -> str | None:
    """What is pending in a tree; None if nothing is."""
    records = scheduler.pending.records
    if (whole := records.get(WHOLE)) is not None:
        if not whole.failures:
            return "the whole tree is being scanned"
        return f"a scan failed, and is repeated in {_seconds(whole.retry_at - now)} s: {whole.error}"
    open_files = unclosed(scheduler)
    others = {path: records[path] for path in sorted(records.keys() - set(open_files))} if open_files else records
    parts = []
    if len(open_files) == 1:
        parts.append(f"1 file waits until its writer closes it: {_names(open_files)}")
    elif open_files:
        parts.append(f"{len(open_files)} files wait until they are closed: {_names(open_files)}")
    if unscanned := {path: one for path, one in others.items() if one.reason is not Reason.ORDERED}:
        count = "1 change is" if len(unscanned) == 1 else f"{len(unscanned)} changes are"
        failed = (f", such as {_name(path)}: {one.error}" for path, one in unscanned.items() if one.failures)
        deferred = (f", such as {_name(path)}: it is {_state(one)}" for path, one in unscanned.items() if one.deferral)
        parts.append(f"{count} still to be scanned{next(failed, '') or next(deferred, '')}")
    if held := [path for path, change in scheduler.held.changes.items() if change.moment is not None]:
        parts.append(f"{_names(held)} {'waits' if len(held) == 1 else 'wait'} for {_awaited(scheduler)}")
    return "; ".join(parts) or ("scanning for changes" if scheduler.held else None)


def explain(scheduler: Scheduler, top: TreePath, now: int) -> str | None:
    """What delays a path, or one below it, in words that follow "It is"; None if it only settles, or nothing does."""
    records = scheduler.pending.records
    if (record := records.get(top)) is not None:
        if record.failures:
            return f"scanned again in {_seconds(record.retry_at - now)} s, after an error: {record.error}"
        if record.deferral is not None and record.deferral.delay is Delay.OPEN:
            left = _seconds(record.deferral.until - now)
            return f"still open for writing, and is sent when it is closed, at the latest in {left} s (close_wait_s)"
        if record.deferral is not None:
            return _state(record)
    if top in scheduler.held.changes:
        return f"waiting for {_awaited(scheduler)}"
    below = [(path, one) for path, one in records.items() if one.deferral is not None and covers(top, path)]
    if not below:
        return None
    state = _state(min(below, key=lambda item: item[0])[1])
    return f"incomplete; {state}: {_names(path for path, one in below if _state(one) == state)}"


def _awaited(scheduler: Scheduler) -> str:
    """The change that holds up the held results."""
    barrier = scheduler.held.barrier or 0
    earlier = ((path, one) for path, one in scheduler.pending.records.items() if one.complete <= barrier)
    path, record = min(earlier, key=lambda item: (item[1].deferral is None, item[0]), default=(WHOLE, None))
    if record is None or path == WHOLE:
        return "a scan of the changes that were made before"
    return f"{_name(path)}, which changed before and is {_state(record)}"


def _state(record: Record) -> str:
    return "being scanned" if record.deferral is None else _DEFERRED[record.deferral.delay]


def _seconds(ns: int) -> int:
    return max(0, -(-ns // SECOND))


def _name(path: TreePath) -> str:
    return display_path(path) or "its root"


def _names(paths: Iterable[TreePath]) -> str:
    ordered = sorted(paths)
    more = len(ordered) - _MAX_NAMED
    return ", ".join(map(_name, ordered[:_MAX_NAMED])) + (f" and {more} more" if more > 0 else "")
