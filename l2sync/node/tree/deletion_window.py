"""The window of the deletion guard: which paths a tree has gained and lost within the last minute (decision 34). Pure.

The window begins with the oldest loss that is less than a minute old. A path that existed then counts when it vanishes,
however young it is. A path that was made later does not count, so temporary files never add up.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from itertools import islice, takewhile

from l2sync.modtree import TreePath

WINDOW = 60_000_000_000
"""ns within which losses add up."""
REMEMBERED = 1 << 16
"""Limit of the paths that are remembered by name. Beyond it new paths count as old, and a path may count twice."""


class LossWindow:
    """The paths that were made, and those that were lost, since the window began. Times in ns."""

    def __init__(self) -> None:
        self._born: dict[TreePath, int] = {}
        self._lost: dict[TreePath, int] = {}
        self._unnamed: deque[tuple[int, int]] = deque()
        self.waiting_since: int | None = None
        """Since when (ns) unsent losses wait; None: none do. While they wait, the window's beginning stays."""

    def came(self, paths: Iterable[TreePath], now: int) -> None:
        """These paths are new, or have come back."""
        for path in paths if self._open else ():
            if self._lost.pop(path, None) is None and self._open and len(self._born) < REMEMBERED:
                self._born[path] = now

    def went(self, paths: Iterable[TreePath], now: int) -> None:
        """These paths existed when the window began, and are lost now."""
        unnamed = 0
        for path in paths:
            if len(self._lost) < REMEMBERED:
                self._lost[path] = now
            else:
                unnamed += 1
        if unnamed:
            self._unnamed.append((now, unnamed))

    def ended(self, paths: Iterable[TreePath]) -> None:
        """These paths are gone: forget those that were made within the window."""
        for path in paths if self._born else ():
            self._born.pop(path, None)

    def expire(self, now: int) -> None:
        """Move the beginning of the window to the oldest loss that still counts."""
        _drop(self._lost, now - WINDOW)
        while self._unnamed and self._unnamed[0][0] < now - WINDOW:
            self._unnamed.popleft()
        _drop(self._born, self.first if self.waiting_since is None else min(self.first, self.waiting_since))

    def counts(self, path: TreePath) -> bool:
        """Whether the loss of this path would be one more: it existed when the window began, and is not lost yet."""
        return path not in self._born and path not in self._lost

    @property
    def first(self) -> int:
        """The time of the oldest loss (ns); far in the future if there is none."""
        return min((*islice(self._lost.values(), 1), *(at for at, _ in islice(self._unnamed, 1))), default=1 << 62)

    @property
    def _open(self) -> bool:
        return self.waiting_since is not None or bool(self.lost)

    @property
    def lost(self) -> int:
        """The number of lost paths."""
        return len(self._lost) + sum(count for _, count in self._unnamed)

    @property
    def born(self) -> int:
        """The number of existing paths that were made after the window began."""
        return len(self._born)

    def forget(self) -> None:
        """Forget all losses, since a user has decided about them."""
        self._lost.clear()
        self._unnamed.clear()


def _drop(times: dict[TreePath, int], before: int) -> None:
    """Remove the entries older than ``before`` from a mapping that is ordered by time."""
    for path in list(takewhile(lambda path: times[path] < before, times)):
        del times[path]
