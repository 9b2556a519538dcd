"""Previews the merge of two trees by the same winner rule, without doing anything. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, TypeAlias

import msgspec

from l2sync.modtree import (
    ROOT,
    Entry,
    Kind,
    Observation,
    Resolution,
    TreePath,
    ancestors,
    finder,
    merge,
    parent,
    to_entry,
)
from l2sync.modtree.opened_directory import exposes, opens
from l2sync.modtree.rights_version import as_confined
from l2sync.node.api import Direction
from l2sync.node.joining.first_merge import is_obsolete, merge_deferring

from .survey import from_outline, outline

Side: TypeAlias = Literal["here", "there"]
What: TypeAlias = Literal["content", "attributes"]


class Difference(msgspec.Struct, frozen=True):
    """A path that differs on the two sides. ``copy``: whether the version that loses is kept as a conflict copy."""

    path: TreePath
    what: What
    winner: Side
    copy: bool
    here: Entry
    there: Entry


@dataclass(slots=True)
class MergePreview:
    """The outcome of a merge by path, without the root."""

    only_here: list[TreePath] = field(default_factory=list)
    only_there: list[TreePath] = field(default_factory=list)
    equal: int = 0
    differing: list[Difference] = field(default_factory=list)
    back: list[TreePath] = field(default_factory=list)
    """Those paths of ``only_here`` that were deleted there, and would come back."""
    going: list[TreePath] = field(default_factory=list)
    """Paths that exist on one side and were deleted on the other, and would be deleted."""
    aside: list[TreePath] = field(default_factory=list)
    """Paths here that were deleted or replaced there, and would move to `.l2sync/aside`."""
    narrowed: list[TreePath] = field(default_factory=list)
    """Paths of ``only_here`` that would be confined, because a directory above them is more open there."""


def sketch(entry: Entry) -> Entry:
    """An entry as a survey sends it: see `from_outline`."""
    return from_outline(outline(entry))


def found_here(
    known: Mapping[TreePath, Entry], seen: Sequence[Observation], name: str, replica: int, company: bool
) -> dict[TreePath, Entry]:
    """The tree as this node would announce it after its first scan.

    ``known``: the entries of its index. ``company``: whether other nodes have files in the tree. Then files that the
    index lacks count as found, not as written (see `LocalChanges`).
    """
    author = finder(name) if company and not known else name
    tree = {path: sketch(entry) for path, entry in known.items()}
    counter = max((entry.version.counter(replica) for entry in known.values()), default=0)
    for number, one in enumerate(seen, counter + 1):
        tree[one.path] = sketch(to_entry(one, known.get(one.path), replica, number, author))
    return tree


def meet(
    here: Mapping[TreePath, Entry],
    there: Mapping[TreePath, Entry],
    direction: Direction = "both",
    joining: bool = False,
) -> MergePreview:
    """Compare two trees of entries from `sketch`. ``direction`` is that of the tree here.

    ``joining``: whether this would be the tree's first merge (see `FirstMerge`).
    """
    found, aside = MergePreview(), set[TreePath]()
    defers = joining and direction == "both"
    parents = {parent(path) for path in here if path != ROOT} if defers else set()
    for path in sorted(here.keys() | there.keys()):
        mine, theirs = here.get(path), there.get(path)
        lives_here, lives_there = mine is not None and not mine.deleted, theirs is not None and not theirs.deleted
        obsolete = defers and mine is not None and theirs is not None and is_obsolete(mine, theirs)
        if lives_here and (obsolete or (aside and not aside.isdisjoint(ancestors(path)))):
            aside.add(path)
            found.aside.append(path)
            found.only_there += [path] if lives_there else []
        elif mine is not None and theirs is not None and (lives_here or lives_there):
            result = merge_deferring(mine, theirs, path in parents) if defers else merge(mine, theirs)
            _compare(found, mine, theirs, result, direction)
        elif path != ROOT and lives_here:
            found.only_here.append(path)
        elif path != ROOT and lives_there:
            found.only_there.append(path)
    if defers:
        _keep_parents(found)
        found.narrowed = _confined(found, here, there)
    return found


def _confined(found: MergePreview, here: Mapping[TreePath, Entry], there: Mapping[TreePath, Entry]) -> list[TreePath]:
    """As `confine` would decide. A survey has only a digest of the ACLs: another one counts as an opening to all."""
    changed = (difference for difference in found.differing if difference.winner == "there")
    opened = {diff.path: (diff.here, new) for diff in changed if opens(diff.here, new := _widest(diff))}
    topmost = (path for path in found.only_here if opened and parent(path) in there)
    above = ((here[path], opened[top]) for path in topmost for top in opened.keys() & ancestors(path))
    exposed = ((entry, old) for entry, (old, new) in above if exposes(old, new, entry))
    return sorted({entry.path for entry, directory in exposed if as_confined(entry, directory) is not entry})


def _widest(diff: Difference) -> Entry:
    return diff.there if diff.here.xattrs == diff.there.xattrs else msgspec.structs.replace(diff.there, mode=0o755)


def _keep_parents(found: MergePreview) -> None:
    """A deleted directory stays for what survives in it."""
    needed = {above for path in found.only_here for above in ancestors(path)}.intersection(found.going)
    found.going = [path for path in found.going if path not in needed]
    found.only_here, found.back = sorted({*found.only_here, *needed}), sorted({*found.back, *needed})


def _compare(found: MergePreview, mine: Entry, theirs: Entry, result: Resolution, direction: Direction) -> None:
    """Compare two versions of one path. One of them may be a deletion."""
    path = mine.path
    winner: Side = "here" if result.winner.dot == mine.dot else "there"
    if direction != "both":
        winner = "there" if direction == "receive" else "here"
    if mine.deleted or theirs.deleted:
        if (winner == "here") == mine.deleted:
            found.going.append(path)
        else:
            (found.only_there if mine.deleted else found.only_here).append(path)
            found.back += [path] if theirs.deleted else []
    elif _alike(mine, theirs):
        found.equal += path != ROOT
    else:
        what: What = "attributes" if mine.same_content(theirs) else "content"
        copy = bool(result.copies) or (direction == "receive" and what == "content")
        found.differing.append(Difference(path, what, winner, copy, mine, theirs))


def _alike(mine: Entry, theirs: Entry) -> bool:
    """Whether the versions look the same to users. The time of a directory does not count."""
    if mine.kind is Kind.DIR and theirs.kind is Kind.DIR:
        theirs = msgspec.structs.replace(theirs, mtime_ns=mine.mtime_ns, size=mine.size)
    return mine.same_state(theirs)
