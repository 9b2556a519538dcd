"""Renders the status for people: the verdict, short tables, and problems as sentences."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from shlex import quote

from l2sync.base.ban_order import ordered
from l2sync.schema.events import Event
from l2sync.schema.queues import QueueInfo
from l2sync.schema.status import (
    NO_MAJORITY,
    FailureInfo,
    LockInfo,
    NodeInfo,
    OtherTreeInfo,
    PeerInfo,
    Status,
    TreeInfo,
    WorkloadState,
)
from l2sync.schema.wording import amount, count, missing_text, moment, some_names, span

from .details import details, room
from .held import choices, held_text
from .layout import Block, Command, Labelled, Table, Text
from .transfers import transfers

_DOING = {"apply": "cannot be updated", "read": "cannot be read"}
_STATE_STYLES = dict.fromkeys(("online", "in sync", "running"), "green")
_STATE_STYLES |= dict.fromkeys(("offline", "away", "paused", "held", NO_MAJORITY), "red")
_DIRECTIONS = {
    "receive": "changes made here are not sent to other hosts",
    "send": "this host accepts no changes from other hosts",
}
_MANY_PEERS = 12
_MAX_OTHER_TREES = 5
_MOST_FAILING = 10
_LONG_AWAY = 3600
"""Seconds after which a node that is away may never return."""
_MOST_AWAY = 3
_OF_RELOADS = ("reload", "restart", "group")
_MOST_QUEUES = 3
_LONG_WAITING = 600
"""Seconds after which somebody should have received a message."""
_MOST_TABLED = 8
_MOST_TEXT = 200
_LATELY = 86_400
_MOST_LATEST = 3
"""How old the events are that the status shows (s), and how many it shows."""
_LITTLE = 20
"""A warning is shown if less than 1/20 of a tree's file system is free."""


def render_status(status: Status, verbose: bool = False) -> list[Block]:
    """The whole status, the verdict first. ``verbose`` adds details for finding a fault."""
    parts: list[Block] = [_verdict(status), _node(status.node)]
    parts += [*(Text(one.text, "yellow") for one in status.problems if one.code == "gate"), Text()]
    if status.trees:
        parts.append(_trees(status, verbose))
    parts += _other_trees(status.other_trees)
    if status.setting_differences:
        from .setting_differences import setting_differences  # only here, for a faster start

        parts += setting_differences(status.setting_differences, verbose)
    parts += transfers(status.trees, verbose)
    if notes := _notes(status):
        parts += [Text(), _sentences(notes)]
    if unshared := [tree for tree in status.trees if tree.unshared and tree.similar is None]:
        parts += [Text(), Text(f"to sync {some_names([one.name for one in unshared])}, run on another host:", "yellow")]
        parts += [Command(_add_command(tree), "yellow") for tree in unshared]
    parts += [Text(), _peers(status, verbose)]
    if status.workloads:
        parts += [Text(), _workloads(status.workloads)]
    if status.drained:
        parts += [Text(), Text(f"drained of workloads: {', '.join(status.drained)}")]
    if used := [one for one in status.queues if one.waiting or one.held or one.dead]:
        parts += [Text(), _queues(used)]
    parts += [part for tree in status.trees if tree.failing for part in (Text(), _failing(tree, verbose))]
    if locks := [lock for lock in status.locks if verbose or lock.purpose != "batch"]:
        parts += [Text(), _locks(locks)]
    if lately := [one for one in status.latest if time.time() - one.at_ms / 1000 < _LATELY]:
        parts += [Text(), _latest(lately if verbose else lately[-_MOST_LATEST:])]
    return [*parts, *(details(status) if verbose else ())]


def _verdict(status: Status) -> Text:
    alone = not status.attendance.here
    well = status.in_sync and not status.attendance.away and not any(tree.unshared for tree in status.trees)
    colour = "red" if alone else "green" if well else "yellow"
    return Text(status.verdict or ("IN SYNC" if status.in_sync else "NOT IN SYNC"), f"bold {colour}")


def _node(node: NodeInfo) -> Text:
    running = f", running since {moment(node.since)}" if node.since else ""
    return Text("node ", "dim").append(node.name, "bold").append(f", l2sync {node.version}{running}")


def _trees(status: Status, verbose: bool) -> Table:
    uneven = any(tree.missing_on for tree in status.trees)
    digest = ["digest"] if verbose else []
    table = _table(
        "trees", "name", "state", *["hosts"] * uneven, "entries", "size", "pending", "conflicts", *digest, "path"
    )
    for tree in status.trees:
        state = "only here" if tree.state == "in sync" and tree.missing_on and tree.hosts == 1 else tree.state
        hosts = [f"{tree.hosts} of {status.attendance.others + 1}"] * uneven
        conflicts = Text(f"{tree.conflicts:,}", "yellow" if tree.conflicts else "")
        numbers = (f"{tree.entries:,}", amount(tree.bytes), f"{tree.pending:,}", conflicts)
        shown = [tree.root_digest[:12]] if verbose else []
        table.add_row(Text(tree.name), _state(state), *hosts, *numbers, *shown, Text(tree.path))
    return table


def _other_trees(trees: Sequence[OtherTreeInfo]) -> Iterable[Block]:
    for tree in trees[:_MAX_OTHER_TREES]:
        who = f"{some_names(tree.nodes)} {'has' if len(tree.nodes) == 1 else 'have'}"
        yield Text(f"{who} the tree {tree.name}; to sync it here:", "dim")
        yield Command(_add_command(tree), "dim")
    if len(trees) > _MAX_OTHER_TREES:
        yield Text(f"and {len(trees) - _MAX_OTHER_TREES} more: l2sync tree list", "dim")


def _add_command(tree: TreeInfo | OtherTreeInfo) -> str:
    return f"l2sync tree add {quote(tree.name)} {quote(tree.path or 'PATH')}"


def _notes(status: Status) -> list[tuple[str, Text]]:
    """Problems and warnings, each with the name of what it concerns."""
    notes = [(tree.name, note) for tree in status.trees for note in _held(tree)]
    names = {tree.name for tree in status.trees}
    told = {f"{t.name}: {before}{t.paused_reason}" for t in status.trees if t.held for before in ("", "paused here: ")}
    for reason in status.reasons:
        name, _, text = reason.partition(": ")
        if reason not in told:
            notes.append((name, Text(text, "yellow")) if name in names and text else ("", Text(reason, "yellow")))
    notes += [("nodes", Text(one.text, "yellow")) for one in status.problems if one.code == "few"]
    notes += [("interfaces", Text(one.text, "yellow")) for one in status.problems if one.code == "interface"]
    notes += [("quorum", Text(one.text, "red")) for one in status.problems if one.code == "majority"]
    notes += [("quorum", Text(one.text, "yellow")) for one in status.problems if one.code in ("quorum", "redundancy")]
    if neglected := list(filter(None, map(_neglected, status.queues))):
        more = f"; and {len(neglected) - _MOST_QUEUES} more" if len(neglected) > _MOST_QUEUES else ""
        notes.append(("queues", Text("; ".join(neglected[:_MOST_QUEUES]) + more, "yellow")))
    of_trees = [one for one in status.problems if one.code in ("leases", "conflicts", "mounted")]
    notes += [(one.tree, Text(one.text.removeprefix(f"{one.tree}: "), "yellow")) for one in of_trees]
    notes += [("segments", Text(one.text, "yellow")) for one in status.problems if one.code == "segments"]
    notes += [("configuration", Text(one.text, "yellow")) for one in status.problems if one.code in _OF_RELOADS]
    notes += [("hooks", Text(one.text, "yellow")) for one in status.problems if one.code in ("hook", "hooks")]
    notes += [("segment", Text(suspicion, "yellow")) for suspicion in status.segment.suspects]
    for tree in status.trees:
        notes += [(tree.name, note) for note in _missing(tree)]
        for host, patterns in tree.partial_hosts.items():
            notes.append((tree.name, Text(f"{host} excludes {some_names(patterns)}", "dim")))
        if tree.direction != "both":
            notes.append((tree.name, Text(f"direction = {tree.direction}: {_DIRECTIONS[tree.direction]}", "dim")))
        notes += [(tree.name, Text(warning, "yellow")) for warning in tree.warnings]
        if tree.disk_free * _LITTLE < tree.disk_size:
            notes.append((tree.name, Text(f"only {room(tree)} are free on its file system", "yellow")))
    notes += [("nodes", note) for note in _members(status)]
    return sorted(notes, key=lambda note: note[0] != "")


def _missing(tree: TreeInfo) -> Iterable[Text]:
    """Which hosts don't have a tree, and the name that may have been meant."""
    if tree.missing_on:
        yield Text(missing_text(tree.missing_on, "it"), "yellow" if tree.unshared else "dim")
    if tree.unshared and tree.similar is not None:
        meant = f"{tree.similar.node} has {tree.similar.name}"
        yield Text(
            f"{meant}: if that is the same tree, give it one name on all hosts, then run l2sync reload", "yellow"
        )


def _neglected(queue: QueueInfo) -> str:
    """What nobody takes care of in a queue. Empty: nothing."""
    told = [count(queue.dead, "message has failed", "messages have failed")] if queue.dead else []
    if queue.waiting and not queue.held and time.time() - queue.oldest > _LONG_WAITING:
        waiting = count(queue.waiting, "message waits", "messages wait")
        told.append(f"{waiting}, and nobody has received any since {moment(queue.oldest)}")
    return f"{queue.name or queue.number}: {' and '.join(told)}" if told else ""


def _held(tree: TreeInfo) -> Iterable[Text]:
    """What is held, and the commands that decide about it."""
    for one in tree.held:
        yield Text(held_text(one), "yellow" if one.waiting else "red")
    for choice in choices(tree):
        yield Text(choice, "yellow" if all(one.waiting for one in tree.held) else "red")
    if tree.open_s:
        yield Text(f"mass deletions are allowed until {moment(time.time() + tree.open_s)}", "yellow")


def _members(status: Status) -> Iterable[Text]:
    """Nodes that misbehave, are banned or may never return, and differences between the nodes' keys."""
    for peer in status.peers:
        if peer.misbehaving:
            what = ", ".join(f"{reason} ({number:,})" for reason, number in sorted(peer.misbehaving.items()))
            yield Text(f"{peer.name} violates the protocol: {what}; to ban it: l2sync ban {quote(peer.name)}", "red")
    long = [quote(one.name) for one in status.attendance.away if one.since and time.time() - one.since > _LONG_AWAY]
    if long:
        who = "a node that will not return" if len(long) == 1 else "nodes that will not return"
        more = f" (and {len(long) - _MOST_AWAY} more)" if len(long) > _MOST_AWAY else ""
        yield Text(f"to remove {who}: l2sync forget {' '.join(long[:_MOST_AWAY])}{more}", "dim")
    for ban in status.bans:
        yield Text(f"{ban.name} is banned (ordered {ordered(ban.name, ban.by)})", "yellow")
    known = [(status.node.name, status.node.keys), *((p.name, p.keys) for p in status.peers if p.state == "online")]
    if any(len(keys) > 1 for _, keys in known) or len({keys for _, keys in known if keys}) > 1:
        told = (f"{name} {', '.join(f'{k.id} [{k.check}]' for k in keys) or 'unknown'}" for name, keys in known)
        yield Text(f"keys of each node, the one in use first: {'; '.join(told)}", "yellow")


def _sentences(notes: Iterable[tuple[str, Text]]) -> Labelled:
    """Two columns: the name, shown once, and the sentences, wrapped."""
    rows, before = [], ""
    for name, text in notes:
        rows.append((name if name != before else "", text))
        before = name
    return Labelled(rows)


def _peers(status: Status, verbose: bool) -> Block:
    known = {peer.name for peer in status.peers}
    absent = [PeerInfo(name=a.name, state="away", since=a.since) for a in status.attendance.away if a.name not in known]
    peers = sorted((*status.peers, *absent), key=lambda peer: peer.state == "online" and peer.in_sync is not False)
    if not peers:
        return Text("No other node is known.", "yellow")
    shown = peers if verbose or len(peers) <= _MANY_PEERS else peers[: _MANY_PEERS - 1]
    more = f" (and {len(peers) - len(shown)} more: --verbose)" if len(shown) < len(peers) else ""
    lacks = {peer.name: _lacks(peer, status.trees) for peer in shown}
    lacking = any(lacks.values())
    versions = any(peer.version for peer in shown)
    far = any(peer.segment for peer in shown)
    addresses = verbose and any(peer.address for peer in shown)
    some = [*["segment"] * far, *["lacks"] * lacking, *["version"] * versions, *["address"] * addresses]
    columns = ["name", "state", "since", "round trip", *some]
    table = _table(f"other nodes{more}", *columns)
    for peer in sorted(shown, key=lambda peer: peer.name):
        rtt = "" if peer.rtt_ms is None else f"{peer.rtt_ms:.2f} ms"
        when = moment(peer.since) if peer.since else ""
        row: list[Text | str] = [
            Text(peer.name),
            Text(peer.state, "yellow") if lacks[peer.name] else _state(peer.state),
            when,
            rtt,
            *[Text(peer.segment)] * far,
            *[lacks[peer.name]] * lacking,
            *[peer.version] * versions,
            *[Text(peer.address)] * addresses,
        ]
        table.add_row(*row)
    return table


def _lacks(peer: PeerInfo, trees: Sequence[TreeInfo]) -> str:
    """How much a peer lacks; empty if nothing."""
    if lacks := [one for tree in trees for one in tree.lacks if one.node == peer.name]:
        size, entries = sum(one.bytes for one in lacks), sum(one.entries for one in lacks)
        bound = "at least " if any(one.lower_bound for one in lacks) else ""
        return bound + (amount(size) if size else count(entries, "entry", "entries"))
    if any(tree.up_to_date is None for tree in trees):  # an older agent
        return amount(peer.owed_bytes) if peer.owed_bytes else "something" if peer.in_sync is False else ""
    unknown = any(tree.name in peer.trees and peer.name not in (tree.up_to_date or ()) for tree in trees)
    return "unknown" if unknown else ""


def _failing(tree: TreeInfo, verbose: bool) -> Table:
    """One row for each reason, since one reason often has a thousand paths. With ``verbose``, one row for each path."""
    alike: dict[object, list[FailureInfo]] = {}
    for number, failure in enumerate(tree.failing):
        alike.setdefault(number if verbose else (failure.doing, failure.reason), []).append(failure)
    shown = list(alike.values())[: None if verbose else _MOST_FAILING]
    more = tree.failing_count - sum(map(len, shown))
    title = f"{tree.name}: failing paths" + (f" (and {more:,} more)" if more > 0 else "")
    table = _table(title, "path", "problem", "reason", "next try")
    for some in shown:
        first, others = some[0], len(some) - 1
        waits = [one.retry_s for one in some if one.retry_s is not None]
        again = "" if not waits else f"in {span(min(waits))}" if min(waits) else "now"
        path = (first.path or ".") + (f" and {others:,} more" if others else "")
        table.add_row(Text(path), _DOING.get(first.doing, first.doing), Text(first.reason), again)
    return table


def _workloads(workloads: Iterable[WorkloadState]) -> Table:
    table = _table("workloads", "name", "state", "host")
    for one in workloads:
        table.add_row(Text(one.name), _state(one.state), Text(one.host))
    return table


def _queues(queues: list[QueueInfo]) -> Table:
    """The queues that have messages: those with dead letters first, then the longest."""
    table = _table("queues", "name", "waiting", "held", "dead", "oldest")
    queues.sort(key=lambda one: (-one.dead, -one.waiting, one.number))
    for one in queues[:_MOST_TABLED]:
        counts = (f"{number:,}" for number in (one.waiting, one.held, one.dead))
        table.add_row(Text(one.name or str(one.number)), *counts, moment(one.oldest) if one.oldest else "")
    if len(queues) > _MOST_TABLED:
        table.add_row(Text(f"and {len(queues) - _MOST_TABLED} more: l2sync queue list", "dim"))
    return table


def _latest(events: Iterable[Event]) -> Table:
    table = _table("latest events", "time", "what has happened")
    for one in events:
        more = "…" if len(one.text) > _MOST_TEXT else ""  # it may name a path of 4 KiB
        table.add_row(moment(one.at_ms // 1000), Text(one.text[:_MOST_TEXT] + more))
    return table


def _locks(locks: Iterable[LockInfo]) -> Table:
    table = _table("locks", "holder", "tree", "paths", "state")
    for lock in locks:
        shown = ", ".join(lock.paths[:3]) + (f" and {len(lock.paths) - 3} more" if len(lock.paths) > 3 else "")
        table.add_row(Text(lock.holder), Text(lock.tree), Text(shown), "held" if lock.granted else "waiting")
    return table


def _state(state: str) -> Text:
    return Text(state, _STATE_STYLES.get(state.lower(), "yellow"))


_RIGHT = {"entries", "size", "pending", "conflicts", "round trip", "lacks", "waiting", "held", "dead"}


def _table(title: str, *columns: str) -> Table:
    return Table(title, columns, _RIGHT)
