"""Renders what `l2sync status --verbose` adds: data path, segment, watches, free space, traffic and counters."""

from __future__ import annotations

import re
from collections.abc import Iterable

from l2sync.schema.status import Status, TreeInfo
from l2sync.schema.wording import amount

from .layout import Block, Table, Text

_TRAFFIC = re.compile(r"(frames|bytes)_(in|out)_(\w+)")


def details(status: Status) -> Iterable[Block]:
    """Details for finding a fault."""
    number = "no id yet" if status.node.id is None else f"id {status.node.id}"
    yield Text()
    yield Text(f"this node has {number}, session {status.node.session}", "dim")
    if status.node.data_path:
        hint = " (slow; see l2sync check)" if status.node.data_path == "python" else ""
        yield Text(f"data path: {status.node.data_path}{hint}", "dim")
    if status.segment.way:
        yield Text(f"frames to all nodes: {status.segment.way}, up to {status.segment.frame:,} bytes", "dim")
    if status.trees:
        yield _watched(status.trees)
        yield Text(f"free space: {', '.join(f'{tree.name} {room(tree)}' for tree in status.trees)}", "dim")
    names = [tree.name for tree in status.trees if tree.privileged is False]
    if names:
        what = "root's files, set-id bits, devices and file capabilities from other hosts are refused"
        yield Text(f"not privileged ({', '.join(names)}): {what}", "dim")
    yield Text()
    yield _traffic(status.counters)
    other = [f"{name} {value:,}" for name, value in sorted(status.counters.items()) if _tells(name, value)]
    if other:
        yield Text("counters: " + ", ".join(other), "dim")


def room(tree: TreeInfo) -> str:
    """The free space and the size of the file system that holds a tree."""
    return f"{amount(tree.disk_free)} of {amount(tree.disk_size)}" if tree.disk_size else "unknown"


def _tells(name: str, value: int) -> bool:
    return bool(value) and not _TRAFFIC.fullmatch(name)


def _watched(trees: Iterable[TreeInfo]) -> Text:
    ways: dict[str, list[str]] = {}
    for tree in trees:
        ways.setdefault(tree.watch or "an unknown method", []).append(tree.name)
    told = (f"{way} ({', '.join(names)})" for way, names in sorted(ways.items()))
    return Text(f"file changes are reported by {', '.join(told)}", "dim")


def _traffic(counters: dict[str, int]) -> Table:
    numbers = ("frames in", "size in", "frames out", "size out")
    table = Table("traffic", ("kind", *numbers), numbers)
    kinds: dict[str, dict[str, int]] = {}
    for name, value in counters.items():
        if match := _TRAFFIC.fullmatch(name):
            kinds.setdefault(match[3], {})[f"{match[1]}_{match[2]}"] = value
    for kind, values in sorted(kinds.items()):
        sizes = amount(values.get("bytes_in", 0)), amount(values.get("bytes_out", 0))
        frames = f"{values.get('frames_in', 0):,}", f"{values.get('frames_out', 0):,}"
        table.add_row(kind, frames[0], sizes[0], frames[1], sizes[1])
    return table
