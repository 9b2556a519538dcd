"""A journal of the names that a tree has gained and lost within the last minute (decision 34). Pure. Times in ns."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Set
from typing import NamedTuple, cast

from l2sync.modtree import TreePath

WINDOW = 60_000_000_000
"""ns within which losses add up."""
MAX_BYTES = 4 << 20
"""Limit of the new and edited paths in the journal. Beyond it all entries count, as in a tree that was empty."""


class Change(NamedTuple):
    """One scan or commit. ``size``: the tree's entries before it. ``came`` and ``edited``: paths, joined by NUL.

    ``went``: the paths that vanished, each with its `likeness`. ``sent``: the losses that were sent to peers.
    """

    at: int
    size: int
    came: bytes = b""
    edited: bytes = b""
    went: Mapping[TreePath, int] = {}
    sent: Collection[TreePath] = ()


class LossWindow:
    """The changes of one tree, oldest first."""

    def __init__(self) -> None:
        self.changes = deque[Change]()
        self.waiting_since: int | None = None
        """Since when deletions wait to be judged; None: none do. Their changes don't expire."""
        self._bytes = 0

    def record(self, change: Change) -> None:
        """Append a change."""
        self.expire(change.at)
        if self._bytes + len(change.came) + len(change.edited) > MAX_BYTES:
            self.changes.append(Change(change.at, 0))
            change = change._replace(came=b"", edited=b"")
        self.changes.append(change)
        self._bytes += len(change.came) + len(change.edited)

    def expire(self, now: int) -> None:
        """Drop the changes that are over a minute old."""
        before = now - WINDOW if self.waiting_since is None else min(now - WINDOW, self.waiting_since)
        while self.changes and self.changes[0].at < before:
            expired = self.changes.popleft()
            self._bytes -= len(expired.came) + len(expired.edited)

    def lost(self, waiting: Iterable[TreePath]) -> set[TreePath]:
        """The waiting losses, and those that were sent and are not back."""
        lost = set[TreePath]()
        for change in self.changes:
            lost.difference_update(split(change.came) if lost else ())
            lost.update(change.sent)
        return lost.union(waiting)

    def cohorts(self, lost: Iterable[TreePath]) -> Iterator[tuple[Change, Set[TreePath]]]:
        """Each change that took lost paths for the last time, newest first, with all that existed before it.

        The set is valid until the next step.
        """
        cohort, earlier = set[TreePath](), set(lost)
        for change in reversed(self.changes):
            cohort.difference_update(split(change.came) if cohort else ())
            if taken := earlier.intersection(change.went):
                earlier -= taken
                cohort |= taken
                yield change, cohort


def split(joined: bytes) -> list[TreePath]:
    """The paths of a field of `Change`."""
    return cast(list[TreePath], joined.split(b"\0")) if joined else []
