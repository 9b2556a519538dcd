"""The cache of unsent entries never has another entry than the tree."""

from hypothesis import given
from hypothesis import strategies as st

from l2sync.modtree import ModTree
from l2sync.node.tree.unsent_changes import WriteCache
from tests.unit.modtree.make import file, written


@given(st.lists(st.tuples(st.sampled_from(["write", "adopt", "remove"]), st.sampled_from([b"a", b"b", b"d/c"]))))
def test_it_follows_the_tree(steps):
    tree, cache = ModTree(), WriteCache()
    for count, (do, path) in enumerate(steps, 1):
        entry = written(file(path, b"%d" % count), count=count)
        if do == "write":
            cache.put(tree, entry)
            assert cache.valid(tree)[path] is entry
        elif do == "adopt":
            tree.put(entry)
        else:
            tree.remove(path)
        assert all(tree.get(path) == entry for path, entry in cache.valid(tree).items())
