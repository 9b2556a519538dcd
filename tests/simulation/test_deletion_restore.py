"""`l2sync restore` brings back what a mass deletion took, and names what it could not."""

from __future__ import annotations

from dataclasses import replace

import pytest

from l2sync.frames import Verdict
from l2sync.modtree import TreePath
from l2sync.node.api import Observed
from l2sync.node.deletions import deletion_restore
from tests.rig.world import SECOND, World

from .mass_deletions import DAY, FILES, decide, filled, held, lose, state, tree
from .test_world import contents, settled


@pytest.mark.system
def test_restored_it_is_fetched_from_the_others_before_that_is_said() -> None:
    world = held()
    a, b, _ = world.hosts
    before = contents(b)
    world.write(a, b"meanwhile", b"1")
    answer = decide(world, b, Verdict.RESTORE)
    assert answer.ok and answer.detail == "www: 42 of 42 entries are back"
    assert contents(a) == before | {b"meanwhile": b"1"}
    settled(world)
    assert contents(a) == contents(b)


@pytest.mark.system
def test_a_restore_during_a_commit_leaves_the_committed_version_in_the_index() -> None:
    world, path = held(), TreePath(b"a/f0")
    a, b, _ = world.hosts
    before, a.slow = a.disk.index[path], SECOND
    world.delete(b, path)
    # The disk has committed the other node's version, and the node has yet to hear of that.
    assert world.run(10 * SECOND, lambda: a.disk.index[path] != before)
    a.slow = 0
    assert decide(world, a, Verdict.RESTORE).ok
    settled(world)
    assert a.disk.index[path] == b.disk.index[path]
    assert contents(a) == contents(b)


def test_restored_it_gives_back_no_right_that_was_taken_from_a_directory_meanwhile() -> None:
    world = filled(2)
    a, b = world.hosts
    world.kill(b)
    world.run(5 * SECOND)
    # Given that nobody else has heard that the directory was closed
    world.touch(a, a.disk.chmod(b"a", 0o700))
    world.run(5 * SECOND)
    emptied = [a.disk.delete(b"a/f%d" % number) for number in range(0, FILES, 2)] + [a.disk.delete(b"b")]
    a.disk.files[TreePath(b"a")] = replace(a.disk.files[TreePath(b"a")], mtime_ns=world.now)
    world.touch(a, *emptied, TreePath(b"a"))
    assert world.run(70 * SECOND, lambda: state(world) == {"held"})
    world.start(b)
    world.run(10 * SECOND, world.joined)
    # When what was deleted in it is brought back
    assert decide(world, a, Verdict.RESTORE).ok
    settled(world)
    # Then it is still closed, on both.
    assert len(contents(a)) == len(contents(b)) == FILES
    assert {host.disk.files[TreePath(b"a")].mode for host in world.hosts} == {0o700}


def test_what_only_the_holder_ever_had_is_named_and_harms_nobody() -> None:
    world = filled(1)
    (a,) = world.hosts
    lose(world, a, b"a", b"b")
    answer = decide(world, a, Verdict.RESTORE)
    assert not answer.ok and answer.detail.startswith(
        "www: 0 of 42 entries are back; no online host has the others: a, a/f0, a/f10, a/f12, a/f14 and 37 more"
    )
    b = world.add()
    world.start(b)
    world.run(2 * SECOND)
    settled(world)
    assert contents(a) == contents(b) == {}


def test_what_was_let_through_lately_comes_back_from_whoever_has_kept_it() -> None:
    world = filled()
    a, b, c = world.hosts
    before = contents(b)
    world.delete(a, b"a")
    world.run(3 * SECOND)
    settled(world)
    assert len(contents(b)) == FILES // 2
    lost = [path for path in b.disk.kept if path in (b"a/f0", b"a/f2")]
    for path in lost:
        del b.disk.kept[path]  # each has a part
    del c.disk.kept[TreePath(b"a/f4")]
    answer = decide(world, a, Verdict.RESTORE)
    assert answer.ok and answer.detail == "www: 21 of 21 entries are back"
    settled(world)
    assert contents(a) == contents(b) == contents(c) == before


@pytest.mark.system
@pytest.mark.slow
def test_restored_files_that_two_scans_report_are_not_taken_for_an_old_snapshot() -> None:
    """More files than get their versions at once, so that the second scan comes while the others wait."""
    world = filled(1, 2010)
    (a,) = world.hosts
    assert a.node is not None
    files = dict(a.disk.files)
    lose(world, a, b"a", b"b")
    assert decide(world, a, Verdict.APPROVE).ok
    settled(world)
    a.disk.files.update(files)
    a.node.restored("www", files)
    found = a.disk.scan(None)
    world.report(a, found)
    world.report(a, found)
    assert tree(world, a).state != "held"


@pytest.mark.slow
def test_a_move_that_two_scans_report_is_not_held() -> None:
    """The second scan comes while the deletions of the first still wait for their versions."""
    world = filled(1, 2100)
    (a,) = world.hosts
    assert a.node is not None
    a.disk.rename(b"a", b"c")
    found = a.disk.scan(None)
    assert isinstance(found, Observed)
    again = replace(found, observations=tuple(one for one in found.observations if one.deleted))
    world.report(a, found)
    world.report(a, again)
    assert not any("being deleted" in reason for reason in a.node.status(world.now).reasons)
    settled(world)
    assert state(world) == {"in sync"}


@pytest.mark.system
def test_what_was_moved_is_not_given_back_whoever_asks() -> None:
    for brake in (50, 100):
        world = filled()
        a, b, c = world.hosts
        for host in world.hosts:
            world.kill(host)
            host.disk.brake = brake
        world.start()
        settled(world)
        world.rename(a, b"a", b"manual")
        world.run(3 * SECOND)
        settled(world)
        before = a.disk.tree()
        world.kill(c)  # what it has seen itself is forgotten
        world.start(c)
        settled(world)
        for host in (a, b, c):
            answer = decide(world, host, Verdict.RESTORE)
            assert not answer.ok and "nothing is held in www" in answer.detail
        settled(world)
        assert a.disk.tree() == b.disk.tree() == c.disk.tree() == before


def test_of_a_directory_that_was_moved_in_part_the_rest_comes_back() -> None:
    world = filled(files=100)
    a, b, c = world.hosts
    moved = [path for path in sorted(contents(a)) if path.startswith(b"a/")][:10]
    for path in moved:
        a.disk.rename(path, b"kept/" + path[2:])
    world.touch(a, a.disk.delete(b"a"), TreePath(b"kept"))
    world.run(3 * SECOND)
    settled(world)
    answer = decide(world, c, Verdict.RESTORE)
    assert answer.ok and answer.detail == "www: 41 of 41 entries are back"
    settled(world)
    assert contents(a) == contents(b) and len(contents(b)) == 100
    assert not contents(b).keys() & set(moved)


def test_a_move_is_one_where_the_new_place_is_seen_after_the_old_one() -> None:
    world = filled()
    a, b, _ = world.hosts
    gone, come = a.disk.rename(b"a", b"c")
    world.touch(a, gone)
    world.run(SECOND // 2)
    world.touch(a, come)
    settled(world)
    assert not decide(world, b, Verdict.RESTORE).ok
    assert len(contents(b)) == FILES


def test_what_was_made_anew_at_its_old_place_is_not_moved_by_what_comes_elsewhere() -> None:
    world = filled()
    a, b, _ = world.hosts
    kept = dict(a.disk.files)
    world.touch(a, a.disk.delete(b"a"))
    world.run(SECOND // 2)
    a.disk.files[TreePath(b"a")] = kept[TreePath(b"a")]
    a.disk.write(b"a/f0", b"anew", world.now)
    a.disk.files[TreePath(b"b/elsewhere")] = kept[TreePath(b"a/f0")]
    world.touch(a, TreePath(b"a"), TreePath(b"b"))
    settled(world)
    assert contents(a) == contents(b) and contents(b)[TreePath(b"a/f0")] == b"anew"


def test_of_files_that_are_alike_those_count_as_moved_that_have_kept_their_names() -> None:
    world = World(2)
    a, b = world.hosts
    for host in world.hosts:
        host.wall, host.disk.brake = DAY, 100
    for i in range(60):
        a.disk.write(b"a/f%02d" % i, b"alike", 3)
    a.disk.write(b"other/file", b"other", 3)
    world.start()
    settled(world)
    moved = [b"a/f%02d" % i for i in range(20, 30)]
    for path in moved:
        a.disk.rename(path, b"other/" + path[2:])
    world.touch(a, a.disk.delete(b"a"), TreePath(b"other"))
    world.run(3 * SECOND)
    decide(world, b, Verdict.RESTORE)
    settled(world)
    assert len(contents(b)) == 61 and not contents(b).keys() & set(moved)


def test_what_was_moved_and_then_deleted_comes_back_where_it_was_last() -> None:
    world = filled()
    a, b, _ = world.hosts
    world.rename(a, b"a", b"manual")
    world.run(3 * SECOND)
    settled(world)
    before = contents(b)
    world.delete(a, b"manual")
    world.run(3 * SECOND)
    settled(world)
    assert decide(world, b, Verdict.RESTORE).detail == "www: 21 of 21 entries are back"
    settled(world)
    assert contents(a) == contents(b) == before


def test_a_move_while_no_agent_ran_is_one_too() -> None:
    world = filled()
    a, b, _ = world.hosts
    world.kill(a)
    a.disk.rename(b"a", b"x/a")
    a.disk.rename(b"b", b"x/b")
    world.start(a)
    world.run(5 * SECOND)
    settled(world)
    assert len(contents(b)) == FILES and all(path.startswith(b"x/") for path in contents(b))
    assert not decide(world, b, Verdict.RESTORE).ok


def test_what_nobody_has_kept_is_named() -> None:
    world = filled()
    a, b, c = world.hosts
    world.delete(a, b"a")
    world.run(3 * SECOND)
    settled(world)
    for host in (b, c):
        del host.disk.kept[TreePath(b"a/f4")]
    answer = decide(world, c, Verdict.RESTORE)
    assert not answer.ok
    assert answer.detail == "www: 20 of 21 entries are back; no online host has the others: a/f4"


def test_who_wants_it_back_hears_of_it_though_the_trees_differ_in_something_else_for_ever(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(deletion_restore, "COUNT_EACH", 2 * SECOND)
    monkeypatch.setattr(deletion_restore, "PATIENCE", 6 * SECOND)
    world = filled()
    a, b, c = world.hosts
    c.disk.cannot_apply[TreePath(b"never")] = "not here"
    world.write(b, b"never", b"x")
    world.delete(a, b"a")
    world.run(5 * SECOND)
    for host in (b, c):
        del host.disk.kept[TreePath(b"a/f4")]
    answer = decide(world, a, Verdict.RESTORE, patience=60)
    assert answer.detail == "www: 20 of 21 entries are back; no online host has the others: a/f4"


def test_the_work_files_of_an_rsync_just_before_stay_deleted() -> None:
    world = filled()
    a, b, _ = world.hosts
    before = contents(b)
    world.write(a, b".~tmp~/page", b"new")
    settled(world)
    world.delete(a, b".~tmp~")
    world.delete(a, b"a")
    world.run(3 * SECOND)
    settled(world)
    assert decide(world, a, Verdict.RESTORE).detail == "www: 21 of 21 entries are back"
    settled(world)
    assert contents(a) == contents(b) == before
