"""Judges a status: the verdict in one line for people, and the problems with codes for programs."""

from __future__ import annotations

import time
from collections.abc import Iterable

from msgspec.structs import replace

from l2sync.schema.status import AttendanceInfo, AwayInfo, ProblemInfo, Status, TreeInfo
from l2sync.schema.wording import count, moment, span

_MOST_NAMED = 3


def judge(status: Status, hindrances: Iterable[ProblemInfo] = (), now: float | None = None) -> Status:
    """Return the status with its verdict and its problems.

    ``hindrances``: problems outside of the node that stop syncing. ``now``: seconds since 1970.
    """
    now = time.time() if now is None else now
    hindrances = tuple(hindrances)
    reasons = tuple(dict.fromkeys((*(one.text for one in hindrances), *status.reasons)))
    told = replace(status, reasons=reasons, in_sync=status.in_sync and not hindrances)
    problems = (*hindrances, *_of_others(status, now))
    explained = {ProblemInfo("behind", "", one.tree) for one in hindrances}
    found = (problem for tree in status.trees for problem in _of_tree(tree))
    problems += tuple(one for one in found if replace(one, text="") not in explained)
    if not told.in_sync and not problems:
        problems = tuple(ProblemInfo("behind", reason) for reason in reasons)
    return replace(told, verdict=_verdict(told, now), problems=problems)


def away(attendance: AttendanceInfo, now: float) -> str:
    """The nodes that are away, and for how long; "" if there are none."""
    named = [_away(one, now) for one in attendance.away[:_MOST_NAMED]]
    more = len(attendance.away) - len(named)
    return ", ".join(named) + (f" and {more} more" if more > 0 else "")


def _away(one: AwayInfo, now: float) -> str:
    return f"{one.name} away for {span(now - one.since)}" if one.since else f"{one.name} never seen"


def _verdict(status: Status, now: float) -> str:
    who = status.attendance
    if not who.here:
        alone = (
            f"no other node seen since {moment(who.alone_since, now)}" if who.alone_since else "no other node ever seen"
        )
        return f"ALONE ({alone})" if status.in_sync else f"NOT IN SYNC, alone ({alone})"
    others = f"{who.here} of {count(who.others, 'node')}"
    missed = f" ({away(who, now)})" if who.away else ""
    return f"IN SYNC with {others}{missed}" if status.in_sync else f"NOT IN SYNC, {others} online{missed}"


def _of_others(status: Status, now: float) -> Iterable[ProblemInfo]:
    who = status.attendance
    if not who.here:
        yield ProblemInfo("alone", "no other node is online")
    for one in who.away:
        yield ProblemInfo("away", _away(one, now), node=one.name)
    if who.here + 1 < who.min_nodes:
        yield ProblemInfo("few", f"{count(who.here + 1, 'node')} online, but min_nodes is {who.min_nodes}")
    excluded = {one.node for tree in status.trees for one in tree.excluded}
    for peer in status.peers:
        if peer.in_sync is False and peer.name not in excluded:
            yield ProblemInfo("behind", f"the trees of {peer.name} differ from this node's", node=peer.name)


def _of_tree(tree: TreeInfo) -> Iterable[ProblemInfo]:
    for one in tree.excluded:
        yield ProblemInfo("maintenance" if one.paused else "options", f"{tree.name}: {one.text}", tree.name, one.node)
    code = {"in sync": "", "partial": "", "syncing": "behind"}.get(tree.state, tree.state)
    if tree.paused_until is not None:
        code = "maintenance"
    if code:
        entries = count(tree.pending, "entry", "entries")
        what = tree.paused_reason or ("being scanned" if code == "scanning" else f"{entries} pending")
        yield ProblemInfo(code, f"{tree.name}: {what}", tree.name)
    unread = sum(one.doing == "read" for one in tree.failing)
    for doing, number in (("unreadable", unread), ("failing", tree.failing_count - unread)):
        if number:
            what = "cannot be read" if doing == "unreadable" else "cannot be updated"
            yield ProblemInfo(doing, f"{tree.name}: {count(number, 'path')} {what}", tree.name)
    if tree.local_changes:
        what = count(tree.local_changes, "local change")
        yield ProblemInfo("local", f"{tree.name}: {what} not sent (direction = receive)", tree.name)
