"""Tells the parts of one recursive deletion from earlier deletions, by the pauses between them."""

from __future__ import annotations

from dataclasses import dataclass

_PAUSE_MS = 500
_MS_PER_PATH = 5
_MAX_PAUSE_MS = 60_000


@dataclass(slots=True)
class DeletionRun:
    """A deletion, followed backwards from its end. ``start_ms``: the time of its earliest part so far."""

    start_ms: int
    paths: int = 0

    def reaches(self, at_ms: int) -> bool:
        """Whether a part at this time would belong to it. A large one takes long to scan, so its pauses are longer."""
        return self.start_ms - at_ms <= min(_PAUSE_MS + _MS_PER_PATH * self.paths, _MAX_PAUSE_MS)

    def add(self, at_ms: int, paths: int = 1) -> None:
        self.start_ms = min(self.start_ms, at_ms)
        self.paths += paths
