"""The checks of the setting `exclude`, and what a change of it does at the next start."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import parse_config
from l2sync.agent.host.join_marks import load_join_mark
from l2sync.modtree.exclude_rules import ExcludeRules
from l2sync.node.api import TreeSetup

CONFIG = """
cluster = {name = "web", key_file = "/etc/key", interface = "eth0"}
[[tree]]
name = "www"
path = "/srv/www"
"""


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        ("media/", "give a list"),
        (["[a"], "bracket is not closed"),
        (["./media"], "matches no path"),
        (["/srv/www/media/"], "write '/media/'"),
        (["a" * 200] * 21, "more than 4,096 bytes"),
    ],
)
def test_a_bad_value_is_refused(value: object, reason: str) -> None:
    with pytest.raises(ConfigError, match=reason):
        parse_config(f"{CONFIG}exclude = {json.dumps(value)}", "l2sync.toml")


@pytest.mark.parametrize(
    ("before", "after", "joins"),
    [("", "a", False), ("a", "b a", False), ("a", "", True), ("a", "b", True), ("a*", "a* !ab", True)],
)
def test_a_tree_joins_again_if_it_may_take_more(tmp_path: Path, before: str, after: str, joins: bool) -> None:
    (tmp_path / "trees").mkdir()
    for patterns in (before, after, after):  # the first run with the new value crashes
        setup = TreeSetup("www", "/www", 1, 0, exclude=ExcludeRules(patterns.split()))
        setup = load_join_mark(tmp_path / "l2sync.toml", tmp_path, setup)
    assert (setup.join is not None) == joins
