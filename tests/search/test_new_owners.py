"""A private directory gets a new owner while it holds a file of another user."""

from __future__ import annotations

import pytest

from .scenario import Operation as Op
from .scenario import Scenario
from .test_search import started

pytestmark = [pytest.mark.root, pytest.mark.slow]


def history(initial, operations):
    with started() as runner:
        outcome = runner.run(Scenario(1, initial=initial, operations=operations), history=True)
    assert not outcome.fault and not outcome.exempt
    return [" ".join(line.split()[1:]) for line in outcome.history]


def first(lines, start):
    return next(at for at, line in enumerate(lines) if line.startswith(start))


def test_chown_of_the_whole_tree_beside_a_new_file_needs_no_person():
    initial = Op("mkdir", path="d", n=0o700), Op("write", path="d/f")
    lines = history(initial, (Op("cut", 1, ms=1500), Op("chown_all", n=1002), Op("write", 1, "d/g")))
    assert any(line.startswith("h1 the agent: d = dir 700 1002") for line in lines)


@pytest.mark.parametrize("mode", [0o700, 0o775])
def test_a_users_directory_that_wins_over_roots_shows_him_none_of_its_files(mode):
    """The owner of `D` exchanges root's directory with his own on one host, and changes his own on another."""
    initial = (
        Op("mkdir", path="D/his"),
        Op("mkdir", path="D/roots", n=0o700),
        Op("write", path="D/roots/secret"),
        *(Op("chown", path=path, n=1001) for path in ("D", "D/his")),
    )
    exchange = [Op("rename", 1, *pair) for pair in [("D/his", "D/t"), ("D/roots", "D/his"), ("D/t", "D/roots")]]
    change = Op("chmod", path="D/his", n=mode, after_ms=300), Op("write", path="D/his/x", after_ms=100)
    lines = history(initial, (Op("cut", 1, ms=1500), *exchange, *change))
    secrets = [line for line in lines if "the agent: D/his/secret = file" in line]
    assert len(secrets) == 2 and all(" 600 0:0" in line for line in secrets)
    assert first(lines[first(lines, "h1 the agent: D/his/secret") :], f"h1 the agent: D/his = dir {mode:o} 1001")
