"""What a tree says of itself follows from its entries alone, whatever was put, forgotten and asked on the way there."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from l2sync.modtree import ROOT, Entry, ModTree, TreePath, copy_of, lingering, tree_path

from .make import file, folder, nothing, written

PATHS = [tree_path(path) for path in (b"a", b"a/b", b"a/b/c", b"a/b/c/d")]
MAKERS = {
    "file": lambda path: written(file(path, b"data")),
    "folder": lambda path: written(folder(path)),
    "deleted": lambda path: written(nothing(path)),
    "lingering": lambda path: lingering(written(nothing(path))),
}
PUT = st.sampled_from(sorted(MAKERS))
STEPS = st.lists(
    st.tuples(st.sampled_from(PATHS), st.one_of(PUT, st.just("forget"), st.just("ask"))), min_size=20, max_size=40
)


def told(tree: ModTree, peer: ModTree) -> list[object]:
    """All that a tree says of itself, and to another."""
    places = [ROOT, *PATHS]
    by_place = [
        (tree.subtree_digest(path), tree.piece(path), tree.differences(peer.piece(path)), set(tree.children(path)))
        for path in places
    ]
    return [by_place, tree.entries(), len(tree), tree.alive, tree.size, tree.conflicts]


@pytest.mark.system
@pytest.mark.slow
@settings(max_examples=250)
@given(STEPS)
def test_a_tree_is_what_its_entries_make_it(steps: list[tuple[TreePath, str]]) -> None:
    tree, entries = ModTree(), dict[TreePath, Entry]()
    for path, step in steps:
        if step == "ask":
            assert tree.root_digest == ModTree(entries.values()).root_digest
        elif step == "forget":
            tree.remove(path)
            entries.pop(path, None)
        else:
            entries[path] = MAKERS[step](path)
            tree.put(entries[path])
    peer = ModTree(list(entries.values())[::2])
    assert told(tree, peer) == told(ModTree(entries.values()), peer)


def test_a_conflict_copy_that_is_put_again_is_still_one() -> None:
    copy = copy_of(written(file(b"a")))
    tree = ModTree([copy, copy])
    assert tree.conflicts == {copy.path}
    tree.put(written(file(copy.path, b"written by a user", mtime=2 * 10**9), count=2, over=copy))
    assert not tree.conflicts
