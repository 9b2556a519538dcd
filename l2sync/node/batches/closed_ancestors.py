"""Keeps a conflict from bringing a file out of a closed directory into one that was opened meanwhile (decision 135).

Each batch carries the closed directories above its files. A receiver that has opened one of them, and has deleted or
changed the file, gives the sender's version to its owner only. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec
from blake3 import blake3

from l2sync.modtree import Entry, Kind, Order, TreePath, ancestors, as_written, copy_of, directories_above
from l2sync.modtree.merge import has_beaten, is_copy, supersedes
from l2sync.node.tree.opened_directory import ACCESS_ACL, is_closed, opens
from l2sync.node.tree.shared_tree import SharedTree

from .merge_plan import MergePlan

NOT_OWNER = 0o077
"""The mode bits of group and others."""
_FILE, _DIR = Kind.FILE, Kind.DIR


def closed_ancestors(shared: SharedTree, entries: Sequence[Entry]) -> list[Entry]:
    """The closed directories above a batch's files that are not in the batch, and may be sent out of turn."""
    above = directories_above({entry.path for entry in entries if entry.kind is _FILE})
    above = above.difference(entry.path for entry in entries if entry.kind is _DIR)
    found = (shared.tree.get(path) for path in sorted(above))
    closed = (one for one in found if one is not None and is_closed(one) and one.version.dots)
    return [one for one in closed if not shared.withholds(one.path) and not shared.unsent.pointers.has(one.path)]


def owner_only(file: Entry) -> Entry:
    """The same write without rights for group and others. All nodes derive the same entry.

    It supersedes ``file``. It keeps the dot, so whatever a user writes over ``file`` replaces it without a conflict.
    """
    mark = _mark(file)
    return msgspec.structs.replace(
        file,
        mode=file.mode & ~NOT_OWNER,
        xattrs=tuple(one for one in file.xattrs if one[0] != ACCESS_ACL),
        link_group=b"",
        version=file.version.advance(mark, file.version.counter(mark) + 1),
    )


def is_marked(file: Entry) -> bool:
    """Whether a node has derived `owner_only` from this write."""
    return file.version.counter(_mark(file)) > 0


def _mark(file: Entry) -> int:
    """The replica id by which a vector shows `owner_only`."""
    return int.from_bytes(blake3(b"owner only %d %d" % file.dot).digest(length=8), "big")


def protect_survivors(plan: MergePlan, merged: Iterable[Entry], listed: Iterable[Entry]) -> None:
    """Restrict the plan's files that their sender has in a closed directory, and that were not opened here with it.

    ``merged``: the entries that the plan was made of. ``listed``: all entries of their batch.
    """
    opened = {one.path for one in listed if one.kind is _DIR and is_closed(one) and _is_opened(plan, one)}
    for theirs in merged:
        if theirs.kind is not _FILE:
            continue
        mine = plan.standing(theirs.path)
        # Of two merges of one write, the winner rule takes the one with the wider mode.
        if mine is not None and mine.dot == theirs.dot and is_marked(plan.view(theirs.path) or mine):
            _restrict(plan, theirs.path)
        if not opened or opened.isdisjoint(ancestors(theirs.path)):
            continue
        winner = plan.view(theirs.path)
        if winner is None or winner.dot != theirs.dot:
            _restrict(plan, copy_of(theirs).path)
        elif is_copy(theirs) or (mine is not None and _undoes(plan, mine, theirs)):
            _restrict(plan, theirs.path)


def _is_opened(plan: MergePlan, theirs: Entry) -> bool:
    """Whether this node's directory stays more open than theirs. One that is about to give way to theirs doesn't."""
    mine = plan.standing(theirs.path)
    if mine is None or supersedes(theirs, mine) or not opens(theirs, plan.view(theirs.path)):
        return False
    return mine.dot == theirs.dot or plan.rule(as_written(mine), as_written(theirs)).winner.dot != theirs.dot


def _undoes(plan: MergePlan, mine: Entry, theirs: Entry) -> bool:
    """Whether their file undoes a deletion, a replacement or a restriction. Their node may have merged both already."""
    concurrent = mine.version.compare(theirs.version) is Order.CONCURRENT
    if mine.deleted:
        return concurrent or has_beaten(theirs, mine)
    if theirs.mode & ~mine.mode & NOT_OWNER or _users(theirs) != _users(mine):
        return True
    return not mine.same_content(theirs) and (concurrent or plan.view(copy_of(mine).path) is not None)


def _users(file: Entry) -> tuple[int, bytes | None]:
    return file.gid, dict(file.xattrs).get(ACCESS_ACL)


def _restrict(plan: MergePlan, path: TreePath) -> None:
    target = plan.targets.get(path)
    if target is not None and target.kind is _FILE and target.mode & NOT_OWNER:
        plan.targets[path] = owner_only(target)
        plan.gave_way.add(path)
