"""A directory that is deleted goes, in whatever portions and order that is told, and nobody who hears of it writes."""

from __future__ import annotations

from random import Random

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from l2sync.modtree import (
    Entry,
    Kind,
    ModTree,
    Observation,
    TreePath,
    ancestors,
    lingering,
    pack_entry,
    to_entry,
    unpack_entry,
)
from l2sync.node.api import NodeSettings, TreeSetup
from l2sync.node.send.ordinary_order import choose
from l2sync.node.tree.merge_plan import make_plan
from l2sync.node.tree.shared_tree import SharedTree

AUTHOR, OTHER = 1, 2
PATHS = [TreePath(path) for path in (b"d", b"d-5", b"d/1", b"d/2", b"d/e", b"d/e/3", b"d/e/f", b"d/e/f/4", b"g")]
DIRECTORIES = {b"d", b"d/e", b"d/e/f"}


def seen(path: TreePath, kind: Kind) -> Observation:
    size = 1_800_000_000 if kind is Kind.TOMBSTONE else 0
    return Observation(path=path, kind=kind, mode=0o755 if kind is Kind.DIR else 0o644, mtime_ns=5, size=size)


def written() -> tuple[dict[TreePath, Entry], dict[TreePath, Entry]]:
    """A tree as one node wrote it, and its deletion as another did: each with the paths' versions."""
    kinds = {path: Kind.DIR if path in DIRECTORIES else Kind.FILE for path in PATHS}
    old = {path: to_entry(seen(path, kinds[path]), None, OTHER, at, "web2") for at, path in enumerate(PATHS, 1)}
    gone = {
        path: to_entry(seen(path, Kind.TOMBSTONE), old[path], AUTHOR, at, "web1")
        for at, path in enumerate(reversed(PATHS), 1)
    }
    return old, gone


def hear(tree: ModTree, told: list[Entry]) -> None:
    """Take a batch as a node does whose disk does all that it is asked for."""
    for target in make_plan(tree, told).as_targets():
        tree.put(unpack_entry(pack_entry(target.entry))[0])
    for entry in tree.entries():
        above = [tree.get(place) for place in ancestors(entry.path) if place]
        assert entry.deleted or all(one is None or one.kind is Kind.DIR for one in above), "it lives in a directory"


@st.composite
def message_dispatcher(draw: st.DrawFn, more: tuple[Entry, ...] = ()) -> tuple[set[TreePath], list[list[Entry]]]:
    """What a receiver has of the tree, and all that is told of it, late news of what was there before too."""
    old, gone = written()
    stale = draw(st.lists(st.sampled_from(list(old.values()))))
    messages = draw(st.permutations([*gone.values(), *stale, *more]))
    size = draw(st.integers(1, len(messages)))
    return draw(st.sets(st.sampled_from(PATHS))), [messages[at : at + size] for at in range(0, len(messages), size)]


@pytest.mark.system
@given(message_dispatcher())
def test_a_deletion_told_in_any_order_ends_as_it_was_written(given: tuple[set[TreePath], list[list[Entry]]]) -> None:
    known, batches = given
    old, gone = written()
    tree = ModTree(entry for path, entry in old.items() if any(one == path or path in ancestors(one) for one in known))
    for batch in batches:
        hear(tree, batch)
        assert {entry.dot for entry in tree.entries()} <= {entry.dot for entry in (*old.values(), *gone.values())}
    assert tree.root_digest == ModTree(gone.values()).root_digest


NEW = to_entry(seen(TreePath(b"d/e/new"), Kind.FILE), None, OTHER, 50, "web2")


@pytest.mark.system
@given(message_dispatcher((NEW,)))
def test_what_another_made_there_keeps_its_directories_as_long_as_it_lives(
    given: tuple[set[TreePath], list[list[Entry]]],
) -> None:
    _, batches = given
    tree = ModTree()
    for batch in batches:
        hear(tree, batch)
    alive = {entry.path: entry for entry in tree.entries() if not entry.deleted}
    assert alive.keys() == {b"d", b"d/e", b"d/e/new"}
    assert (alive[TreePath(b"d")].author, alive[TreePath(b"d")].mode) == ("web1", 0o755)
    hear(tree, [to_entry(seen(NEW.path, Kind.TOMBSTONE), NEW, OTHER, 51, "web2")])
    assert not any(not entry.deleted for entry in tree.entries())


@pytest.mark.deep
@given(message_dispatcher())
def test_a_link_put_in_a_directorys_place_stands_there_when_all_was_told(
    given: tuple[set[TreePath], list[list[Entry]]],
) -> None:
    _, batches = given
    old, gone = written()
    link = msgspec.structs.replace(seen(TreePath(b"d"), Kind.LINK), target=b"g")
    current = to_entry(link, gone[TreePath(b"d")], AUTHOR, 60, "web1")
    tree = ModTree(old.values())
    for batch in batches:
        hear(tree, [current if entry.path == b"d" and entry.deleted else entry for entry in batch])
    hear(tree, [current])  # the comparison of trees tells once more what was put off
    assert [entry for entry in tree.entries() if not entry.deleted] == [current]


@pytest.mark.parametrize("most", range(4, 11))
def test_no_directory_is_told_to_be_deleted_before_all_that_was_in_it(most: int) -> None:
    old, _ = written()
    shared = SharedTree(
        TreeSetup("tree", "/tree", AUTHOR, 0, ModTree(old.values())), NodeSettings(), Random(0).randbytes
    )
    shared.observe([seen(path, Kind.TOMBSTONE) for path in PATHS], "web1", 0)
    told = list[TreePath]()
    while shared.unsent.named:  # (as many directories in each other as a batch takes would be told as they come)
        batch = [entry.path for entry in choose(shared, most, 1 << 30)[0]]
        assert 0 < len(batch) <= most
        told += batch
        waiting = shared.unsent.named.keys()
        assert not any(path in ancestors(other) for path in batch for other in waiting)
    assert sorted(told) == sorted(PATHS)


def compare(one: ModTree, other: ModTree) -> tuple[set[TreePath], set[TreePath]]:
    """What each of two nodes offers the other when they compare their trees to the end."""
    offered, places = (set[TreePath](), set[TreePath]()), [(TreePath(b""), b"")]
    trees, turn = (one, other), 0
    while places:
        found = [trees[1 - turn].differences(trees[turn].piece(*place)) for place in places]
        turn = 1 - turn
        for each in found:
            offered[turn].update(each.offer)
            offered[1 - turn].update(path for path, _ in each.ask)
        places = [place for each in found for place in each.deeper]
    return offered


def test_trees_that_differ_in_what_a_deleted_directory_holds_are_not_told_of_the_directory() -> None:
    old, gone = written()
    told = [entry for path, entry in gone.items() if path in DIRECTORIES]
    behind, ahead = ModTree(old.values()), ModTree(gone.values())
    hear(behind, told)
    assert {entry.path for entry in behind.entries() if entry.lingers} == DIRECTORIES
    files = set(PATHS) - DIRECTORIES
    assert compare(behind, ahead) == (files, files) and compare(ahead, behind) == (files, files)


def test_a_deleted_directory_that_outlasts_what_was_in_it_is_told_of_again() -> None:
    _, gone = written()
    tree = ModTree(gone.values())
    tree.put(lingering(gone[TreePath(b"d/e/f")]))  # the disk could not remove it, say
    assert compare(tree, ModTree(gone.values())) == ({b"d/e/f"}, {b"d/e/f"})
    hear(tree, [gone[TreePath(b"d/e/f")]])
    assert tree.root_digest == ModTree(gone.values()).root_digest
