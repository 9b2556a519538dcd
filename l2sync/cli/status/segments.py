"""Renders the segments for people: the verdict, a table, and what keeps them apart."""

from __future__ import annotations

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from l2sync.cli.base.output import printable
from l2sync.schema.overlay import SegmentInfo
from l2sync.schema.shown_segments import ShownSegments
from l2sync.schema.wording import amount, count

_MOST_HOSTS = 3
_NUMBERS = ("round trip", "rate", "sent", "received")
_ROLES = {"bridge": "is the bridge", "standby": "stands by", "attached": "hears it through the bridge"}


def render_segments(told: ShownSegments) -> RenderableType:
    """All segments, this host's first."""
    known = count(len(told.segments), "segment")
    hosts = count(sum(len(one.hosts) for one in told.segments), "host")
    verdict = Text(f"JOINED: {known}, {hosts}", "bold green") if told.joined else Text("NOT JOINED", "bold red")
    parts: list[RenderableType] = [verdict]
    if told.segments:
        role = _ROLES.get(told.role, told.role)
        parts.append(Text(printable(f"this host is on {told.segments[0].name}, and {role}")))
    parts += [Text(printable(problem), "yellow") for problem in told.problems]
    if told.segments:
        parts += [Text(), _table(told.segments)]
    return Group(*parts)


def _table(segments: tuple[SegmentInfo, ...]) -> Table:
    """What isn't known for any segment has no column."""
    linked = any(one.link is not None for one in segments)
    table = Table(box=None, pad_edge=False, header_style="dim")
    for column in ("segment", "bridge", "stand-bys", *(_NUMBERS if linked else ())):
        table.add_column(column, justify="right" if column in _NUMBERS else "left", overflow="fold")
    for one in segments:
        bridge = Text(printable(one.bridge)) if one.bridge else Text("none", "red")
        table.add_row(Text(printable(one.name)), bridge, Text(_others(one)), *(_numbers(one) if linked else ()))
    return table


def _others(one: SegmentInfo) -> str:
    names = [printable(host.name) for host in one.hosts if host.name != one.bridge]
    if len(names) > _MOST_HOSTS:
        names[_MOST_HOSTS - 1 :] = [f"{len(names) - _MOST_HOSTS + 1} more"]
    return ", ".join(names)


def _numbers(one: SegmentInfo) -> tuple[str, ...]:
    if one.link is None:
        return ("",) * len(_NUMBERS)
    trip = "" if one.link.round_trip_s is None else f"{one.link.round_trip_s * 1000:.1f} ms"
    rate = f"{one.link.rate / 1e6:.1f} MB/s" if one.link.rate else ""
    return trip, rate, amount(one.link.sent), amount(one.link.received)
