"""The configuration that `l2sync init` writes is short, and has safe values for a new host."""

from __future__ import annotations

import tomllib

from l2sync.agent.config.file import parse_config
from l2sync.agent.config.template import configuration_text
from l2sync.agent.config.work_files import WORK_FILES


def test_it_has_cluster_node_trees_and_the_safe_values_only() -> None:
    safe = {"conflicts": "aside", "max_conflicts": 10, "keep_versions_days": 7, "ignore": list(WORK_FILES)}
    assert tomllib.loads(configuration_text("c", "/k", "eth0", None, [("t", "/t")])) == {
        "cluster": {"name": "c", "key_file": "/k", "interface": "eth0"},
        "node": {},
        "gate": {"broker": []},
        "tree": [{"name": "t", "path": "/t", **safe}],
    }


def test_it_has_at_most_30_lines_also_with_all_that_options_and_an_invitation_add() -> None:
    tree = {
        "owners": "name",
        "conflicts": "beside",
        "tombstone_days": 9,
        "ignore": ("a", '"b"\x7f'),
        "privileged": True,
    }
    tree |= {"ignore_file": "any", "brake_ignore": ("c/",), "allow_identity": True, "keep_versions_size": "9M"}
    settings = {"cluster": {"ethertype": 0x88B6}, "node": {"control_group": "l2sync"}}
    text = configuration_text("c", "/k", ["a", "b"], "n", [("t", "/t")], settings=settings, tree_settings={"t": tree})
    assert len(text.splitlines()) <= 30
    config = parse_config(text, "/c")
    assert {key: getattr(config.trees[0], key) for key in tree} == tree
    assert (config.cluster.ethertype, config.cluster.interfaces) == (0x88B6, ("a", "b"))
    assert (config.node.name, config.node.control_group) == ("n", "l2sync")


def test_a_file_without_the_safe_values_has_the_old_defaults() -> None:
    text = '[cluster]\nname = "c"\nkey_file = "/k"\ninterface = "e"\n[[tree]]\nname = "t"\npath = "/t"'
    (tree,) = parse_config(text, "/c").trees
    assert (tree.conflicts, tree.keep_versions_days, tree.ignore) == ("beside", 0, ())
