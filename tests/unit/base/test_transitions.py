"""Tables of transitions: observers, and that each table is complete."""

from __future__ import annotations

from enum import Enum, auto
from typing import Any

import pytest

import l2sync.agent.node_runtime
import l2sync.workloads.instance  # noqa: F401  every table of the program exists once its module is imported
from l2sync.base.transitions import Transitions, UnlistedTransition, observed

TABLES = {table.name: table for table in Transitions.tables}


class Lamp(Enum):
    NEW = auto()
    LIT = auto()
    BROKEN = auto()


@pytest.fixture
def lamp() -> Transitions[Lamp]:
    table = Transitions("Lamp", {Lamp.NEW: {Lamp.LIT}, Lamp.LIT: {Lamp.BROKEN}, Lamp.BROKEN: set()})
    Transitions.tables.remove(table)
    return table


def test_observers_hear_of_each_transition_while_they_observe(lamp: Transitions[Lamp]) -> None:
    heard: list[tuple[str, str, str]] = []

    def hear(table: Transitions[Any], before: Enum, after: Enum) -> None:
        heard.append((table.name, before.name, after.name))

    with observed(hear):
        assert lamp.enter(Lamp.NEW, Lamp.LIT) is Lamp.LIT
        assert lamp.enter(Lamp.LIT, Lamp.LIT) is Lamp.LIT
    lamp.enter(Lamp.LIT, Lamp.BROKEN)
    assert heard == [("Lamp", "NEW", "LIT")]


def test_a_transition_that_the_table_lacks_fails_every_test(lamp: Transitions[Lamp]) -> None:
    with pytest.raises(UnlistedTransition, match="Lamp: BROKEN is followed by LIT"):
        lamp.enter(Lamp.BROKEN, Lamp.LIT)


@pytest.mark.parametrize("name", TABLES)
def test_a_table_has_a_row_for_each_state(name: str) -> None:
    table = TABLES[name].table
    assert set(table) == set(type(next(iter(table))))
