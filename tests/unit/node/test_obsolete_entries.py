"""A joining tree defers only with entries that no other node can have."""

from __future__ import annotations

from random import Random

import pytest

from l2sync.modtree import Kind, ModTree, Observation, TreePath, finder, to_entry
from l2sync.node.api import JoinMark, NodeSettings, TreeSetup
from l2sync.node.joining.obsolete_entries import merge_rule
from l2sync.node.tree.shared_tree import SharedTree

PATH, OTHER = TreePath(b"name"), TreePath(b"other")


@pytest.mark.parametrize("compared", [False, True])
def test_an_entry_that_may_have_been_sent_is_merged_as_on_all_other_nodes(compared):
    mine = to_entry(Observation(path=PATH, kind=Kind.FILE), None, 1 << 40, 1, finder("new"))
    theirs = to_entry(Observation(path=PATH, kind=Kind.LINK, target=b"x"), None, 2 << 40, 1, "member")
    setup = TreeSetup("t", "/t", 1 << 40, 1, ModTree([mine]), join=JoinMark.EXPECTED)
    shared = SharedTree(setup, NodeSettings(), Random(0).randbytes)
    shared.first_merge.uncompared = {OTHER} if compared else {PATH, OTHER}
    assert merge_rule(shared).one(mine, theirs).winner.dot == (mine if compared else theirs).dot
