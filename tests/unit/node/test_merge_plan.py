"""What a batch and our own tree become."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from l2sync.modtree import Entry, Kind, ModTree, Observation, copy_of, lingering
from l2sync.modtree.attribute_clock import has_closing, with_attribute_clock
from l2sync.modtree.entry import tombstone_xattrs
from l2sync.modtree.merge import supersedes
from l2sync.modtree.renames import are_copies
from l2sync.modtree.replaced_directory import kept_closed
from l2sync.node.deletions.deletion_guard import unversioned
from l2sync.node.rights.closed_ancestors import closed_ancestors, keep_closed
from l2sync.node.tree.merge_plan import MergePlan, make_plan
from tests.unit.modtree.make import file, folder, nothing, written


def tree_of(entries: list[Entry]) -> ModTree:
    tree = ModTree()
    for entry in entries:
        tree.put(entry)
    return tree


def planned(tree: ModTree, entries: list[Entry]) -> MergePlan:
    return make_plan(tree, entries)


def contents(tree: ModTree, plan: MergePlan) -> list[bytes]:
    paths = {*tree.paths(), *plan.targets}
    return sorted(entry.content for path in paths if (entry := plan.view(path)) and not entry.deleted)


def test_two_hosts_with_a_series_of_files_each_keep_all_of_both() -> None:
    """Given names of 240 bytes that differ at the end, one second, and other contents on each host."""
    names = [b"n" * 239 + b"%d" % n for n in range(3)]
    a, b = ([written(file(name, b"%d%d" % (by, n)), by=by) for n, name in enumerate(names)] for by in (1, 2))
    ends = [contents(tree, planned(tree, theirs)) for tree, theirs in ((tree_of(a), b), (tree_of(b), a))]
    assert ends[0] == ends[1] == sorted(one.content for one in a + b)


def test_who_puts_files_at_the_names_of_copies_to_come_keeps_these_and_nothing_else_happens() -> None:
    """Given 2,000 files, each at the name that the copy of the one before will have."""
    mine, theirs = written(file(b"f", b"mine"), by=1), written(file(b"f", b"theirs", mtime=5), by=2)
    planted, copy = [mine], copy_of(mine)
    for n in range(2000):
        # Older than what comes, so that it has to give way, too.
        planted.append(written(file(copy.path, b"%d" % n, mtime=0), by=1, count=n + 2))
        copy = copy_of(planted[-1])
    tree = tree_of(planted)
    assert contents(tree, planned(tree, [theirs])) == sorted(one.content for one in [theirs, *planted])


def test_a_file_that_a_node_has_moved_aside_for_a_directory_keeps_its_copy_everywhere() -> None:
    """Given a file in place of a directory with something in it that the file's author did not know."""
    mine, below = written(file(b"d", b"mine"), by=1), written(file(b"d/f", b"theirs"), by=2)
    elsewhere = planned(tree_of([below]), [mine])
    copy = copy_of(mine)
    assert elsewhere.gave_way == {mine.path, copy.path}, "what replaces the file is sent with its copy"
    # When the author hears of the directory alone, since that node is offline before it has sent the copy
    told = elsewhere.targets[mine.path]
    home = planned(tree_of([mine]), [told, below])
    # Then the file is not lost: the author makes the same copy.
    assert home.targets[copy.path] == copy


def _undone(seen: Observation, mtime: int) -> Entry:
    """What a node has at a path after a restore, until a version of another node replaces it."""
    return unversioned(seen, written(folder(seen.path, mtime)))


@pytest.mark.parametrize("here", [folder(b"d", mtime=9), nothing(b"d")], ids=["changed here", "removed here"])
def test_a_receiver_takes_a_directory_of_which_nobody_has_a_version_as_the_others_have_it(here: Observation) -> None:
    """Given a directory that all have restored, so that each waits for the version of another."""
    below, theirs = written(file(b"d/f", b"kept")), lingering(_undone(nothing(b"d"), mtime=5))
    receiver = tree_of([_undone(here, mtime=9), below])
    # When a receiver, which sends no entries without a version, hears of the directory
    plan = make_plan(receiver, [theirs], yields=True)
    # Then it has the entry of the others, since they could never take its own.
    assert plan.view(theirs.path) == theirs


def test_a_receiver_keeps_a_file_without_a_version_that_nobody_else_has() -> None:
    mine = unversioned(file(b"f", b"the only one"), written(file(b"f", b"newer")))
    plan = make_plan(tree_of([mine]), [_undone(nothing(b"f"), mtime=9)], yields=True)
    assert plan.view(mine.path) == mine


@pytest.mark.parametrize("kind", [Kind.FILE, Kind.LINK])
def test_a_file_gives_way_to_the_content_of_a_closed_directory_with_that_directorys_rights(kind) -> None:
    closed = replace(written(folder(b"d")), mode=0o750, gid=33)
    in_its_place = written(file(b"d", b"new"), by=2, over=closed)
    content = replace(written(file(b"d/secret", b"old"), count=2), kind=kind)
    sender = SimpleNamespace(tree=tree_of([closed, content]), withholds=lambda path: False)
    plan = planned(tree_of([in_its_place]), [content])
    plain = plan.targets[closed.path]
    keep_closed(plan, closed_ancestors(sender, [content]))
    kept = plan.targets[closed.path]
    assert (kept.lingers, kept.mode, kept.gid) == (True, 0o750, 33)
    assert copy_of(in_its_place).path in plan.targets
    # Nodes that have the file, or the directory that 0.2.0 makes of it, end with the same.
    for mine in (in_its_place, plain):
        assert planned(tree_of([mine]), [kept, content]).targets[closed.path] == kept


def _replaced_and_deleted(directory):
    in_its_place = written(file(b"d", b"new"), by=2, count=2, over=directory)
    return written(nothing(b"d"), by=2, count=3, over=in_its_place)


@pytest.mark.parametrize("here", ["the directory", "the tombstone"])
def test_a_closed_directory_stays_closed_if_the_file_in_its_place_is_deleted_again(here) -> None:
    closed = replace(written(folder(b"d")), mode=0o750, gid=33)
    gone, content = _replaced_and_deleted(closed), written(file(b"d/secret", b"old"), count=2)
    if here == "the directory":
        plan, carried = planned(tree_of([closed, content]), [gone]), []
    else:
        plan, carried = planned(tree_of([gone]), [content]), [closed]
    keep_closed(plan, carried)
    kept = plan.targets[closed.path]
    assert (kept.lingers, kept.mode, kept.gid) == (True, 0o750, 33)
    assert closed.path in plan.gave_way, "it is sent"
    again = planned(tree_of([replace(closed, uid=7), content]), [kept])
    keep_closed(again, [])
    assert again.targets[closed.path] == kept, "two hosts with different rights don't outbid each other"


@pytest.mark.parametrize(("here", "mode"), [("the directory", 0o700), ("the tombstone", 0o750)])
def test_a_replaced_directory_lingers_with_the_latest_rights_that_a_host_still_has(here, mode) -> None:
    outdated = replace(written(folder(b"d")), mode=0o750, uid=33, gid=33)
    narrowed = with_attribute_clock(replace(written(folder(b"d"), by=2, over=outdated), mode=0o700), outdated)
    gone, content = _replaced_and_deleted(narrowed), written(file(b"d/secret", b"old"), count=2)
    if here == "the directory":
        plan = planned(tree_of([narrowed]), [kept_closed(lingering(gone), outdated), content])
    else:
        plan = planned(tree_of([gone]), [content])
    keep_closed(plan, [outdated])
    kept = plan.targets[outdated.path]
    assert kept.mode == mode


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_replaced_directory_is_private_until_a_host_that_missed_the_closing_tells_its_rights(is_deleted) -> None:
    missed, content = replace(written(folder(b"d")), uid=33), written(file(b"d/secret", b"old"), count=2)
    closed = with_attribute_clock(replace(written(folder(b"d"), by=2, over=missed), mode=0o700, uid=33), missed)
    last = written(file(b"d", b"new"), by=2, count=2, over=closed)
    if is_deleted:
        last = replace(_replaced_and_deleted(closed), xattrs=tombstone_xattrs(last))
    plan = planned(tree_of([last]), [content])
    keep_closed(plan, [])
    at_first = plan.targets[missed.path]
    assert at_first.mode == 0o700
    reply = planned(tree_of([missed, content]), [at_first])
    keep_closed(reply, [at_first])
    final = reply.targets[missed.path]
    assert (final.mode, final.uid) == (missed.mode, 33) and supersedes(final, at_first)
    assert kept_closed(at_first, at_first) is kept_closed(final, at_first) is None


def test_an_open_directory_in_place_of_a_file_ends_the_closing_of_the_one_before() -> None:
    closed = with_attribute_clock(replace(written(folder(b"d")), mode=0o700), None)
    between = written(file(b"d"), count=2, over=closed)
    assert has_closing(between)
    assert not has_closing(with_attribute_clock(written(folder(b"d"), count=3, over=between), between))


def test_a_directory_that_lingers_in_place_of_a_deleted_link_is_not_writable_for_all() -> None:
    link = written(Observation(path=b"d", kind=Kind.LINK, mode=0o777, target=b"elsewhere"), by=2)
    plan = planned(tree_of([written(nothing(b"d"), by=2, count=2, over=link)]), [written(file(b"d/f"))])
    assert plan.targets[link.path].mode == 0o755


@pytest.mark.parametrize(("by_a_user", "mode"), [(True, 0o755), (False, 0o700)])
def test_a_deleted_directory_lingers_open_only_if_a_user_has_opened_it(by_a_user, mode) -> None:
    closed = with_attribute_clock(replace(written(folder(b"d")), mode=0o700), None)
    last = written(folder(b"d") if by_a_user else file(b"d"), by=2, over=closed)
    gone = replace(written(nothing(b"d"), by=2, count=2, over=with_attribute_clock(last, closed)), xattrs=())
    plan = planned(tree_of([gone]), [written(file(b"d/f"), count=2)])
    keep_closed(plan, [closed])
    assert plan.targets[closed.path].mode == mode


@pytest.mark.parametrize("former", range(1001, 1009))
def test_the_current_owner_of_a_replaced_directory_beats_a_former_one(former) -> None:
    outdated = replace(written(folder(b"d")), mode=0o700, uid=former)
    current = with_attribute_clock(replace(written(folder(b"d"), by=2, over=outdated), mode=0o700, uid=33), outdated)
    lingers = lingering(_replaced_and_deleted(current))
    stale, right = kept_closed(lingers, outdated), kept_closed(lingers, current)
    assert (stale.uid, right.uid) == (former, 33)
    assert supersedes(right, stale) and kept_closed(stale, current) == right
    assert kept_closed(right, stale) is kept_closed(right, outdated) is None


def test_returned_copies_excuse_no_living_file_that_fell_back() -> None:
    gone = written(nothing(b"old/f"), count=2, over=written(file(b"old/f", b"same")))
    tree = tree_of([gone, written(file(b"new/f", b"same")), written(file(b"edited", b"new", mtime=5))])
    assert are_copies(tree, [file(b"old/f", b"same")], (), 1)
    assert not are_copies(tree, [file(b"old/f", b"same")], {b"new/f"}, 1)
    assert not are_copies(tree, [file(b"old/f", b"same"), file(b"edited", b"old")], (), 20)
