"""Checks whether a history is linearizable: Wing and Gong's search (1993) with Lowe's cache of states (2017).

A history of many independent objects is cut into one for each: all of it is linearizable if each part is.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass
from math import inf
from typing import Any, TypeAlias

Step: TypeAlias = Callable[[Any, "Operation"], Iterable[Hashable]]
"""Returns the states that an operation with its result may lead to. None: it is impossible in this state."""


@dataclass(frozen=True, slots=True)
class Operation:
    """An operation of a user. ``end`` is infinite if nobody knows whether it happened."""

    start: float
    end: float
    what: tuple[Any, ...]
    result: Any = None

    @property
    def ended(self) -> bool:
        return self.end < inf


def linearizable(history: Iterable[Operation], begin: Hashable, step: Step) -> bool:
    """Whether some order of the operations agrees with real time and with each result."""
    operations = sorted(history, key=lambda one: one.start)
    wanted = sum(1 << place for place, one in enumerate(operations) if one.ended)
    tried = {(0, begin)}
    open_ends = [(0, begin)]
    while open_ends:
        done, state = open_ends.pop()
        if done & wanted == wanted:
            return True
        for place in _may_be_next(operations, done):
            for after in step(state, operations[place]):
                reached = done | 1 << place, after
                if reached not in tried:
                    tried.add(reached)
                    open_ends.append(reached)
    return False


def _may_be_next(operations: Sequence[Operation], done: int) -> list[int]:
    """The operations that can be next: they began before any other open one ended."""
    found = []
    first_end = inf
    place = (~done & (done + 1)).bit_length() - 1
    while place < len(operations) and operations[place].start <= first_end:
        if not done >> place & 1:
            found.append(place)
            first_end = min(first_end, operations[place].end)
        place += 1
    return found
