"""Tracks the paths that the agent's own commits write, because the kernel reports these like a user's changes."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from l2sync.modtree import TreePath
from l2sync.modtree.paths import parents

_LONGEST_COMMIT = 60_000_000_000
_ECHO = 20_000_000
"""The time after a commit in which the kernel's reports of it arrive (ns)."""
ECHO_OF_MANY = 100_000_000
"""The same after a large commit, whose reports are collected before they are read."""
_MANY = 64
"""A commit of more paths than this is large: its reports would arrive in many parts."""


@dataclass(slots=True)
class Placing:
    """The paths that a commit writes. Reports about them until ``until`` (ns) are taken for its own."""

    paths: set[TreePath]
    until: int

    def end(self, now: int, succeeded: bool) -> None:
        """The commit has ended. After a failure, all further reports are taken for others' changes."""
        self.until = now + (ECHO_OF_MANY if len(self.paths) > _MANY else _ECHO) if succeeded else 0


class OwnWrites:
    """The current commits of one tree. Each stays in the list until its last reports have arrived."""

    def __init__(self) -> None:
        self._under_way: list[Placing] = []

    def begin(self, paths: Collection[TreePath], now: int) -> Placing:
        """Note the start of a commit."""
        placing = Placing(parents(paths).union(paths), now + _LONGEST_COMMIT)
        self._current(now).append(placing)
        return placing

    def touching(self, paths: Iterable[TreePath], now: int) -> set[TreePath]:
        """Those of the paths that a commit writes now, or has just written."""
        return {path for one in self._current(now) for path in one.paths.intersection(paths)}

    def many(self, now: int) -> bool:
        """Whether a large commit is under way, or has just ended."""
        return any(len(one.paths) > _MANY for one in self._current(now))

    def _current(self, now: int) -> list[Placing]:
        self._under_way = [one for one in self._under_way if one.until >= now]
        return self._under_way
