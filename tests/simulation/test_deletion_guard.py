"""Which deletions are too many to be sent at once, and which are none: moves, and files that come back."""

from __future__ import annotations

from random import Random

import pytest

from l2sync.frames import Verdict
from l2sync.modtree import TreePath
from l2sync.node.api import Answer
from tests.rig.world import SECOND

from .mass_deletions import FILES, alarms, decide, filled, flushed, lose, state, tree
from .test_world import contents, settled


@pytest.mark.system
def test_a_mass_deletion_is_told_to_nobody_and_named_everywhere() -> None:
    world = filled()
    a, b, c = world.hosts
    lose(world, a, b"a", b"b")
    assert len(contents(b)) == len(contents(c)) == FILES
    reasons = [tree(world, host).paused_reason or "" for host in world.hosts]
    loss = "42 of 42 entries are missing (100 %, the limit is 50 % within a minute): a (21 entries), b (21"
    assert reasons[0].startswith(f"a mass deletion is held here: {loss}")
    assert all(reason.startswith(f"a mass deletion is held on web0: {loss}") for reason in reasons[1:])
    assert all("`l2sync restore www`" in reason for reason in reasons)
    assert all("tree_held" in alarms([host]) for host in world.hosts)


def test_it_waits_quietly_before_anybody_is_asked() -> None:
    world = filled()
    a, b, _ = world.hosts
    lose(world, a, b"a", b"b", until="waiting")
    world.run(50 * SECOND)
    assert state(world) == {"waiting"} and not alarms(world.hosts)
    assert world.run(15 * SECOND, lambda: state(world) == {"held"})
    assert len(contents(b)) == FILES


@pytest.mark.system
def test_it_ends_by_itself_when_all_is_back_and_says_so() -> None:
    for until in ("waiting", "held"):
        world = filled()
        a, b, _ = world.hosts
        kept = dict(a.disk.files)
        lose(world, a, b"a", b"b", until=until)
        a.disk.files.update(kept)
        world.touch(a, *kept)
        settled(world)
        assert contents(a) == contents(b) and len(contents(b)) == FILES and state(world) == {"in sync"}
        assert [note.fields["reason"] for note in a.notes if note.event == "tree_released"] == ["all files are back"]


def test_what_does_not_come_back_goes_once_enough_of_it_has() -> None:
    world = filled()
    a, b, _ = world.hosts
    kept = dict(a.disk.files)
    lose(world, a, b"a", b"b", until="waiting")
    del kept[TreePath(b"a/f0")], kept[TreePath(b"a/f2")]
    a.disk.files.update(kept)
    world.touch(a, *kept)
    settled(world)
    assert contents(a) == contents(b) and len(contents(b)) == FILES - 2 and not alarms(world.hosts)


def test_half_of_it_may_go_and_few_entries_always() -> None:
    world = filled()
    a, b, _ = world.hosts
    world.delete(a, b"a")
    world.run(SECOND // 2)
    assert len(contents(b)) == FILES, "a large deletion comes to rest first"
    settled(world)
    assert len(contents(b)) == FILES // 2
    small = filled(files=12)
    small.touch(small.hosts[0], *[small.hosts[0].disk.delete(path) for path in (b"a", b"b")])
    small.run(SECOND // 5)
    assert contents(small.hosts[1]) == {}, "a small one does not wait"


def test_deletions_shortly_after_one_another_count_as_one_and_come_back_as_one() -> None:
    world = filled()
    a, b, _ = world.hosts
    before = contents(b)
    world.delete(a, b"a")
    world.run(5 * SECOND)
    settled(world)
    lose(world, a, b"b", until="waiting")
    assert len(contents(b)) == FILES // 2 and "42 of 42 entries are missing" in (tree(world, b).paused_reason or "")
    answer = decide(world, b, Verdict.RESTORE)
    assert answer.ok and answer.detail == "www: 42 of 42 entries are back"
    settled(world)
    assert contents(a) == contents(b) == before


@pytest.mark.system
def test_a_deletion_that_takes_its_time_is_held_as_a_whole_and_comes_back_as_a_whole() -> None:
    world = filled(2, files := 150)
    a, b = world.hosts
    before = contents(b)
    for i in range(files):
        world.delete(a, b"%s/f%d" % (b"ab"[i % 2 : i % 2 + 1], i))
        world.run(SECOND // 20)
    assert world.run(80 * SECOND, lambda: state(world) == {"held"})
    assert files - 20 < len(contents(b)) < files, "the first few go, as any few do"
    assert decide(world, b, Verdict.RESTORE).ok
    settled(world)
    assert contents(a) == contents(b) == before


@pytest.mark.system
@pytest.mark.parametrize("lag", [2 * SECOND, 8 * SECOND])
def test_a_slow_scan_is_not_taken_for_the_end_of_a_deletion(lag: int) -> None:
    world = filled(2, files := 100)
    a, b = world.hosts
    world.touch(a, *[a.disk.delete(b"a/f%d" % i) for i in range(0, 60, 2)])
    world.run(SECOND // 2)
    a.slow = lag + SECOND  # the disk answers in order: first with the scan
    a.disk.delete(b"a")
    a.disk.delete(b"b")
    world.run(lag)
    world.report(a, a.disk.scan(None))
    assert world.run(80 * SECOND, lambda: state(world) == {"held"})
    assert len(contents(b)) == files


@pytest.mark.system
def test_a_scan_after_a_start_is_held_as_well_and_a_start_forgets_no_hold() -> None:
    world = filled()
    a, b, _ = world.hosts
    world.kill(a)
    a.disk.delete(b"a")
    a.disk.delete(b"b")
    for _ in range(2):
        world.start(a)
        assert world.run(80 * SECOND, lambda: state(world) == {"held"})
        world.kill(a)
        assert world.run(20 * SECOND, lambda: state(world, b) == {"in sync"})
    assert len(contents(b)) == FILES


def test_a_newcomer_learns_what_is_held_and_gets_what_is_not_there() -> None:
    world = filled(2)
    lose(world, world.hosts[0], b"a", b"b")
    late = world.add()
    world.start(late)
    assert world.run(20 * SECOND, lambda: "42 of 42" in (tree(world, late).paused_reason or ""))
    assert world.run(20 * SECOND, lambda: len(contents(late)) == FILES)


@pytest.mark.system
def test_a_move_of_everything_is_no_deletion_in_one_look_or_in_two() -> None:
    for pause in (0, SECOND // 2):
        for late in (False, True):
            world = filled()
            a, b, _ = world.hosts
            for name in (b"a", b"b"):
                old, new = a.disk.rename(name, b"c/" + name)
                for path in (old, new) if late else (new, old):
                    world.touch(a, path)
                    world.run(pause)
            world.run(2 * SECOND)
            settled(world)
            assert len(contents(b)) == FILES and all(path.startswith(b"c/") for path in contents(b))
            assert "waiting" not in {note.event for note in a.notes} and not alarms(world.hosts)
            assert not any(note.event == "deletion_waits" for host in world.hosts for note in host.notes)


@pytest.mark.deep
@pytest.mark.slow
def test_a_storm_of_renames_on_all_nodes_is_never_held() -> None:
    for seed in range(2):
        world, rng = filled(files=40), Random(seed)
        for _ in range(80):
            host = rng.choice(world.hosts)
            known = [path for path in host.disk.files if path]
            if known:
                source, name = rng.choice(known), b"n%d" % rng.randrange(1000)
                target = rng.choice((b"", b"x/", b"y/")) + name
                if not (target + b"/").startswith(source + b"/") and TreePath(target) not in host.disk.files:
                    world.rename(host, source, target)
            world.run(rng.randrange(SECOND // 5))
        settled(world, 60)
        assert not any(note.event in ("deletion_waits", "tree_held") for host in world.hosts for note in host.notes)


@pytest.mark.deep
def test_a_user_may_let_everything_go_for_a_time() -> None:
    world = filled()
    a, b, c = world.hosts
    answer = decide(world, c, Verdict.APPROVE, seconds=100)
    assert answer.ok and answer.detail == "www: mass deletions are allowed for 100 s on web2, web1, web0"
    world.run(90 * SECOND)
    world.delete(a, b"a")
    world.delete(a, b"b")
    world.run(SECOND)
    assert contents(b) == {}
    for i in range(FILES):
        world.write(a, b"d/%d" % i, b"x")
    settled(world)
    world.run(100 * SECOND)
    lose(world, a, b"d")
    assert len(contents(b)) == FILES


def test_what_is_said_to_be_of_no_matter_is_not_held() -> None:
    world = filled()
    a, b, _ = world.hosts
    world.kill(a)
    a.disk.spares = lambda path, directory: path.startswith(b"a")
    world.start(a)
    world.run(5 * SECOND)
    settled(world)
    world.touch(a, a.disk.delete(b"a"), a.disk.delete(b"b/f1"))
    world.run(SECOND // 5)
    assert len(contents(b)) == FILES // 2 - 1


def test_a_flush_waits_for_the_end_of_a_large_deletion() -> None:
    world = filled()
    a, b, _ = world.hosts
    world.delete(a, b"a")
    world.run(SECOND // 10)
    assert (flushed(world, a) or Answer(0, False)).ok
    assert len(contents(b)) == FILES // 2
