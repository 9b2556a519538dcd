"""Decides when a changed path has settled. Pure: time comes in as an argument, in ns."""

from __future__ import annotations

import heapq
from collections.abc import Iterable

from l2sync.base.time_units import MS
from l2sync.modtree import TreePath

_GRID = 10 * MS
"""Deadlines are rounded up to a multiple of this (ns), so that paths that change one after the other are scanned
together.

Not if there is nothing to wait for.
"""


class Debouncer:
    """Holds changed paths back until they have settled, but for a limited time.

    A path is due `settle_ns` after its last change, and at the latest `most_ns` after its first one.
    """

    def __init__(self, settle_ns: int = 50 * MS, most_ns: int = 2000 * MS) -> None:
        self._settle = settle_ns
        self._most = max(most_ns, settle_ns)
        self._times: dict[TreePath, tuple[int, int, int]] = {}
        """For each path: its first and last change, and the rest that it needs after the last one (ns)."""
        self._heap: list[tuple[int, TreePath]] = []

    def __len__(self) -> int:
        return len(self._times)

    def change(self, settle_ns: int, most_ns: int) -> None:
        """Set other times for paths that change from now on."""
        self._settle, self._most = settle_ns, max(most_ns, settle_ns)

    def touched(self, paths: Iterable[TreePath], now: int, rest: int = 0) -> None:
        """Add changed paths. ``rest``: how long (ns) they must be left alone, if longer than usual."""
        wanted = max(rest, self._settle)
        first = (now, now, wanted)
        deadline = self._deadline(*first)
        for path in paths:
            before = self._times.get(path)
            if before is None:
                self._times[path] = first
                heapq.heappush(self._heap, (deadline, path))
                continue
            times = self._times[path] = (before[0], now, wanted)
            if wanted < before[2]:
                heapq.heappush(self._heap, (self._deadline(*times), path))

    def due(self, now: int) -> list[TreePath]:
        """Remove and return the paths that have settled, or have been written for too long."""
        return self._due(now, None)

    def _due(self, now: int, limit: int | None) -> list[TreePath]:
        found, deadlines = list[TreePath](), dict[tuple[int, int, int], int]()  # paths of one read have the same times
        while self._heap and self._heap[0][0] <= now and len(found) != limit:
            _, path = heapq.heappop(self._heap)
            times = self._times.get(path)
            if times is None:
                continue
            deadline = deadlines.get(times)
            if deadline is None:
                deadline = deadlines[times] = self._deadline(*times)
            if deadline > now:
                heapq.heappush(self._heap, (deadline, path))
            else:
                del self._times[path]
                found.append(path)
        return found

    def forget(self, paths: Iterable[TreePath]) -> None:
        """Forget these paths: they are being scanned already."""
        for path in paths:
            self._times.pop(path, None)

    def clear(self) -> None:
        """Forget all paths: the whole tree will be scanned."""
        self._times.clear()
        self._heap.clear()

    def next_deadline(self) -> int | None:
        """When to call `due` next (ns); None if no path waits. `due` may still return nothing then."""
        while self._heap and self._heap[0][1] not in self._times:
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else None

    def _deadline(self, first: int, last: int, rest: int) -> int:
        at = min(last + rest, first + max(self._most, rest))
        return -(-at // _GRID) * _GRID if rest else at


def first_due(timers: Debouncer, now: int, limit: int) -> list[TreePath]:
    """As `Debouncer.due`, but at most ``limit`` paths. It is no method, because `Debouncer` is exported."""
    return timers._due(now, limit)  # noqa: SLF001
