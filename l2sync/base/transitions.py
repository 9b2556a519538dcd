"""Tables of transitions: for each state of a thing, the states that may follow."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Set
from contextlib import contextmanager
from enum import Enum
from typing import Any, ClassVar, Generic, TypeVar

S = TypeVar("S", bound=Enum)

Observer = Callable[["Transitions[Any]", Enum, Enum], None]
"""Is told of a transition: its table, the state before, and the state after."""

_observers: list[Observer] = []


class UnlistedTransition(Exception):
    """A state was followed by one that its table does not list: a mistake in this program."""


class Transitions(Generic[S]):
    """The table of one kind of state. ``name`` is its heading in docs/reference/states.md, which draws it.

    The first member of the enum is the state in which everything begins. A state that nothing follows is an end.

    A table never stops an agent: `enter` makes every transition, also one that the table lacks. Such a one is a mistake
    in this program, and the new state is still the better account of what has happened. An error instead would end the
    session or pause a tree, and leave the thing half changed. So only observers judge: the agent's logs a warning, that
    of the tests raises `UnlistedTransition`, and that of the swarm fails the run.
    """

    tables: ClassVar[list[Transitions[Any]]] = []
    """All tables."""

    def __init__(self, name: str, table: Mapping[S, Set[S]]) -> None:
        self.name = name
        self.table: dict[Enum, frozenset[Enum]] = {state: frozenset(following) for state, following in table.items()}
        # By name, because hashing a member of an enum is a Python call, and each changed path makes three transitions.
        self._pairs = {(state.name, after.name) for state, following in table.items() for after in following}
        self.tables.append(self)

    def allows(self, before: Enum, after: Enum) -> bool:
        """Whether the table lists this transition."""
        return (before._name_, after._name_) in self._pairs

    def enter(self, before: S, after: S) -> S:
        """Make a transition: returns the new state. To stay in a state is none."""
        if before is not after:
            for observer in reversed(_observers):  # the tests' own observer may raise an error, so it comes last
                observer(self, before, after)
        return after


@contextmanager
def observed(observer: Observer) -> Iterator[None]:
    """Within this context, tell ``observer`` of all transitions."""
    _observers.append(observer)
    try:
        yield
    finally:
        _observers.remove(observer)


def insist(table: Transitions[Any], before: Enum, after: Enum) -> None:
    """An observer that raises `UnlistedTransition`, for tests."""
    if not table.allows(before, after):
        raise UnlistedTransition(f"{table.name}: {before.name} is followed by {after.name}")
