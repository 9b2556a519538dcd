"""Held deletions wait, and the rest of the tree goes on, until a user on any node decides."""

from __future__ import annotations

from itertools import pairwise

import pytest

from l2sync.frames import Verdict
from l2sync.modtree import Kind, Observation, TreePath
from l2sync.node.api import Answer, Observed, TreePaused
from tests.rig.world import SECOND

from .mass_deletions import FILES, decide, filled, flushed, held, lose, state, tree
from .test_world import contents, settled


@pytest.mark.system
def test_all_else_goes_on_in_every_direction() -> None:
    world = held()
    a, b, c = world.hosts
    for host in world.hosts:
        world.write(host, b"new-on-" + host.name.encode(), host.name.encode())
    world.run(SECOND)
    assert all({b"new-on-web0", b"new-on-web1", b"new-on-web2"} <= contents(host).keys() for host in world.hosts)
    world.write(c, b"new-on-web0", b"edited")
    world.run(SECOND)
    world.delete(b, b"new-on-web1")
    world.delete(a, b"new-on-web2")
    world.run(2 * SECOND)
    assert contents(a) == {b"new-on-web0": b"edited"} and len(contents(b)) == len(contents(c)) == FILES + 1
    assert flushed(world, b), "what others keep back does not keep a change from being everywhere"
    assert not (flushed(world, a) or Answer(0, True)).ok


@pytest.mark.system
def test_what_is_edited_elsewhere_comes_back_with_the_edit_alone() -> None:
    world = held()
    a, b, c = world.hosts
    world.write(b, b"a/f0", b"edited")
    world.write(c, b"b/new/file", b"made")
    world.touch(b, b.disk.chmod(b"b/f1", 0o600))  # no edit, so the approval deletes it
    world.run(3 * SECOND)
    assert contents(a) == {b"a/f0": b"edited", b"b/new/file": b"made", b"b/f1": b"content 1"}
    assert state(world) == {"held"} and len(contents(b)) == FILES + 1
    assert decide(world, c, Verdict.APPROVE).ok
    settled(world)
    assert contents(a) == contents(b) == {b"a/f0": b"edited", b"b/new/file": b"made"}


@pytest.mark.system
def test_what_is_deleted_elsewhere_is_deleted() -> None:
    world = held()
    a, b, _ = world.hosts
    world.delete(b, b"a/f0")
    world.run(3 * SECOND)
    assert decide(world, a, Verdict.RESTORE).ok
    settled(world)
    assert len(contents(a)) == len(contents(b)) == FILES - 1 and b"a/f0" not in contents(a)


@pytest.mark.system
def test_what_is_made_again_where_it_was_lost_is_an_edit() -> None:
    world = held()
    a, b, _ = world.hosts
    world.write(a, b"a/f0", b"other")
    world.write(a, b"b/more", b"more")
    world.run(3 * SECOND)
    assert contents(b)[b"a/f0"] == b"other" and contents(b)[b"b/more"] == b"more" and len(contents(b)) == FILES + 1
    assert state(world) == {"held"}
    assert decide(world, b, Verdict.APPROVE).ok
    settled(world)
    assert contents(a) == contents(b) == {b"a/f0": b"other", b"b/more": b"more"}


@pytest.mark.system
@pytest.mark.parametrize("verdict", [Verdict.APPROVE, Verdict.RESTORE])
def test_a_file_in_the_place_of_a_directory_waits_with_what_was_in_it(verdict: Verdict) -> None:
    world = held()
    a, b, _ = world.hosts
    world.write(a, b"a", b"a file now")
    world.run(3 * SECOND)
    assert len(contents(b)) == FILES
    decide(world, a, verdict)
    settled(world, 30)
    if verdict is Verdict.APPROVE:
        assert contents(a) == contents(b) == {b"a": b"a file now"}
    else:
        assert contents(a) == contents(b) and len(contents(b)) == FILES + 1
        assert [data for path, data in contents(b).items() if b".conflict-" in path] == [b"a file now"]


@pytest.mark.system
def test_small_deletions_go_on_a_minute_after_the_large_one() -> None:
    world = filled(files=120)
    a, b, _ = world.hosts
    world.write(a, b"c/late", b"late")
    world.write(a, b"c/temporary", b"temporary")
    settled(world)
    lose(world, a, b"a", b"b")
    world.run(10 * SECOND)
    world.delete(a, b"c/late")
    world.run(2 * SECOND)
    assert b"c/late" not in contents(b) and len(contents(b)) == 121


@pytest.mark.deep
def test_temporary_files_come_and_go_while_something_is_held() -> None:
    world = filled()
    a, b, _ = world.hosts
    lose(world, a, b"a", b"b", until="waiting")
    for number in range(30):
        world.write(a, b"t%d" % number, b"temporary")
        world.run(SECOND // 10)
        world.delete(a, b"t%d" % number)
        world.run(SECOND // 10)
    world.run(SECOND)
    assert len(contents(b)) == FILES


@pytest.mark.system
@pytest.mark.parametrize("open_s", [0, 600])
def test_an_old_snapshot_is_held_as_a_whole_and_can_be_put_right(open_s: int) -> None:
    world = filled()
    a, b, _ = world.hosts
    if open_s:
        assert decide(world, b, Verdict.APPROVE, seconds=open_s).ok, "mass deletions are allowed: this is none"
    old = dict(a.disk.files)
    for i in range(FILES):
        world.write(b, b"%s/f%d" % (b"ab"[i % 2 : i % 2 + 1], i), b"newer %d" % i)
    world.write(b, b"added", b"later")
    world.delete(b, b"a/f0")
    world.run(SECOND)
    settled(world)
    before = contents(b)
    a.disk.files = old
    world.touch(a, *old)
    assert world.run(5 * SECOND, lambda: state(world, b) == {"held"})
    assert "entries are missing or older" in (tree(world, a).paused_reason or "")
    world.write(b, b"meanwhile", b"not told")
    world.run(3 * SECOND)
    assert b"meanwhile" not in contents(a)
    assert decide(world, a, Verdict.RESTORE).ok
    world.run(2 * SECOND)
    settled(world)
    assert contents(a) == contents(b) == before | {b"meanwhile": b"not told"}


def test_approving_says_why_a_tree_is_paused_that_no_decision_helps() -> None:
    world = filled(2)
    host = world.hosts[0]
    assert host.node is not None
    host.node.disk_reported(TreePaused("www", "/t/.l2sync belongs to user 5: move it away", False), world.now)
    answer = decide(world, host, Verdict.APPROVE)
    assert not answer.ok and answer.detail.endswith("paused here: /t/.l2sync belongs to user 5: move it away")


@pytest.mark.system
def test_approved_on_another_node_it_goes_everywhere() -> None:
    world = held()
    a, b, c = world.hosts
    world.write(b, b"meanwhile", b"2")
    answer = decide(world, c, Verdict.APPROVE)
    assert answer.ok and answer.detail == "www: approved on web0"
    world.run(2 * SECOND)
    settled(world)
    assert contents(a) == contents(b) == {b"meanwhile": b"2"}


def test_there_is_nothing_to_decide_where_nothing_is_held() -> None:
    world = filled(2)
    for verdict in (Verdict.APPROVE, Verdict.RESTORE):
        answer = decide(world, world.hosts[0], verdict)
        assert not answer.ok and "nothing is held in www" in answer.detail


def test_a_directory_that_is_moved_away_and_back_is_no_old_snapshot() -> None:
    """So it is in a swap, if a scan falls between the two renames."""
    world = filled(files=3 * FILES)
    a = world.hosts[0]
    for source, target in ((b"a", b"old"), (b"old", b"a")):
        world.touch(a, *a.disk.rename(source, target))
        world.run(5 * SECOND)
    assert state(world) == {"in sync"}


def test_a_held_tree_keeps_no_marks_of_renamed_paths_that_are_gone() -> None:
    world = filled(2)
    host = world.hosts[0]
    world.report(host, TreePaused("www", "its marker is missing", True))
    releases = [TreePath(b"release-%d" % number) for number in range(50)]
    for old, new in pairwise(releases):
        seen = Observation(path=old, kind=Kind.TOMBSTONE), Observation(path=new, kind=Kind.DIR)
        world.report(host, Observed("www", seen, renamed=frozenset({new})))
    assert host.node is not None and state(world, host) == {"held"}
    assert host.node.ctx.trees["www"].renamed == {releases[-1]}
