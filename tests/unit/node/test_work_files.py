"""Work files are no losses, and disasters beside them are held: the manual's rule, on one node without a disk."""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from l2sync.modtree import Kind, ModTree, Observation, TreePath
from l2sync.node.deletions.deletion_guard import DeletionGuard
from l2sync.node.deletions.deletion_window import WINDOW

from .test_deletion_window import Given, S, named
from .test_repacks import file

AGES = pytest.mark.parametrize("age", [S, 2 * WINDOW], ids=["just deployed", "old"])


def deployed(files: int, age: int) -> tuple[Given, list[TreePath]]:
    """A tree that was empty until ``age`` ns ago, when a lock file came and went, and these files came."""
    tree, paths = Given(1), named(b"site/", files)
    tree.delete(tree.old)
    tree.make(paths)
    tree.wait(age)
    return tree, paths


def renamed(tree: Given, pairs: Iterable[tuple[bytes, bytes]]) -> list[Observation]:
    """What a scan finds after these renames."""
    found: dict[bytes, Observation] = {}
    for source, target in pairs:
        old = tree.shared.tree.get(TreePath(source))
        assert old is not None
        found.setdefault(source, Observation(path=TreePath(source), kind=Kind.TOMBSTONE))
        found[target] = Observation(path=TreePath(target), kind=Kind.FILE, size=old.size, chunks=old.chunks, mtime_ns=1)
    return list(found.values())


@AGES
@pytest.mark.parametrize("transfer", [S, 2 * WINDOW], ids=["fast", "slow"])
def test_delayed_updates_are_no_deletion(age: int, transfer: int) -> None:
    tree, site = deployed(400, age)
    for release in range(1, 4):
        staged = [file(b".~tmp~/" + path, release + 1, release) for path in site[:380]]
        tree.look(*staged)
        tree.wait(transfer)
        tree.look(*renamed(tree, zip((one.path for one in staged), site, strict=False)))
        tree.delete(site[380:])
        tree.wait(2 * S)
        assert not tree.reason and tree.told(one.path for one in staged) == 380 and tree.told(site) == 20
        tree.make(site[380:])


@AGES
def test_caches_that_are_swapped_again_and_again_do_not_add_up(age: int) -> None:
    tree, _ = deployed(600, age)
    cache = list[TreePath]()
    for build in range(30):
        tree.make(built := named(b"new/%d-" % build, 130))
        replaced = [(path, b"old" + path[5:]) for path in cache]
        tree.look(*renamed(tree, [*replaced, *((path, b"cache" + path[3:]) for path in built)]))
        tree.delete(TreePath(target) for _, target in replaced)
        cache = [TreePath(b"cache" + path[3:]) for path in built]
        tree.wait(3 * S)
        assert tree.shared.holds.deletions is None


def test_work_files_may_outnumber_the_tree() -> None:
    tree = Given(400)
    tree.make(unpacked := named(b"tmp/", 1000))
    tree.wait(10 * S)
    tree.delete(unpacked)
    tree.wait(S)
    assert tree.told(unpacked) == 1000


def test_what_has_stayed_for_a_minute_is_no_work_file() -> None:
    tree = Given(400)
    tree.make(new := named(b"new/", 1000))
    tree.wait(WINDOW + S)
    tree.delete(new)
    tree.wait(S)
    assert tree.reason.startswith("1,000 of 1,400 entries")


def test_a_work_file_begins_no_deletion_before_a_deployment() -> None:
    tree = Given(500)
    tree.make(lock := named(b"lock", 1))
    tree.delete(lock)
    tree.wait(S)
    tree.make(named(b"new/", 2000))
    tree.wait(5 * S)
    tree.delete(tree.old)
    tree.wait(S)
    assert tree.told(tree.old) == 500


@pytest.mark.parametrize("old", [0, 25, 400])
@pytest.mark.parametrize(("step", "pause"), [(2000, 0), (5, S // 20), (19, S // 2)])
def test_removing_the_tree_is_held_soon_after_a_deployment(old: int, step: int, pause: int) -> None:
    tree = Given(old)
    tree.make(new := named(b"new/", 1000))
    tree.wait(5 * S)
    paths = [*new, *tree.old[10:]]
    for at in range(0, len(paths), step):
        tree.delete(paths[at : at + step])
        tree.wait(pause)
    tree.wait(2 * S)
    assert tree.reason and tree.told(paths) < 20


@AGES
@pytest.mark.parametrize("step", [1, 12])
def test_a_spool_that_is_worked_off_with_pauses_is_not_held(age: int, step: int) -> None:
    tree, jobs = deployed(36, age)
    for at in range(0, 36, step):
        tree.delete(jobs[at : at + step])
        tree.wait(13 * S // 10)
    assert tree.told(jobs) == 36 and not tree.reason


@AGES
def test_small_portions_count_for_a_later_run(age: int) -> None:
    tree, site = deployed(100, age)
    for at in range(0, 40, 10):
        tree.delete(site[at : at + 10])
        tree.wait(2 * S)
    tree.delete(site[40:60])
    tree.wait(2 * S)
    assert tree.told(site) == 40 and tree.reason.startswith("60 of 100 entries")


@AGES
def test_files_from_a_wrong_source_hide_no_deletion(age: int) -> None:
    tree, site = deployed(400, age)
    for at in range(0, 400, 40):
        tree.delete(site[at : at + 40])
        tree.make(named(b"wrong/%d-" % at, 100))
        tree.wait(S // 10)
    tree.wait(2 * S)
    assert tree.told(site) == 0 and tree.reason.startswith("400 of 400 entries")


def test_a_rename_makes_no_work_file() -> None:
    tree = Given(400)
    moved = [(path, b"moved/" + path) for path in tree.old[:350]]
    tree.look(*renamed(tree, moved))
    tree.wait(5 * S)
    tree.delete(TreePath(target) for _, target in moved)
    tree.wait(S)
    assert tree.reason.startswith("350 of 400 entries")


def test_a_renamed_file_is_not_lost_with_the_next_one_of_its_name() -> None:
    tree = Given(60)
    tree.look(*renamed(tree, [(path, b"moved/" + path) for path in tree.old]))
    tree.look(*(file(path, 2, 2) for path in tree.old[:40]))
    tree.delete(tree.old[:40])
    tree.wait(S)
    assert not tree.reason


def test_a_name_that_many_files_are_renamed_onto_keeps_only_one() -> None:
    tree = Given(41)
    for path in tree.old[1:]:
        tree.look(*renamed(tree, [(path, tree.old[0])]))
        tree.wait(S // 10)
    tree.wait(2 * S)
    assert tree.reason and tree.told(tree.old) < 20


def test_what_a_decision_brings_back_is_no_work_file() -> None:
    tree = Given(30)
    tree.shared.deletion_guard.forget(tree.now)
    restored = named(b"back/", 400)
    tree.shared.adopt([(tree.entry(path), None) for path in restored], tree.now)
    tree.wait(5 * S)
    tree.delete(restored)
    tree.wait(S)
    assert tree.reason.startswith("400 of 430 entries")


@pytest.mark.parametrize(("replaced", "is_held"), [(160, False), (240, True)])
def test_delayed_updates_to_older_files_count_once(replaced: int, is_held: bool) -> None:
    site = list(map(Given(0).entry, named(b"site/", 400)))
    staged = {one.path: one for one in map(Given(0).entry, named(b"tmp/", replaced))}
    pairs = zip(site, staged.values(), strict=False)
    older = [Observation(path=old.path, kind=Kind.FILE, chunks=new.chunks) for old, new in pairs]
    assert bool(DeletionGuard(50).judge_scan(ModTree([*site, *staged.values()]), staged, older)) == is_held
