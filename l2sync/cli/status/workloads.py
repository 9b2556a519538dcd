"""Renders workloads for people: a table, and a sentence for each that should run and doesn't."""

from __future__ import annotations

from collections.abc import Iterable

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from l2sync.cli.base.output import printable
from l2sync.schema.wording import amount, moment
from l2sync.schema.workloads import Workload, WorkloadInfo, is_command_unit

_STYLES = {"running": "green", "waiting": "red", "stopped": "dim"}


def _lag(one: WorkloadInfo) -> Text:
    """The most that a fail-over would lose, whichever replica takes over."""
    if one.state != "running" or not one.workload.tree:
        return Text()
    if set(one.replicas) <= {one.host}:
        return Text("no replica", "red")
    return Text(f"<{max(one.lag_s.values())} s" if one.lag_s else "")


def _rights(workload: Workload) -> str:
    """What its program may do beyond status and flush; empty: nothing."""
    if not workload.command or workload.rights == "basic":
        return ""
    if workload.rights:
        return f"it has the rights {workload.rights}"
    return "it has all rights with l2sync, as an earlier release declared it; to limit them, remove it and add it again"


def refusal_notes(one: WorkloadInfo) -> list[str]:
    """Why other hosts would not run a command under systemd, unless its state says that already."""
    return [reason for reason in one.refusals.values() if is_command_unit(one.workload) and reason not in one.why]


def render_workloads(workloads: Iterable[WorkloadInfo]) -> RenderableType:
    """All workloads."""
    shown = list(workloads)
    table = Table("workload", "state", "host", "since", "cpu", "memory", "tree", "lag", box=None, pad_edge=False)
    if has_users := any(one.workload.user for one in shown):
        table.add_column("user")
    for one in shown:
        told = one.workload
        table.add_row(
            Text(printable(told.name)),
            Text(one.state, _STYLES.get(one.state, "yellow")),
            Text(printable(one.host)),
            moment(one.since) if one.since else "",
            "" if one.cpu_used is None else f"{one.cpu_used:.2f}",
            "" if one.memory_used is None else amount(one.memory_used),
            Text(printable(told.tree)),
            _lag(one),
            *([Text(printable(told.user))] if has_users else []),
        )
    reasons = [Text(printable(f"{one.workload.name}: {one.why}")) for one in shown if one.why]
    reasons += [Text(printable(f"{one.workload.name}: {note}")) for one in shown if (note := _rights(one.workload))]
    reasons += [Text(printable(f"{one.workload.name}: {note}")) for one in shown for note in refusal_notes(one)]
    incidents = (one.incident for one in shown if one.incident)
    reasons += [Text(printable(f"{moment(one.at)}: {one.text}"), "red") for one in incidents]
    return Group(table, *([Text(), *reasons] if reasons else []))
