"""The deletions of a tree by their times: which of them belong together, and which paths they took."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TypeAlias

from l2sync.modtree import Entry, TreePath
from l2sync.modtree.replicas import lineage
from l2sync.node.tree.shared_tree import SharedTree

TOGETHER_S = 60
"""Deletions belong together if each follows the one before within this many seconds."""
_RSYNC_WORK_DIRECTORY = b".~tmp~"
"""Where `rsync --delay-updates` puts files before it renames them. No restore wants those back."""
DeletionSpans: TypeAlias = dict[int, tuple[int, int]]
"""Deletions to undo: the replica that made them, and the first and last time, in seconds since 1970."""


def deleted(shared: SharedTree, spans: DeletionSpans) -> set[TreePath]:
    """The paths that are still deleted by these deletions."""
    if not spans:
        return set()
    earliest = min(since for since, _ in spans.values())
    none = 1, 0
    return {
        entry.path
        for entry, at in _deletions(shared, earliest)
        if spans.get(entry.dot[0], none)[0] <= at <= spans.get(entry.dot[0], none)[1]
    }


def spans_of(shared: SharedTree, replica: int, since: int, until: int) -> DeletionSpans:
    """The deletions that one node made in this time, under whichever ids of this replica's lineage."""
    writers = {entry.dot[0] for entry, at in _deletions(shared, since) if at <= until}
    return {writer: (since, until) for writer in sorted(writers | {replica}) if lineage(writer) == lineage(replica)}


def last_mass_deletion(shared: SharedTree, since: int) -> DeletionSpans:
    """The last mass deletion that was sent to all nodes; empty if there was none since then (seconds since 1970)."""
    times, replicas = dict[int, list[int]](), dict[tuple[int, int], int]()
    for entry, at in _deletions(shared, since):
        times.setdefault(lineage(entry.dot[0]), []).append(at)
        replicas[lineage(entry.dot[0]), at] = entry.dot[0]
    found = [
        (run[0], run[-1], replicas[writer, run[0]])
        for writer, some in times.items()
        for run in _runs(some)
        if len(run) >= shared.deletion_guard.least
    ]
    if not found:
        return {}
    last, first, replica = max(found)
    return spans_of(shared, replica, first, last)


def _deletions(shared: SharedTree, since: int) -> Iterator[tuple[Entry, int]]:
    """The paths deleted since then, each with its time (s since 1970), without moves and rsync's work files."""
    for path, at in shared.tree.tombstones():
        if at < since or _RSYNC_WORK_DIRECTORY in path.split(b"/"):
            continue
        if (entry := shared.tree.get(path)) is not None and entry.dot[1] and not entry.moved:
            yield entry, at


def _runs(times: list[int]) -> Iterator[list[int]]:
    """Group the times of deletions that belong together. The latest group comes first, and in it the latest time."""
    run: list[int] = []
    for at in sorted(times, reverse=True):
        if run and run[-1] - at > TOGETHER_S:
            yield run
            run = []
        run.append(at)
    if run:
        yield run
