"""A host has no more trees than its pings can announce."""

from __future__ import annotations

import pytest

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import MAX_TREES, parse_config
from l2sync.frames import MAX_BODY, Ping, TreeState


def test_the_states_of_the_most_trees_fit_into_a_ping() -> None:
    trees = (TreeState(1, bytes(16), 0, 0),) * MAX_TREES
    assert len(Ping(0, 0, 1500, trees, (), 0, 0, bytes(512), bytes(64)).pack()) < MAX_BODY


def test_one_tree_too_many_is_a_fault() -> None:
    text = "".join(f'[[tree]]\nname = "t{number}"\npath = "/srv/{number}"\n' for number in range(MAX_TREES + 1))
    with pytest.raises(ConfigError, match=f"more than {MAX_TREES}"):
        parse_config(text, "l2sync.toml")
