"""The commands that align a tree's settings mean just what they should, whatever another host's values are."""

from __future__ import annotations

import shlex

from hypothesis import given
from hypothesis import strategies as st

from l2sync.agent.config.file import TreeSection
from l2sync.agent.config.shared_settings import differences, set_command, valid_settings, with_items
from l2sync.cli.configure.keys import parse_value, tree_fields
from l2sync.cli.status.setting_differences import difference_text

AWKWARD = ["=", "-x", "[]", "[ab]", '"a"', "1", "true", "1,2", "2020-01-01", "a b", "$(x)", "'", "", "#a", "\\#", "!a"]
LISTS = st.lists(st.sampled_from(AWKWARD) | st.text(max_size=5), max_size=3).map(tuple)


@given(old=LISTS, more=LISTS, is_appended=st.booleans())
def test_a_command_gives_the_list_that_it_was_made_for(
    old: tuple[str, ...], more: tuple[str, ...], is_appended: bool
) -> None:
    wanted = old + more if is_appended else more
    command = set_command("www", "ignore", wanted, old)
    words = shlex.split(command)
    arguments = words[words.index("tree.www.ignore") + 1 :]
    assert command.isprintable() and not any(word.startswith(("-", "=")) for word in arguments)
    value = parse_value(tree_fields()["ignore"], arguments)
    assert tuple(with_items(old, value) if words[3] == "--add" else value) == wanted


def test_hosts_with_one_value_are_named_together() -> None:
    tree = TreeSection("www", "/www", max_conflicts=10)
    found = differences(tree, "max_conflicts", {"d": None, "b": 10, "a": None, "c": 3})
    assert [difference_text(one) for one in found] == [
        "max_conflicts is 10 here, but not set on a and d",
        "max_conflicts is 10 here, but 3 on c",
    ]
    assert found[0].run_there == "l2sync config set tree.www.max_conflicts 10"
    assert found[0].run_here == "l2sync config unset tree.www.max_conflicts"


def test_of_lists_only_the_differing_patterns_are_named() -> None:
    (found,) = differences(TreeSection("www", "/www", ("a", "*.log")), "ignore", {"web2": ("a",)})
    assert difference_text(found) == "ignore differs on web2 (only here: *.log)"
    assert found.run_there == "l2sync config set --add tree.www.ignore '*.log'"


def test_own_unknown_and_invalid_settings_of_a_peer_are_dropped() -> None:
    sent = {"privileged": True, "later": 1, "owners": "; reboot", "ignore": ["a" * 200] * 999, "brake_ignore": ["a"]}
    assert valid_settings(sent) == {"brake_ignore": ("a",)}
