"""Replicas in a temporary directory."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from l2sync.store import TreeOptions
from tests.rig.replica import Replica


@pytest.fixture
def replica(tmp_path: Path) -> Iterator[Callable[..., Replica]]:
    made: list[Replica] = []

    def make(name: str, **options: object) -> Replica:
        made.append(Replica(tmp_path, name, TreeOptions(**options)))
        return made[-1]

    yield make
    for one in made:
        one.store.close()


@pytest.fixture
def pair(replica: Callable[..., Replica]) -> tuple[Replica, Replica]:
    """Two hosts that trust each other with everything."""
    a, b = replica("a", privileged=True), replica("b", privileged=True)
    b.scan()  # a node knows its own root before it takes in anything
    return a, b
