"""Delays the removal of ignore patterns: an ignore file is missing or cut short for a moment whenever it is saved.

An ignored file that was sent can't be called back, so added patterns count at once and removed ones only later.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from typing import NamedTuple

from l2sync.base.time_units import SECOND
from l2sync.modtree import ROOT, TreePath
from l2sync.modtree.paths import directories_above
from l2sync.modtree.patterns import pattern_lines, read_patterns

_MAX_PROLONGED = 30 * SECOND
"""How long deletions in a directory can keep the patterns of its missing file. Some directories always have some."""


class _Wait(NamedTuple):
    """A text that lacks patterns in force (None: no file), when it was first read, and when it counts (monotonic)."""

    text: bytes | None
    since: int
    until: int


class RemovalDelay:
    """The ignore files of one tree whose former patterns still apply, by directory. Only for the tree's thread."""

    def __init__(self) -> None:
        self.delay_ns = 0
        """How long a text has to stand. Who sets it has to scan again after `remaining_ns`."""
        self._waits: dict[TreePath, _Wait] = {}

    def __bool__(self) -> bool:
        return bool(self._waits)

    def text_in_force(self, place: TreePath, old: bytes, new: bytes | None) -> bytes:
        """The text that follows ``old``, now that a directory's file was read as ``new`` (None: it is missing)."""
        wait, now = self._waits.get(place), time.monotonic_ns()
        self.forget(place)
        if not old or old == new:
            return new or b""
        if wait is None or wait.text != new:
            wait = _Wait(new, now, now + self.delay_ns)
        if now >= wait.until or (both := _with_added(old, new or b"")) is None:
            return new or b""
        self._waits[place] = wait
        return both

    def note_deleted(self, paths: Iterable[TreePath]) -> None:
        """Begin the waits for missing files above these paths anew: their directories may be about to go, too."""
        if missing := {place for place, wait in self._waits.items() if wait.text is None and place != ROOT}:
            for place in missing & directories_above(paths):
                wait = self._waits[place]
                until = min(time.monotonic_ns() + self.delay_ns, wait.since + _MAX_PROLONGED)
                self._waits[place] = wait._replace(until=until)

    def due(self) -> set[TreePath]:
        """The directories whose files are to be read again."""
        now = time.monotonic_ns()
        return {place for place, wait in self._waits.items() if wait.until <= now}

    def remaining_ns(self) -> list[int]:
        """The time until each wait is `due`."""
        return [max(0, wait.until - time.monotonic_ns()) for wait in self._waits.values()]

    def forget(self, place: TreePath) -> None:
        """End the wait of a directory. Its patterns stay until its file is read again."""
        self._waits.pop(place, None)


def _with_added(old: bytes, new: bytes) -> bytes | None:
    """The old text, followed by the new one from its first added pattern on. None if it lacks none of the old."""
    former, lines = ([pattern.line for pattern in read_patterns(text)[0]] for text in (old, new))
    if (known := set(former)).issubset(lines):
        return None
    if (first := next((at for at, line in enumerate(lines) if line not in known), None)) is None:
        return old
    appended = set(lines[first:])  # the last match decides, so a repeated pattern would only count toward the limits
    kept = [line for _, line in pattern_lines(old) if line not in appended]
    return b"\n".join([*kept, b"# l2sync: precious", *lines[first:], b""])
