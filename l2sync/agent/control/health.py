"""Judges a status: the verdict in one line for people, and the problems with codes for programs."""

from __future__ import annotations

import time
from collections.abc import Iterable

from msgspec.structs import replace

from l2sync.schema.status import AttendanceInfo, AwayInfo, ProblemInfo, Status, TreeInfo
from l2sync.schema.wording import count, lack_texts, missing_text, moment, not_joined_text, some_names, span

_MOST_NAMED = 3


def judge(
    status: Status,
    hindrances: Iterable[ProblemInfo] = (),
    now: float | None = None,
    warnings: Iterable[ProblemInfo] = (),
) -> Status:
    """Return the status with its verdict and its problems.

    ``hindrances``: problems outside of the node that stop syncing. ``warnings``: those that need not.
    ``now``: seconds since 1970.
    """
    now = time.time() if now is None else now
    hindrances, warnings, who = tuple(hindrances), tuple(warnings), status.attendance
    cause = "" if who.here else _alone_cause(status, (*hindrances, *warnings))
    trees = tuple(_counted(tree, who) for tree in status.trees)
    status = replace(status, trees=trees, attendance=replace(who, alone_cause=cause))
    reasons = tuple(dict.fromkeys((*(one.text for one in hindrances), *status.reasons)))
    told = replace(status, reasons=reasons, in_sync=status.in_sync and not hindrances)
    problems = (*hindrances, *_of_others(status, now))
    explained = {ProblemInfo("behind", "", one.tree) for one in hindrances}
    found = (problem for tree in status.trees for problem in _of_tree(tree))
    problems += tuple(one for one in found if replace(one, text="") not in explained)
    if not told.in_sync and not problems:
        problems = tuple(ProblemInfo("behind", reason) for reason in reasons)
    unshared = (ProblemInfo("unshared", unshared_text(tree, who), tree.name) for tree in trees if tree.unshared)
    crowded = (ProblemInfo("conflicts", _crowded_text(tree), tree.name) for tree in trees if tree.crowded)
    return replace(told, verdict=_verdict(told, now), problems=(*problems, *unshared, *crowded, *warnings))


def away(attendance: AttendanceInfo, now: float) -> str:
    """The nodes that are away, and for how long; "" if there are none."""
    named = [_away(one, now) for one in attendance.away[:_MOST_NAMED]]
    more = len(attendance.away) - len(named)
    return ", ".join(named) + (f" and {more} more" if more > 0 else "")


def _away(one: AwayInfo, now: float) -> str:
    return f"{one.name} away for {span(now - one.since)}" if one.since else f"{one.name} never seen"


def hosts_having(trees: Iterable[TreeInfo], attendance: AttendanceInfo) -> int:
    """The number of online hosts, with this one, that have the least widespread of these trees."""
    return attendance.here + 1 - max((len(tree.missing_on) for tree in trees), default=0)


def of_all(hosts: int, attendance: AttendanceInfo) -> str:
    """A number of hosts, out of all that are expected: `2 of 3 hosts`. Both numbers include this host."""
    return f"{hosts} of {count(attendance.others + 1, 'host')}"


def absences(trees: Iterable[TreeInfo], attendance: AttendanceInfo, now: float) -> list[str]:
    """Why these trees are not on all hosts: who is away, and who doesn't have which tree."""
    by_hosts: dict[tuple[str, ...], list[str]] = {}
    lines = []
    for tree in trees:
        if tree.unshared:
            lines.append(unshared_text(tree, attendance))
        elif tree.missing_on:
            by_hosts.setdefault(tree.missing_on, []).append(tree.name)
    lines += [missing_text(hosts, some_names(names)) for hosts, names in by_hosts.items()]
    if len(lines) > _MOST_NAMED:
        lines[_MOST_NAMED:] = ["and more"]
    return [away(attendance, now), *lines] if attendance.away else lines


def unshared_text(tree: TreeInfo, attendance: AttendanceInfo) -> str:
    """That no other host has a tree, and the name that may have been meant."""
    hint = "" if tree.similar is None else f", but {tree.similar.node} has {tree.similar.name}"
    return f"no other {'online ' if attendance.away else ''}host has {tree.name}{hint}"


def _crowded_text(tree: TreeInfo) -> str:
    paths = ", ".join(f"{one.path} has {count(one.copies, 'conflict copy', 'conflict copies')}" for one in tree.crowded)
    remedy = "write such a file on one host only, or ignore it; `l2sync resolve` removes the copies"
    return f"{tree.name}: {paths}: {remedy}"


def _counted(tree: TreeInfo, attendance: AttendanceInfo) -> TreeInfo:
    hosts = hosts_having([tree], attendance)
    # If the hosts that have it are only away, the tree is as on a host that is alone.
    elsewhere = hosts > 1 or any(tree.name in one.trees for one in attendance.away)
    return replace(tree, hosts=hosts, unshared=bool(attendance.here) and not elsewhere)


def _alone_cause(status: Status, problems: Iterable[ProblemInfo]) -> str:
    """Why no other node is online, if that is known. It names no path, since all users may read the verdict."""
    for problem in problems:
        if problem.code in ("link", "interface", "refused"):
            return problem.text.partition("; ")[0]  # the remedy follows
    if status.segment.other_key:
        return "another host uses a different cluster key"
    return "another host runs an incompatible release of l2sync" if status.segment.other_version else ""


def _verdict(status: Status, now: float) -> str:
    who = status.attendance
    unsynced = "NOT JOINED" if any(tree.state == "joining" for tree in status.trees) else "NOT IN SYNC"
    if not who.here:
        head = "ALONE" if status.in_sync else f"{unsynced}, alone"
        if who.alone_cause:
            return f"{head}: {who.alone_cause}"
        if who.alone_since:
            return f"{head} (no other host seen since {moment(who.alone_since, now)})"
        return f"{head} ({away(who, now) or 'no other host is known'})"
    absent = "; ".join(absences(status.trees, who, now))
    if status.in_sync and any(tree.unshared for tree in status.trees):
        unshared = [tree for tree in status.trees if tree.unshared]
        missed = f" ({away(who, now)})" if who.away else ""
        more = f"; and {len(unshared) - 1} more" if len(unshared) > 1 else ""
        return f"NOT SHARED: {unshared_text(unshared[0], who)}{more}{missed}"
    missed = f" ({absent})" if absent else ""
    if status.in_sync:
        return f"IN SYNC on {of_all(hosts_having(status.trees, who), who)}{missed}"
    return f"{unsynced}, {of_all(who.here + 1, who)} online{missed}"


def _of_others(status: Status, now: float) -> Iterable[ProblemInfo]:
    who = status.attendance
    if not who.here:
        yield ProblemInfo("alone", ": ".join(filter(None, ["no other node is online", who.alone_cause])))
    for one in who.away:
        yield ProblemInfo("away", _away(one, now), node=one.name)
    if who.here + 1 < who.min_nodes:
        yield ProblemInfo("few", f"{count(who.here + 1, 'node')} online, but min_nodes is {who.min_nodes}")
    excluded = {one.node for tree in status.trees for one in tree.excluded}
    for peer in status.peers:
        if peer.in_sync is False and peer.name not in excluded:
            lacks = lack_texts(one for tree in status.trees for one in tree.lacks if one.node == peer.name)
            text = "; ".join(lacks) or f"{peer.name} differs from this host"
            yield ProblemInfo("behind", text, node=peer.name)


def _of_tree(tree: TreeInfo) -> Iterable[ProblemInfo]:
    for one in tree.excluded:
        yield ProblemInfo("maintenance" if one.paused else "options", f"{tree.name}: {one.text}", tree.name, one.node)
    code = {"in sync": "", "partial": "", "syncing": "behind"}.get(tree.state, tree.state)
    if tree.paused_until is not None:
        code = "maintenance"
    if code == "joining":
        yield ProblemInfo(code, f"{tree.name}: {not_joined_text(tree.name)}", tree.name)
    elif code:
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
