"""The closed directories above a batch's entries. They go with it, so that no file precedes its directory's closing."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from l2sync.modtree import (
    Entry,
    Kind,
    VersionVector,
    directories_above,
)
from l2sync.modtree.attribute_clock import lacks_closing
from l2sync.modtree.opened_directory import is_closed
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.replaced_directory import is_provisional, kept_closed
from l2sync.node.tree.merge_plan import MergePlan
from l2sync.node.tree.shared_tree import SharedTree

_DIR = Kind.DIR


def closed_ancestors(shared: SharedTree, entries: Sequence[Entry]) -> list[Entry]:
    """The closed directories above a batch's living entries that it lacks. Even a pointer goes out of turn.

    One that a joining tree withholds goes without its version, so that it replaces nothing.
    """
    entries = PackedEntries.of(entries)
    above = directories_above(entries.alive().paths)
    found = map(
        shared.tree.get, sorted(above.difference(entry.path for entry in entries.exceptions if entry.kind is _DIR))
    )
    closed = (entry for entry in found if entry is not None and is_closed(entry) and entry.version.dots)
    return [
        replace(entry, version=VersionVector(), dot=(0, 0)) if shared.withholds(entry.path) else entry
        for entry in closed
    ]


def keep_closed(plan: MergePlan, closed: Iterable[Entry]) -> None:
    """A closed directory of the sender or of this node keeps its rights if it lingers in place of a file."""
    theirs = {entry.path: entry for entry in closed if entry.version.dots and not is_provisional(entry)}
    for path in theirs.keys() | {
        path for path, entry in plan.targets.items() if entry.kind is _DIR and not plan.yields
    }:
        entry, known, mine = plan.view(path), theirs.get(path), plan.standing(path)
        if known is None or (mine is not None and mine.kind is _DIR and lacks_closing(known, mine)):
            known = mine
        if entry is not None and (kept := kept_closed(entry, known, path in plan.gave_way)) is not None:
            plan.targets[path] = kept
            plan.gave_way.add(path)
