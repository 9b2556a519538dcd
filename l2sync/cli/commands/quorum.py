"""`l2sync quorum`: the members by whose majority locks, leads and settings are decided."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

import click
import msgspec

from l2sync.cli.base.changes import if_exists_option, note_change, say_changed, say_if_unchanged, say_unchanged
from l2sync.cli.base.connection import agent, socket_option
from l2sync.cli.base.exit_codes import Code
from l2sync.cli.base.mixed_group import GroupClient, group_options
from l2sync.cli.base.output import printable, say, say_json
from l2sync.compat.clusterconsensus.schema import GroupInfo
from l2sync.schema.quorum import MemberInfo, QuorumInfo, QuorumMemberQuery, QuorumStartQuery, QuorumStatusQuery

from .quorum_recovery import backup, recover, restore

_MIN_RECOVERED_INDEX = 1 << 32
"""A recovery continues the log beyond this index, which is then no count of entries."""
_LESS = (
    "This group has weaker guarantees than a quorum of l2sync:",
    "- An acknowledged change can be lost, above all when the master stops.",
    "- No member stores anything. If all of them stop, everything is gone.",
    "- A change may be made twice. What this host shows may lack the last change.",
)


@click.group()
def quorum() -> None:
    """Manage the quorum: the hosts that vote on locks, workloads, queues and settings.

    Start the quorum on one host, and add two others, or four. It goes on as long as more than half of its members reach
    each other. With three members, one may fail. With two, none may.
    """


quorum.add_command(recover)
quorum.add_command(backup)
quorum.add_command(restore)


@quorum.command()
@click.option("--anyway", is_flag=True, help="Start it even if a host that is away or silent may be in another quorum.")
@socket_option
def start(anyway: bool, socket: Path | None) -> None:
    """Start a quorum with this host as its only member. Do this on one host of a cluster.

    On a member of a quorum that has a majority, it changes nothing.
    """
    with agent(socket) as client:
        info = client.ask(QuorumStatusQuery(), QuorumInfo)
        if info.role != "none" and info.locks is not None:
            say_unchanged("this host is a member of the quorum")
            return
        client.request(QuorumStartQuery(anyway))
    say("this host is a quorum of one now; add others: l2sync quorum add NODE")


@quorum.command()
@click.argument("nodes", metavar="NODE...", nargs=-1, required=True)
@socket_option
def add(nodes: Sequence[str], socket: Path | None) -> None:
    """Add the hosts NODE to the quorum. Their agents must be running.

    A member that is not on this segment is named by its URL, such as http://10.0.0.9:10000, and reached through
    `l2sync gate`.
    """
    with agent(socket) as client:
        # One that is online without voting has lost its log, and is added again.
        members = {one.name for one in client.ask(QuorumStatusQuery(), QuorumInfo).members if not one.online}
        for node in nodes:
            client.request(QuorumMemberQuery(node, True))
            if node not in members:
                note_change()
            say(f"{node} is a member")
    say_if_unchanged("the quorum has these members")


@quorum.command()
@click.argument("nodes", metavar="NODE...", nargs=-1, required=True)
@if_exists_option
@socket_option
def remove(nodes: Sequence[str], if_exists: bool, socket: Path | None) -> None:
    """Remove the hosts NODE from the quorum.

    That is refused if the remaining members that are here would be no majority.
    """
    with agent(socket) as client:
        if if_exists and (info := client.ask(QuorumStatusQuery(), QuorumInfo)).members and info.locks is not None:
            members = {*(one.name for one in info.members), *info.awaited}
            nodes = [node for node in nodes if node in members]
        for node in nodes:
            client.request(QuorumMemberQuery(node, False))
            say_changed(f"{node} is no longer a member")
    say_if_unchanged("the quorum has no such member")


@quorum.command()
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@group_options
@socket_option
@click.pass_context
def status(ctx: click.Context, as_json: bool, group: str | None, config: Path, socket: Path | None) -> None:
    """Show the members, the master, and who holds or waits for a lock.

    Exit status: 0 there is a majority, 3 there is none, 1 this host is no member. With --group: 3 there is no master.
    \f
    A host that is no member shows only the master and the locks.
    """
    if group is not None:
        found = GroupClient(group, config).info()
        if as_json:
            say_json(msgspec.json.encode(found), indent=2)
        else:
            say(_group_lines(found))
        ctx.exit(Code.NO if found.role == "none" else Code.OK if found.master else Code.TIMEOUT)
    with agent(socket) as client:
        info = client.ask(QuorumStatusQuery(), QuorumInfo)
    if as_json:
        say_json(msgspec.json.encode(info), indent=2)
    else:
        say(_lines(info))
    ctx.exit(Code.NO if info.role == "none" else Code.TIMEOUT if info.locks is None else Code.OK)


def _group_lines(info: GroupInfo) -> Iterator[str]:
    if info.role == "none":
        yield f"this host is no member of the group {info.name} yet"
        yield "the master adds it after three changes, if it listens at the URL of a member that has ended"
        return
    if info.master:
        program = "this host" if info.role == "master" else printable(info.master)
        yield f"master {program}, elected in instance {info.instance}"
    else:
        yield "NO MASTER: changes have to wait until one is elected"
    if info.behind:
        yield "this host has missed changes, and waits for the master's state"
    yield ""
    width = max(len(printable(url)) for url in info.members)
    for url in info.members:
        what = [name for name, one in (("master", info.master), ("this host", info.address)) if one == url]
        yield f"{printable(url):<{width}}  {', '.join(what) or printable(info.problems.get(url, 'member'))}"
    yield ""
    yield from _LESS


def _lines(info: QuorumInfo) -> Iterator[str]:
    if info.role == "none":
        if info.master:
            yield f"this host is no member of the quorum; {printable(info.master)} is the master, and knows the members"
        else:
            yield "this host is no member of a quorum"
        if info.problem:
            yield info.problem
        yield from _locks(info)
        return
    here = sum(member.here for member in info.members)
    if not info.votes:
        yield f"{info.problem[:1].upper()}{info.problem[1:]}"
    elif info.locks is None:
        what, _, reason = info.problem.partition(": ")
        known = what in ("no majority", "no master")
        yield f"{what.upper()}: {reason}" if known else f"NO MAJORITY: {info.problem}"
    else:
        yield f"MAJORITY: {here} of {len(info.members)} members are here, and {info.needed} are needed"
        if info.problem:
            yield info.problem
    master = f"master {info.master}, elected" if info.master else "no master answers; the last one was elected"
    entries = "entry" if info.decided == 1 else "entries"
    is_count = info.decided < _MIN_RECOVERED_INDEX
    log = f"{info.decided:,} {entries} in the log" if is_count else f"the log is at index {info.decided}"
    yield f"{master} in instance {info.instance}; {log}"
    yield ""
    width = max(len(member.name) for member in info.members)
    for member in info.members:
        yield f"{printable(member.name):<{width}}  {_state(member, info)}"
    for name in info.awaited:
        yield f"{printable(name):<{width}}  has lost its log, and is added again when it answers"
    if info.notes:
        yield ""
        yield from map(printable, info.notes)
    yield from _locks(info)


def _locks(info: QuorumInfo) -> Iterator[str]:
    if info.locks:
        yield ""
    for lock in info.locks or ():
        what = ", ".join(lock.resources)
        doing = "holds" if lock.held else f"waits for {lock.waits_for}, to lock"
        yield f"{lock.holder} {doing} {what} (token {lock.token})"


def _state(member: MemberInfo, info: QuorumInfo) -> str:
    if not member.here:
        return "online, but does not vote" if member.online else "away"
    if member.name == info.master:
        return "here, master"
    return f"here, {member.behind:,} entries behind" if member.behind else "here"
