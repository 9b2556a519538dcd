"""The files that wait until their writer closes them, as the event loop knows them. Times are in ns."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from l2sync.base.display_path import display_path
from l2sync.base.time_units import SECOND
from l2sync.modtree import TreePath, covers

_MIN_POLL = 20_000_000
_MAX_POLL = SECOND
_MAX_NAMED = 3


class UnclosedFiles:
    """The waiting files of one tree, by its last scan."""

    def __init__(self) -> None:
        self._ends: Mapping[TreePath, int] = {}
        self._reported: dict[TreePath, int] = {}
        """The time of each file's last event."""

    def __iter__(self) -> Iterator[TreePath]:
        return iter(self._ends)

    def __len__(self) -> int:
        return len(self._ends)

    def update(self, ends: Mapping[TreePath, int], now: int) -> None:
        """Set the waiting files, each with the end of its wait."""
        self._ends = ends
        self._reported = {path: self._reported.get(path, now) for path in ends}

    def reported(self, paths: Iterable[TreePath], now: int) -> None:
        """Note events of these paths."""
        if self._ends:
            self._reported.update(dict.fromkeys(self._reported.keys() & paths, now))

    def poll_interval(self, path: TreePath, now: int) -> int:
        """When to scan a waiting file again if no event comes: soon after its last one, then less and less often.

        The kernel reports a close just before the file ceases to count as open, and not at all under another name.
        """
        return max(_MIN_POLL, min(now - self._reported[path], self._ends[path] - now, _MAX_POLL))

    def summary(self) -> str | None:
        """The waiting files in words; None if there are none."""
        if not self._ends:
            return None
        count = len(self._ends)
        what = "1 file waits until its writer closes it" if count == 1 else f"{count} files wait until they are closed"
        return f"{what}: {_names(self._ends)}"

    def explain(self, top: TreePath, now: int) -> str | None:
        """What waits at or below a path, in words that follow "It is"; None if nothing does."""
        if (end := self._ends.get(top)) is not None:
            left = max(0, -(-(end - now) // SECOND))
            return f"still open for writing, and is sent when it is closed, at the latest in {left} s (close_wait_s)"
        below = [path for path in self._ends if covers(top, path)]
        return f"incomplete; still open for writing: {_names(below)}" if below else None


def _names(paths: Iterable[TreePath]) -> str:
    ordered = sorted(paths)
    more = len(ordered) - _MAX_NAMED
    return ", ".join(map(display_path, ordered[:_MAX_NAMED])) + (f" and {more} more" if more > 0 else "")
