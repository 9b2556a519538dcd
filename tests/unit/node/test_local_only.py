"""Which differences of a receive-only tree count as local changes."""

from __future__ import annotations

from l2sync.modtree import ROOT, Kind, ModTree, Observation, TreePath
from l2sync.node.tree.local_only import LocalChange, LocalOnly


def test_the_root_is_no_addition_while_no_peer_has_sent_it():
    tree, local = ModTree(), LocalOnly()
    local.note(tree, [Observation(path=path, kind=Kind.DIR) for path in (ROOT, TreePath(b"d"))])
    assert list(local.changes(tree, ROOT)) == [LocalChange(b"d", "added")]
