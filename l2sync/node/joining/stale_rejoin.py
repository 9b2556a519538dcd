"""A stale rejoin: a tree that may hold files which the other nodes have deleted, and forgotten (decision 18).

This happens to a node that was away for longer than deletions are remembered, or that has lost its state. What others
have as well is merged as ever. What only this node has may have been deleted, so it is kept here and not sent, until a
user decides whether it goes to all nodes (approve) or is set aside (restore).
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from l2sync.base.display_path import display_path
from l2sync.modtree import ROOT, Entry, Kind, ModTree, Order, TreePath, ancestors, as_written
from l2sync.modtree.attribute_clock import writes
from l2sync.modtree.replicas import lineage

_NAMED = 5


@dataclass(slots=True)
class StaleRejoin:
    """The state of a stale rejoin: ``why`` it is one, and as ``extras`` the paths that only this node has.

    ``lost``: the node has lost its state, so all its versions are new.
    """

    why: str
    lost: bool
    scope: frozenset[TreePath] | None = None
    """Set if the rejoin has resumed for these paths alone, and for what is below them."""
    extras: set[TreePath] = field(default_factory=set)
    made: set[TreePath] = field(default_factory=set)
    """Conflict copies made since the rejoin. No node can have deleted them."""
    missed: set[TreePath] = field(default_factory=set)
    """Paths that other nodes have lost and want back. No node has deleted them."""
    own_only: set[TreePath] = field(default_factory=set)
    """Paths here of which peers know only what this node has sent since it lost its state, as far as they have said."""
    fellows: set[int] = field(default_factory=set)
    """Sessions that had lost their state as well when they were met. They may recover before this node does."""
    deleted: set[TreePath] = field(default_factory=set)
    """Paths that other nodes have deleted, and that are kept here until a user decides."""
    directories: set[TreePath] = field(default_factory=set)
    """Directories that a peer has sent, too. This node's may be sent before it has merged the peer's: that merge may
    wait for an opening, and the opening for the peer to merge this node's (decision 135)."""

    @property
    def reason(self) -> str | None:
        """What a user has to decide, in words; None if nothing."""
        if not self.extras:
            return None
        count = len(self.extras)
        names = ", ".join(display_path(path) for path in sorted(self.extras)[:_NAMED])
        more = f" and {count - _NAMED:,} more" if count > _NAMED else ""
        what = "1 entry here" if count == 1 else f"{count:,} entries here"
        return f"{self.why}; {what} may have been deleted on other hosts meanwhile: {names}{more}"

    def sift(
        self, tree: ModTree, paths: Iterable[TreePath], lacking: set[TreePath], replica: int, first: bool = False
    ) -> list[TreePath]:
        """The paths that may be sent. The others become ``extras``. ``lacking``: paths that a peer doesn't know.

        ``first``: don't wait for the version of a peer that has a path too.
        """
        free = []
        for path in paths:
            entry = tree.get(path)
            if entry is None or entry.deleted or self._is_exempt(path):
                free.append(path)
            elif path in lacking or (path in self.own_only and _own_alone(entry, replica)):
                self.extras.add(path)
            elif not (self.lost and _own_alone(entry, replica)) or (
                (first or path in self.directories) and path not in self.extras
            ):
                free.append(path)
        return free

    def covers(self, path: TreePath) -> bool:
        """Whether the path is in the rejoin's scope."""
        return self.scope is None or not self.scope.isdisjoint((path, *ancestors(path)))

    def _is_exempt(self, path: TreePath) -> bool:
        return path == ROOT or path in self.made or path in self.missed or not self.covers(path)

    def free(self, paths: Iterable[TreePath]) -> list[TreePath]:
        """The paths that may be sent when no node knows more: all except those deleted since."""
        free = [path for path in paths if path not in self.deleted]
        self.extras.difference_update(free)
        return free

    def settle(self) -> None:
        """A user has set the extras aside. What is still there afterwards, such as a directory, may be sent again."""
        self.extras.clear()
        self.deleted.clear()

    def hear(self, mine: Entry | None, theirs: Entry, replica: int) -> None:
        """A peer has sent an entry. If it has no version, the peer has lost the file and wants it back."""
        if _own_alone(theirs, replica):
            if self.lost and mine is not None:
                self.own_only.add(theirs.path)
            return
        if mine is not None and mine.kind is as_written(theirs).kind is Kind.DIR:
            self.directories.add(theirs.path)
        if theirs.path in self.own_only and not theirs.deleted and theirs.path not in self.deleted:
            self.own_only.remove(theirs.path)  # another peer has the file, so there is nothing to ask
            self.extras.discard(theirs.path)
        if not theirs.version.dots and theirs.path not in self.deleted:
            self.missed.add(theirs.path)
            self.extras.discard(theirs.path)

    def beats(self, mine: Entry | None, theirs: Entry) -> bool:
        """Whether to refuse their deletion: only a user can tell if the file here is older or newer."""
        if not self.lost or mine is None or mine.deleted or not theirs.deleted or not self.covers(mine.path):
            return False
        if mine.version.compare(theirs.version) is not Order.CONCURRENT:
            return False
        self.extras.add(mine.path)
        self.deleted.add(mine.path)
        self.missed.discard(mine.path)
        return True


def _own_alone(entry: Entry, replica: int) -> bool:
    """Whether only this node's writes are in the version: the other nodes' version has not been merged yet."""
    return {lineage(writer) for writer, _ in writes(entry.version)} == {lineage(replica)}
