"""Derives events from the status: what differs from what was told last. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple, TypeAlias

from l2sync.base.display_path import named_path
from l2sync.schema.check import Level, summary
from l2sync.schema.events import Event
from l2sync.schema.status import NO_MAJORITY, UNKNOWN, Status, TreeInfo, WorkloadState
from l2sync.schema.wording import count, missing_text

from .health import hosts_having, of_all

IN_SYNC, OUT_OF_SYNC = "in sync", "out of sync"
CALM_S = 5.0
"""What may pass at once is told when it has lasted for this long (s). So one edit gives no flood of events."""
ENDED_S = 60.0
"""A problem has ended when it was gone for this long (s). So one that comes and goes is told once."""
WARNING_S = 15.0
"""A warning of the check is told when it has lasted for this long (s). By then the status names differing paths."""
MOST_NAMED = 10
"""The most failing paths and the most conflict copies of a tree that have an event each. More have one together."""
_TOLD_OTHERWISE = frozenset(
    ("alone", "away", "behind", "held", "joining", "local", "maintenance", "majority", "scanning", "waiting")
)
"""Problems that other kinds of events tell, or that are none."""

_SYNC = "in_sync"


class Key(NamedTuple):
    """What has a state. The kind ``in_sync`` stands for ``out_of_sync``, too. ``code``: that of a problem."""

    kind: str
    tree: str = ""
    subject: str = ""
    code: str = ""


Told: TypeAlias = dict[Key, str]
"""The states that were told last. They are kept over restarts."""


class Look(NamedTuple):
    """A status, and what it doesn't say itself.

    ``in_sync``: the trees that are in sync. ``conflicts``: the conflict copies of each tree that has only a few.
    ``master``: that of the quorum. ``level``: the result of `l2sync status --check`.
    """

    status: Status
    in_sync: Collection[str] = ()
    conflicts: Mapping[str, Collection[str]] = {}
    master: str | None = None
    level: Level = Level.OK


class _Fact(NamedTuple):
    """A state that holds now. "": the subject is gone.

    It is told when it has lasted for ``lasts_s``. Without a text, it is only noted.
    """

    state: str
    text: str = ""
    lasts_s: float = CALM_S
    shown: str | None = None
    """The state as the event names it, if that is another."""
    subject: str = ""
    """The event's subject, if the key has none."""


class StatusEvents:
    """Turns one status after the other into events."""

    def __init__(self, told: Told) -> None:
        self.told = told
        self._since: dict[tuple[Key, str], float] = {}
        """The states that hold, but were not told yet, and since when."""

    @property
    def undecided(self) -> bool:
        """Whether something is new, but has not lasted long enough to be told.

        The check does not count: each change makes it a warning for a moment, which is worth no further looks.
        """
        return any(key.kind != "check" for key, _ in self._since)

    def look(self, look: Look, now: float, at_ms: int) -> list[Event]:
        """The events that follow from a status. ``now``: in s, of a clock that is never set."""
        facts, told, since = dict(_facts(look, self.told)), dict(self.told), dict[tuple[Key, str], float]()
        facts |= {key: _gone(key) for key in told.keys() - facts.keys()}
        events = []
        for key, fact in facts.items():
            if told.get(key, "") == fact.state:
                continue
            began = self._since.get((key, fact.state), now)
            if now - began < fact.lasts_s:
                since[key, fact.state] = began
                continue
            if fact.text:
                events.append(_event(key, fact, at_ms))
            told[key] = fact.state
            if not fact.state:
                del told[key]
        self.told, self._since = told, since
        return events


def _event(key: Key, fact: _Fact, at_ms: int) -> Event:
    kind = "out_of_sync" if fact.state == OUT_OF_SYNC else key.kind
    state = fact.state if fact.shown is None else fact.shown
    return Event(0, at_ms, kind, fact.text, key.tree, key.subject or fact.subject, state)


def _gone(key: Key) -> _Fact:
    if key.kind == "peer":
        return _Fact("", f"{key.subject} is offline", shown="offline")
    if key.kind == "master":
        return _Fact("", "the quorum has no master")
    return _Fact("", lasts_s=ENDED_S if key.kind in ("trouble", "workload") else CALM_S)


def _facts(look: Look, told: Told) -> Iterator[tuple[Key, _Fact]]:
    status = look.status
    if status.node.since:
        text = f"l2sync {status.node.version} was started"
        yield Key("agent"), _Fact(str(status.node.since), text, 0, shown="started")
    for peer in status.peers:
        if peer.state == "online":
            yield Key("peer", subject=peer.name), _Fact("online", f"{peer.name} is online", 0)
    for tree in status.trees:
        yield Key(_SYNC, tree.name), _sync(tree, tree.name in look.in_sync, status)
        yield from _held(tree)
        yield from _pauses(tree, status, told)
        yield from _failing(tree, told)
        yield from _conflicts(tree, look.conflicts.get(tree.name, ()), told)
    for problem in status.problems:
        if problem.code not in (*_TOLD_OTHERWISE, "failing", "unreadable"):
            yield Key("trouble", problem.tree, problem.node, problem.code), _Fact(problem.code, problem.text)
    if look.master is not None:
        text = f"{look.master} is the master of the quorum"
        yield Key("master"), _Fact(look.master, text, 0, shown="master", subject=look.master)
    for workload in status.workloads:
        key = Key("workload", subject=workload.name)
        yield key, _Fact(told.get(key, "")) if workload.state == UNKNOWN else _workload(workload)
        if (incident := workload.incident) is not None:
            yield key._replace(code="incident"), _Fact(str(incident.at), incident.text, 0, shown=incident.kind)
    yield Key("check"), _check(look)


def _check(look: Look) -> _Fact:
    """OK has the empty state, so that it is told only after another result."""
    level = look.level
    text, lasts_s = f"{level.name} - {summary(look.status)}", WARNING_S if level is Level.WARNING else CALM_S
    return _Fact("" if level is Level.OK else level.name, text, lasts_s, shown=level.name.lower())


def _sync(tree: TreeInfo, in_sync: bool, status: Status) -> _Fact:
    if in_sync:
        hosts = hosts_having([tree], status.attendance)
        text = f"{tree.name} is {'in sync' if hosts > 1 else 'only'} on {of_all(hosts, status.attendance)}"
        return _Fact(IN_SYNC, text + (f"; {missing_text(tree.missing_on, 'it')}" if tree.missing_on else ""))
    about = f"{tree.name}: "
    why = next((reason.removeprefix(about) for reason in status.reasons if reason.startswith(about)), "")
    text = f"{tree.name} is not in sync" + (f": {why}" if why else "")
    return _Fact(OUT_OF_SYNC, text, 0, shown=tree.state)


def _held(tree: TreeInfo) -> Iterator[tuple[Key, _Fact]]:
    for held in tree.held:
        if not held.waiting:
            yield Key("held", tree.name, held.by), _Fact("held", f"{tree.name}: held on {held.by}: {held.text}", 0)
    if tree.state == "held" and not tree.held:
        yield Key("held", tree.name), _Fact("held", f"{tree.name}: {tree.paused_reason}", 0)


def _pauses(tree: TreeInfo, status: Status, told: Told) -> Iterator[tuple[Key, _Fact]]:
    paused = {one.node: (one.until, one.text) for one in tree.excluded if one.paused}
    if tree.paused_until is not None:
        paused[status.node.name] = tree.paused_until, tree.paused_reason or ""
    for node, (until, text) in paused.items():
        yield Key("pause", tree.name, node), _Fact(str(until), f"{tree.name}: {text}", 0, shown="paused")
    online = {status.node.name, *(peer.name for peer in status.peers if peer.state == "online")}
    for key, state in told.items():
        if key.kind == "pause" and key.tree == tree.name and key.subject not in paused:
            # A host that restarts is still paused. It takes a moment to say so.
            ended = _Fact("", f"{tree.name}: resumed on {key.subject}", shown="resumed")
            yield key, ended if key.subject in online else _Fact(state)


def _failing(tree: TreeInfo, told: Told) -> Iterator[tuple[Key, _Fact]]:
    together = Key("trouble", tree.name, code="failing")
    if tree.failing_count > MOST_NAMED:
        example = named_path(tree.failing[0].path)
        text = f"{tree.name}: {count(tree.failing_count, 'path')} cannot be synced, such as {example}"
        yield together, _Fact("failing", text)
        return
    for one in tree.failing:
        state, what = ("unreadable", "read") if one.doing == "read" else ("failing", "updated")
        text = "" if together in told else f"{tree.name}: {named_path(one.path)} cannot be {what}: {one.reason}"
        yield Key("trouble", tree.name, one.path, "path"), _Fact(state, text)
    if tree.failing and together in told:
        yield together, _Fact("", lasts_s=0)


def _conflicts(tree: TreeInfo, copies: Collection[str], told: Told) -> Iterator[tuple[Key, _Fact]]:
    together = Key("conflict", tree.name)
    if tree.conflicts > MOST_NAMED:
        is_new = tree.conflicts > int(told.get(together, 0))
        text = f"{tree.name}: there are {count(tree.conflicts, 'conflict copy', 'conflict copies')}" if is_new else ""
        yield together, _Fact(str(tree.conflicts), text, 0, shown="")
        return
    for path in copies:
        text = "" if together in told else f"{tree.name}: {path} is a new conflict copy"
        yield Key("conflict", tree.name, path), _Fact("conflict", text, 0, shown="")
    if copies and together in told:
        yield together, _Fact("", lasts_s=0)


def _workload(one: WorkloadState) -> _Fact:
    if one.state == "running":
        return _Fact(f"running on {one.host}", f"{one.name} runs on {one.host}", 0, shown=one.state)
    if one.state == NO_MAJORITY:
        return _Fact(one.state, f"{one.name} is {NO_MAJORITY}", 0)  # the outage has lasted for seconds already
    text = f"{one.name} is stopped" if one.state == "stopped" else f"{one.name} should run, and does not"
    return _Fact(one.state, text)
