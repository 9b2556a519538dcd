"""Keeps the grace of the locks that this host's clients held when the agent's last session ended (decision 132)."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import trio

from l2sync.base.time_units import SECOND
from l2sync.cluster import ClusterSettings

GRACE_S = ClusterSettings().claim_outlives / SECOND


class LostLocks:
    """Marks the trees in which clients hold locks, by empty files ``NAME.locked`` in a directory.

    Peers keep the grace too, but there may be none. A mark is not synced: a power failure ends the commands as well.
    It stays if the session ends under a lock, or within the grace. Make it in trio's loop.
    """

    def __init__(self, directory: Path, trees: Iterable[str]) -> None:
        self._directory = directory
        self._lost = {name for name in trees if os.path.exists(self._mark(name))}
        self._grace_ends = trio.current_time() + GRACE_S
        self._held = Counter[str]()

    def in_grace(self, tree: str) -> bool:
        """Whether a command may still run under a lock of the last session."""
        return tree in self._lost and trio.current_time() < self._grace_ends

    async def wait_for_grace(self, trees: Iterable[str]) -> None:
        """Return when none of these trees is in its grace."""
        if any(map(self.in_grace, trees)):
            await trio.sleep_until(self._grace_ends)

    async def expire(self) -> None:
        """Remove the last session's marks when their grace is over, so that the next session has none."""
        await self.wait_for_grace(self._lost)
        for tree in self._lost:
            self._unmark_if_free(tree)

    def granted(self, tree: str) -> None:
        """A client has got a lock. If the mark can't be made, as on a full disk, only peers keep the grace."""
        self._held[tree] += 1
        with suppress(OSError):
            self._mark(tree).touch(0o600)

    def released(self, tree: str) -> None:
        """A client has released a lock, or has disconnected. Not for a lock that is lost with the session."""
        self._held[tree] -= 1
        self._unmark_if_free(tree)

    def _unmark_if_free(self, tree: str) -> None:
        if not self._held[tree]:
            with suppress(OSError):
                self._mark(tree).unlink()

    def _mark(self, tree: str) -> Path:
        return self._directory / f"{tree}.locked"
