"""Whatever is done with a batch while it is packed has the result that its entries have one by one."""

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from l2sync.modtree import ModTree, lingering, pack_entry
from l2sync.modtree.codec import pack_scanned, unpack_scanned, with_dots
from l2sync.modtree.packed_entries import PackedEntries, PackedTargets
from l2sync.modtree.tree import entries_at, known_paths, put_packed
from l2sync.node.tree.change_history import PackedPairs, changes
from l2sync.node.tree.merge_plan import make_plan
from l2sync.transfer import chunk_table

from .make import file, folder, nothing, written

PATHS = [b"a", b"a/b", b"a/b/c", b"a/c", b"b", b"b/a"]


@st.composite
def some_entries(draw, by=1):
    path, count = draw(st.sampled_from(PATHS)), draw(st.sampled_from([1, 2, 256]))
    seen = draw(st.sampled_from([file(path), file(path, b"x"), file(path, b"y"), folder(path), nothing(path)]))
    entry = written(seen, by, count)
    return lingering(entry) if entry.deleted and draw(st.booleans()) else entry


def packed(entries):
    return PackedEntries.of(map(pack_entry, entries))


def state(tree):
    return tree.root_digest, len(tree), tree.alive, tree.size, tree.entries()


@given(st.lists(some_entries(), max_size=6), st.sets(st.sampled_from(PATHS)))
def test_a_batch_is_the_sequence_of_its_entries(entries, paths):
    batch = packed(entries)
    assert batch == entries == batch.unpacking_at(paths) and batch.paths == [one.path for one in entries]
    assert batch.without(paths) == [one for one in entries if one.path not in paths]
    assert batch.hosts() == [one.host for one in entries]
    assert batch.alive().paths == [one.path for one in entries if not one.deleted]
    assert batch[:2] + batch[2:] == entries and chunk_table(batch) == chunk_table(entries)
    before = [None] * len(entries)
    assert changes(PackedPairs(batch, before)) == changes(list(zip(entries, before, strict=True)))


@given(st.lists(st.lists(some_entries(), max_size=5, unique_by=lambda one: one.path), max_size=4))
def test_a_tree_takes_batches_as_it_takes_entries(batches):
    tree, reference = ModTree(), ModTree()
    for batch in batches:
        put_packed(tree, list(map(pack_entry, batch)))
        for entry in batch:
            reference.put(entry)
        assert state(tree) == state(reference)
        assert entries_at(tree, [b"", *PATHS]) == list(filter(None, map(tree.get, PATHS)))
        assert known_paths(tree, [b"", *PATHS]) == {path for path in PATHS if path in tree}


def test_a_directory_is_divided_while_batches_come():
    tree, reference = ModTree(), ModTree()
    for first in range(0, 5000, 250):
        batch = [written(file(b"d/%d" % number, b"x")) for number in range(first, first + 250)]
        put_packed(tree, list(map(pack_entry, batch)))
        reference = ModTree([*reference.entries(), *batch]) if first % 1000 == 750 else reference
        for entry in batch:
            reference.put(entry)
        assert tree.root_digest == reference.root_digest
    assert state(tree) == state(reference)


@settings(max_examples=300, deadline=None)
@given(st.lists(some_entries(), max_size=4), st.lists(some_entries(by=2), max_size=5))
def test_a_plan_is_that_of_the_unpacked_entries(known, entries):
    tree = ModTree([written(folder(b"")), *known])
    plan, reference = make_plan(tree, packed(entries)), make_plan(tree, entries)
    assert PackedTargets(plan.as_targets(), plan.files, plan.expected) == reference.as_targets()
    assert (plan.conflict_copies, plan.gave_way) == (reference.conflict_copies, reference.gave_way)


def test_new_files_are_packed_as_their_entries():
    files = [file(b"a"), replace(file(b"d/b", b"text", mtime=-5, mode=0o4711), uid=7, gid=8)]
    expected = [pack_entry(written(seen, 3, count)) for count, seen in enumerate(files, 1)]
    scanned = list(map(pack_scanned, files))
    assert list(map(unpack_scanned, scanned)) == files
    assert with_dots(scanned, [one.path for one in files], 3, [1, 2], "web3") == expected
