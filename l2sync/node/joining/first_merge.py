"""The first merge of a tree that joins a cluster: which of its entries have yet to be compared (decision 72)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass, field

import msgspec

from l2sync.base.time_units import SECOND
from l2sync.modtree import (
    ROOT,
    Entry,
    Kind,
    ModTree,
    Resolution,
    TreePath,
    ancestors,
    as_written,
    copy_of,
    merge,
    parent,
)
from l2sync.modtree.opened_directory import is_closed
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.node.api import JoinMark, TreeSetup
from l2sync.node.api.settings import JoinRecord


@dataclass(slots=True)
class FirstMerge:
    """The state of a tree's first merge. A *member* is a node that has the tree, and is not joining it.

    Invariant: an entry is not sent before it has been merged with a member's, or all online members lack its path. So
    no other node, of whatever release, merges it by the ordinary winner rule.
    """

    mark: JoinMark | None
    """Why the tree is joining. None: it has joined, and only unreadable and failing paths are left to compare."""
    inherited: Mapping[int, int]
    """The highest counter of each replica in the index before the join. It may be that of another cluster."""
    uncompared: set[TreePath] | None = None
    """The paths that have yet to be compared. None: all, since no member has been ready in this session."""
    waiting: bool = True
    """Whether no member is ready to compare."""
    _lacked_by: dict[TreePath, frozenset[int]] = field(default_factory=dict)
    """For uncompared paths, the sessions of the members that lack them."""
    _tree: ModTree = field(default_factory=ModTree)

    @classmethod
    def of(cls, setup: TreeSetup, is_empty: bool) -> FirstMerge | None:
        """The first merge with which a tree starts, if it has one. ``is_empty``: whether its index is."""
        record = setup.join_record
        if setup.join is not None or (is_empty and setup.direction == "both"):
            return cls(setup.join or JoinMark.POSSIBLE, dict(record.inherited) if record else _writes_in(setup.known))
        return cls(None, dict(record.inherited), set(record.uncompared)) if record else None

    def record(self, unread: Iterable[TreePath]) -> JoinRecord:
        """What has to outlast a restart. While the tree is joining, all paths are compared again after one."""
        left = sorted({*(self.uncompared or ()), *unread}) if self.mark is None else ()
        return JoinRecord(tuple(self.inherited.items()), tuple(left))

    def withholds(self, path: TreePath) -> bool:
        """Whether the path's entry must not be sent yet."""
        return self.uncompared is None or path in self.uncompared

    def begin(self, tree: ModTree) -> None:
        """A member is ready: all entries are to be compared, also deletions, which could beat a stamped entry."""
        self.uncompared, self._tree = set(tree.paths()), tree

    def changed(self, paths: Iterable[TreePath]) -> None:
        """These paths were changed here. While members are ready that adds little work, so that a busy tree can join.

        Then only those are withheld whose directory is: sent without it, they would displace the cluster's file there.
        """
        if self.uncompared is not None and self.mark is not None:
            self.uncompared.update(path for path in paths if self.waiting or self._awaits_directory(path))

    def _awaits_directory(self, path: TreePath) -> bool:
        """Whether a path's directory has yet to be compared, or a closed one above, which may confine it."""
        if parent(path) != ROOT and self.withholds(parent(path)):
            return True
        return self.is_enclosed(path)

    def is_enclosed(self, path: TreePath) -> bool:
        """Whether a closed directory above a path has yet to be compared. The cluster may have it open."""
        above = (self._tree.get(place) for place in ancestors(path) if self.withholds(place))
        return any(directory is not None and is_closed(directory) for directory in above)

    def listed(self, paths: Iterable[TreePath], news: PackedEntries) -> None:
        """A member has sent entries of these paths. Those among ``news`` are compared when they are committed."""
        self.compared(set(paths).difference(news.paths))

    def withhold(self, paths: Iterable[TreePath]) -> None:
        """These paths have to be compared, or once more."""
        if self.uncompared is not None:
            self.uncompared.update(paths)

    def compared(self, paths: Iterable[TreePath]) -> None:
        """These paths need no more comparison."""
        for path in paths if self.uncompared else ():
            assert self.uncompared is not None
            self.uncompared.discard(path)
            self._lacked_by.pop(path, None)

    def lacked(self, paths: Iterable[TreePath], sessions: frozenset[int], members: Set[int]) -> list[TreePath]:
        """The nodes with these ``sessions`` have no entry at these paths. Returns the paths that are compared now.

        Those are the ones that all ``members`` lack. But none comes before its directory, which may have to be set
        aside with all its content.
        """
        done = list[TreePath]()
        for path in sorted(self.uncompared.intersection(paths)) if self.uncompared else ():
            known = self._lacked_by.get(path)
            lacking = self._lacked_by[path] = sessions if known is None else known | sessions
            if lacking >= members and not self._awaits_directory(path):
                self.compared((path,))
                done.append(path)
        return done


def _writes_in(tree: ModTree) -> dict[int, int]:
    """The highest counter of each replica id in a tree's versions."""
    highest = dict[int, int]()
    for entry in filter(None, map(tree.get, tree.paths())):
        for replica, counter in entry.version.dots:
            highest[replica] = max(counter, highest.get(replica, 0))
    return highest


def is_obsolete(mine: Entry, theirs: Entry) -> bool:
    """Whether a joining tree moves its entry aside for the cluster's, because a conflict copy would be wrong.

    That is so for a file that is no newer than the cluster's deletion of it, and for a directory at a file's path.
    """
    mine, theirs = as_written(mine), as_written(theirs)
    if mine.deleted or not are_independent(mine, theirs):
        return False
    if mine.kind is Kind.DIR:
        return not theirs.deleted and theirs.kind is not Kind.DIR and mine.path != ROOT
    return theirs.deleted and predates(mine, theirs)


def merge_deferring(mine: Entry, theirs: Entry, has_children: bool) -> Resolution:
    """Merge as a joining tree does: the cluster's version wins, even if it was only found, or is of a lower kind.

    Against a deletion, what is newer survives. But the time of a directory that ``has_children`` says nothing: it is
    deleted, and lingers while anything in it survives.
    """
    ordinary = merge(mine, theirs)
    if mine.deleted or ordinary.winner.dot != mine.dot or not are_independent(mine, theirs):
        return ordinary
    if mine.kind is not Kind.DIR:
        if theirs.deleted:
            return ordinary
    elif theirs.deleted:
        if not predates(mine, theirs) and not has_children:
            return ordinary
    elif theirs.kind is not Kind.DIR:
        return ordinary  # see `is_obsolete`
    copies = () if mine.kind is Kind.DIR or mine.same_content(theirs) else (copy_of(mine),)
    return Resolution(msgspec.structs.replace(theirs, version=theirs.version.join(mine.version)), copies)


def are_independent(mine: Entry, theirs: Entry) -> bool:
    """Whether both have a version, and neither includes the other's write."""
    pairs = (mine.dot, theirs.version), (theirs.dot, mine.version)
    return all(version.dots and version.counter(replica) < counter for (replica, counter), version in pairs)


def predates(mine: Entry, tombstone: Entry) -> bool:
    """Whether an entry is no newer than a deletion.

    The time of a deletion is rounded down to seconds, or unknown. So that of the deleted version counts as well.
    """
    return mine.mtime_ns <= max((tombstone.deleted_at or 0) * SECOND, tombstone.mtime_ns)
