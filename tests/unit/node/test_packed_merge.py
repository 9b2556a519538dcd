"""A node gets the same results for packed files at known paths as for their entries."""

from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from l2sync.modtree import Kind, ModTree, VersionVector, finder, lingering, pack_entry
from l2sync.modtree.codec import pack_scanned
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.packed_merge import SUPERSEDING, Relation, compare_with
from l2sync.modtree.packed_observations import PackedObservations
from l2sync.node.api import JoinMark, NodeSettings, TreeSetup
from l2sync.node.deletions.deletion_guard import losses
from l2sync.node.joining.obsolete_entries import merge_rule
from l2sync.node.receive.commit_stages import CommitStages
from l2sync.node.tree.change_history import changes
from l2sync.node.tree.merge_plan import make_plan
from l2sync.node.tree.shared_tree import SharedTree
from tests.unit.modtree.make import file, folder, nothing, written

OWN, PEER, THIRD = 2 << 40, 1 << 40, 3 << 40
PATHS = [b"f", b"d/f", b"d/g"]
DIRECTORIES = [written(folder(b""), PEER), written(folder(b"d"), PEER)]
mostly = st.sampled_from([True, True, True, False])


@st.composite
def observations(draw, path):
    if not draw(mostly | st.just(True)):
        return draw(st.sampled_from([nothing(path), folder(path)]))
    usual = draw(mostly)
    content = b"x" if usual else draw(st.sampled_from([b"", b"x", b"y"]))
    return file(path, content, 1 if usual else draw(st.integers(1, 2)), 0o644 if draw(mostly) else 0o600)


@st.composite
def versions(draw, path, writer):
    dots = {writer: draw(st.integers(1, 2))}
    if draw(st.booleans()):
        dots |= draw(st.dictionaries(st.sampled_from([OWN, PEER, THIRD]), st.integers(1, 3)))
        writer = draw(st.sampled_from(sorted(dots)))
    seen = draw(observations(path) | st.just(nothing(path)))
    over = written(file(path, b"x")) if seen.deleted and draw(mostly) else None
    entry = replace(written(seen, writer, dots[writer], over), version=VersionVector(dots.items()))
    return replace(entry, author=finder(entry.author)) if draw(st.booleans()) else entry


def trees(writer):
    return st.tuples(*(versions(path, writer) for path in PATHS)).map(list)


def packed(entries):
    return PackedEntries.of(map(pack_entry, entries))


def shared_tree(entries, **setup):
    tree = ModTree([*DIRECTORIES, *entries])
    return SharedTree(TreeSetup("t", "/t", OWN, 5, tree, **setup), NodeSettings(), Random(0).randbytes)


def stages(shared, entries):
    plan = make_plan(shared.tree, entries, rule=merge_rule(shared, 1000))
    rounds = CommitStages.of(plan)
    return [list(rounds.next()) for _ in range(len(rounds.waiting))]


@pytest.mark.slow
@pytest.mark.parametrize("uncompared", [None, PATHS, PATHS[:1]], ids=["member", "joining", "half joined"])
@settings(max_examples=200)
@given(mine=trees(OWN), theirs=trees(PEER), deletes=mostly.map(lambda one: not one))
def test_a_plan_is_that_of_the_unpacked_entries(uncompared, mine, theirs, deletes):
    shared = shared_tree(mine, join=uncompared and JoinMark.EXPECTED)
    if uncompared:
        shared.first_merge.uncompared, shared.first_merge.inherited = set(uncompared), {}
    theirs += [written(nothing(b"d"), PEER, 9, DIRECTORIES[1])] * deletes
    assert stages(shared, packed(theirs)) == stages(shared, theirs)


def test_the_usual_pairs_stay_packed():
    old = written(file(b"f", b"x"), OWN)
    gone = written(nothing(b"g"), OWN, 2, written(file(b"g"), OWN))
    relations = {
        written(file(b"g", b"y"), PEER, over=gone): Relation.RECREATE,
        written(file(b"g", b"y"), PEER): Relation.OTHER,
        old: Relation.STALE,
        written(file(b"new"), PEER): Relation.NEW,
        written(file(b"f", b"y"), PEER, over=old): Relation.EDIT,
        written(file(b"f", b"x"), PEER, over=old): Relation.REWRITE,
        replace(old, version=old.version.advance(PEER, 1)): Relation.MERGED,
        written(file(b"f", b"x"), PEER): Relation.CONCURRENT,
        written(nothing(b"f"), PEER, over=old): Relation.DELETE,
        written(nothing(b"f"), PEER, over=written(file(b"f"), THIRD)): Relation.OTHER,
        written(nothing(b"new"), PEER, over=written(file(b"new"), PEER)): Relation.OTHER,
        written(file(b"f", b"y"), PEER): Relation.OTHER,
        written(file(b"f", b"y", mode=0o666), PEER, over=old): Relation.OTHER,
        written(file(b"f", b"x", mode=0o666), PEER, over=old): Relation.RIGHTS,
    }
    tree = ModTree([*DIRECTORIES, old, gone])
    assert {one: compare_with(tree, packed([one])).relations[0] for one in relations} == relations
    taken = [one for one in relations if make_plan(tree, packed([one])).files]
    assert {relations[one] for one in taken} == set(Relation) - {Relation.STALE, Relation.OTHER}


@pytest.mark.parametrize("lingers", [False, True])
@pytest.mark.parametrize("count", [1, 2])
def test_a_deleted_directory_goes_with_its_last_packed_deletion(lingers, count):
    files = [written(file(path, b"x"), OWN) for path in PATHS[1:]]
    gone = written(nothing(b"d"), PEER, 9, DIRECTORIES[1])
    shared = shared_tree(files + [lingering(gone)] * lingers)
    theirs = [gone] * (not lingers) + [written(nothing(one.path), PEER, 3, one) for one in files[:count]]
    assert len(make_plan(shared.tree, packed(theirs)).files) == count
    [targets] = stages(shared, packed(theirs))
    assert [targets] == stages(shared, theirs) and (targets[0].entry == gone) == (count == len(files))


def test_a_packed_deletion_does_not_hide_a_new_file_below_it():
    old = written(file(b"d/f", b"x"), OWN)
    theirs = [written(nothing(one.path), PEER, 3, one) for one in (DIRECTORIES[1], old)]
    theirs.append(written(file(b"d/f/x"), PEER, 4))
    assert stages(shared_tree([old]), packed(theirs)) == stages(shared_tree([old]), theirs)


def test_a_joining_tree_stamps_its_own_later_version_that_a_member_sends():
    mine = replace(written(file(b"f", b"x"), OWN), author=finder("web1"))
    theirs = [replace(written(file(b"f", b"y"), OWN, 2, mine), author=mine.author)]
    shared = shared_tree([mine], join=JoinMark.EXPECTED)
    [[target]] = stages(shared, packed(theirs))
    assert len(target.entry.version.dots) == 2 and [[target]] == stages(shared, theirs)


@pytest.mark.slow
@given(trees(OWN), trees(PEER))
def test_adopted_files_leave_the_same_tree_and_history(mine, theirs):
    def adopt(as_packed):
        shared, history = shared_tree(mine), []
        shared.on_change = lambda pairs, _: history.extend(changes(pairs))
        files = compare_with(shared.tree, packed(theirs)).unpacking_all_but(*SUPERSEDING).packed()
        if as_packed:
            shared.adopt([], 1, files)
        else:
            shared.adopt([(one, shared.tree.get(one.path)) for one in files.entries], 1)
        return history, shared.tree.root_digest, shared.tree.alive, shared.tree.size, len(shared.tree)

    assert adopt(True) == adopt(False)


@pytest.mark.slow
@given(trees(OWN), st.tuples(*(observations(path) | st.just(nothing(path)) for path in PATHS)), st.none() | st.just(9))
def test_a_scan_gets_the_versions_that_it_gets_one_by_one(mine, seen, wall):
    def observe(observations):
        shared, history = shared_tree(mine), []
        shared.on_change = lambda pairs, _: history.extend(changes(pairs))
        made = list(shared.observe(observations, "web1", 1, wall))
        return made, history, shared.tree.root_digest, shared.unsent.named, vars(shared.delta_bases)

    twice = [nothing(b"unknown")] * 2  # a scan that repeats a path is taken one by one
    assert observe(list(seen)) == observe(scanned(seen)) == observe([*seen, *twice])


def scanned(seen):
    items = [pack_scanned(one) if one.kind is Kind.FILE else one for one in seen]
    return PackedObservations(items, [one.path for one in seen])


@pytest.mark.slow
@given(trees(OWN), st.tuples(*map(observations, [*PATHS, b"new"])))
def test_a_packed_scan_has_the_same_losses(mine, seen):
    tree = shared_tree(mine).tree
    assert losses(tree, scanned(seen)) == losses(tree, seen)
