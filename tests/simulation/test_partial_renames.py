"""What a partial host excludes follows the directories that it renames."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import replace
from itertools import pairwise
from random import Random

import pytest

from l2sync.base.time_units import MS
from l2sync.modtree import Kind
from l2sync.modtree.exclude_rules import ExcludeRules
from l2sync.node.receive import followed_renames
from tests.rig.world import SECOND, Host, World

from .test_world import contents

PART = {b"shop/code": b"code", b"shop/sub/notes": b"notes"}
MEDIA = {b"shop/media/film": Random(1).randbytes(20_000), b"shop/media/raw/clip": b"clip"}
IMAGES = {b"shop/a.iso": Random(2).randbytes(20_000), b"shop/sub/b.iso": b"b"}
SHOP = PART | MEDIA | IMAGES
ANCHORED, UNANCHORED = "/shop/media/", "media/ *.iso"
each_pattern = pytest.mark.parametrize("patterns", [ANCHORED, UNANCHORED], ids=["anchored", "unanchored"])


def shop(*excludes: str) -> World:
    world = World(len(excludes))
    for path, data in SHOP.items():
        world.hosts[excludes.index("")].disk.write(path, data, 5)
    for host, patterns in zip(world.hosts, excludes, strict=True):
        host.disk.exclude = ExcludeRules(patterns.split())
    world.start()
    settle(world)
    return world


def settle(world: World) -> None:
    world.run(SECOND // 2)
    assert world.run(60 * SECOND, world.in_sync), [host.node.status(world.now).reasons for host in world.running()]


def moved(files: dict[bytes, bytes], old: bytes, new: bytes) -> dict[bytes, bytes]:
    return {new + path[len(old) :] if path.startswith(old + b"/") else path: data for path, data in files.items()}


def check(world: World, files: dict[bytes, bytes], gone: bytes = b"shop") -> None:
    """All running hosts end with their part of these files, and without the old directory."""
    settle(world)
    for host in world.running():
        assert contents(host) == {path: data for path, data in files.items() if not host.disk.exclude(path)}, host.name
        assert gone not in host.disk.files, host.name


def received(host: Host) -> int:
    return host.node.components.incoming_batches.received["www"]


def cut_off(world: World, host: Host) -> None:
    world.segment.partition([host.port], [other.port for other in world.hosts if other is not host])
    world.run(15 * SECOND)


STORE = moved(SHOP, b"shop", b"store")


@each_pattern
def test_each_host_moves_what_it_has_in_the_commit_of_the_rename(patterns: str) -> None:
    world = shop(patterns, "", "", "notes")
    partial, *others = world.hosts
    before = list(map(received, others))
    world.rename(partial, b"shop", b"store")
    assert world.run(SECOND, lambda: b"store" in others[0].disk.files)
    assert contents(others[0]) == STORE
    check(world, STORE)
    assert list(map(received, others)) == before
    assert (b"store/media/film" in contents(partial)) == (patterns == ANCHORED)


@each_pattern
@pytest.mark.parametrize("meets", ["all", "the partial host"])
def test_a_host_that_was_away_brings_back_nothing_outdated(patterns: str, meets: str) -> None:
    world = shop(patterns, "", "")
    partial, whole, away = world.hosts
    world.kill(away)
    world.delete(whole, b"shop/media/raw")
    world.write(whole, b"shop/media/film", b"edited")
    settle(world)
    world.rename(partial, b"shop", b"store")
    settle(world)
    if meets != "all":
        world.kill(whole)
    world.start(away)
    settle(world)
    assert b"shop" not in away.disk.files and received(away) < 1000
    if meets != "all":
        world.start(whole)
    files = STORE | {b"store/media/film": b"edited"}
    del files[b"store/media/raw/clip"]
    check(world, files)


@each_pattern
@pytest.mark.parametrize("others", [0, 1])
def test_concurrent_edits_and_new_files_follow(patterns: str, others: int) -> None:
    world = shop(patterns, "", *[""] * others)
    partial, writer = world.hosts[:2]
    cut_off(world, writer)
    edits = {b"shop/media/film": b"edited", b"shop/media/new/upload": b"upload"}
    for path, data in edits.items():
        world.write(writer, path, data)
    world.rename(partial, b"shop", b"store")
    world.run(5 * SECOND)
    world.segment.heal()
    check(world, moved(SHOP | edits, b"shop", b"store"))


def test_edits_on_both_sides_of_the_rename_leave_one_conflict_copy() -> None:
    world = shop(UNANCHORED, "", "")
    partial, first, second = world.hosts
    cut_off(world, second)
    world.write(second, b"shop/a.iso", b"earlier")
    world.rename(partial, b"shop", b"store")
    world.run(5 * SECOND)
    world.write(first, b"store/a.iso", b"later")
    world.segment.heal()
    settle(world)
    (copy,) = contents(first).keys() - STORE.keys()
    check(world, STORE | {b"store/a.iso": b"later", copy: b"earlier"})


@each_pattern
@pytest.mark.parametrize("pause", [6 * MS, 5 * SECOND], ids=["at once", "in sync"])
@pytest.mark.parametrize("wholes_online", [0, 1])
def test_nested_and_repeated_renames(patterns: str, pause: int, wholes_online: int) -> None:
    world = shop(patterns, "", "")
    partial, away, files = world.hosts[0], world.hosts[1 + wholes_online :], SHOP
    for host in away:
        world.kill(host)
    world.run(15 * SECOND)
    for old, new in ((b"shop/sub", b"shop/b"), (b"shop", b"store"), (b"store/b", b"c"), (b"store", b"c/market")):
        world.rename(partial, old, new)
        world.run(pause)
        files = moved(files, old, new)
    world.start(*away)
    check(world, files)
    assert b"store" not in away[0].disk.files


@pytest.mark.parametrize("times", [4, pytest.param(200, marks=pytest.mark.deep)])
def test_renames_back_and_forth(times: int) -> None:
    world = shop(UNANCHORED, "", "")
    partial, whole, away = world.hosts
    world.kill(away)
    world.run(15 * SECOND)
    for old, new in pairwise([b"shop", *(b"store", b"shop") * (times // 2)]):
        world.rename(partial, old, new)
        world.run(SECOND // 10)
        assert contents(whole) == moved(SHOP, b"shop", new)
    world.start(away)
    check(world, SHOP, b"store")


def test_files_in_a_directory_that_the_partial_host_has_deleted_follow() -> None:
    world = shop(UNANCHORED, "")
    world.delete(world.hosts[0], b"shop/sub")
    settle(world)
    world.rename(world.hosts[0], b"shop", b"store")
    check(world, {path: data for path, data in STORE.items() if path != b"store/sub/notes"})


def test_an_excluded_file_at_the_new_name_is_kept() -> None:
    world = shop(UNANCHORED, "")
    partial, whole = world.hosts
    whole.disk.write(b"store/a.iso", b"other", 1)
    world.touch(whole, b"store")
    settle(world)
    world.rename(partial, b"shop", b"store")
    settle(world)
    (copy,) = contents(whole).keys() - STORE.keys()
    check(world, STORE | {copy: b"other"})


@pytest.mark.parametrize("mtime", [1, 9], ids=["older", "newer"])
def test_an_old_name_stays_while_the_conflict_copy_at_the_new_one_fails(mtime: int) -> None:
    class NoCopies(defaultdict):
        def __contains__(self, path: bytes) -> bool:
            return b".conflict-" in path

    world = shop(UNANCHORED, "")
    partial, whole = world.hosts
    whole.disk.write(b"store/a.iso", b"other", mtime)
    world.touch(whole, b"store")
    settle(world)
    whole.disk.cannot_apply = NoCopies(lambda: "No space left on device")
    world.rename(partial, b"shop", b"store")
    world.run(SECOND)
    assert contents(whole)[b"shop/a.iso"] == SHOP[b"shop/a.iso"]
    whole.disk.cannot_apply = {}
    settle(world)
    assert sorted(contents(whole).values()) == sorted([*SHOP.values(), b"other"]) and b"shop" not in whole.disk.files


def test_a_link_may_take_the_old_name() -> None:
    world = shop(UNANCHORED, "")
    partial, whole = world.hosts
    world.rename(partial, b"shop", b"store")
    partial.disk.symlink(b"shop", b"store", world.now)
    check(world, STORE, b"shop/media")
    assert whole.disk.files[b"shop"].kind is partial.disk.files[b"shop"].kind is Kind.LINK


def test_the_old_name_is_free_for_other_files_afterwards() -> None:
    world = shop(UNANCHORED, "", "")
    world.rename(world.hosts[0], b"shop", b"store")
    settle(world)
    world.write(world.hosts[1], b"shop/media/film", b"another")
    check(world, STORE | {b"shop/media/film": b"another"}, b"shop/sub")


def test_a_host_that_excludes_the_new_name_loses_no_edit() -> None:
    world = shop(UNANCHORED, "/store/media/", "")
    partial, other, whole = world.hosts
    world.kill(whole)
    world.write(other, b"shop/media/film", b"edited")
    world.rename(partial, b"shop", b"store")
    settle(world)
    assert contents(other)[b"shop/media/film"] == b"edited"
    world.start(whole)
    settle(world)
    assert b"edited" in contents(whole).values()


def test_an_old_name_that_stays_for_an_edit_keeps_its_mode() -> None:
    world = shop(UNANCHORED, "")
    partial, whole = world.hosts
    world.touch(whole, whole.disk.chmod(b"shop", 0o750))
    settle(world)
    modes = set[int]()
    world.observer = lambda host, _: modes.update(node.mode for node in [host.disk.files.get(b"shop")] if node)
    cut_off(world, whole)
    world.write(whole, b"shop/code", b"edited")
    world.rename(partial, b"shop", b"store")
    world.run(SECOND)
    world.segment.heal()
    check(world, STORE | {b"shop/code": b"edited"}, b"shop/media")
    assert modes == {0o750}


def test_a_large_part_moves_in_several_commits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(followed_renames, "MAX_RENAMED", 3)
    world = shop(UNANCHORED, "", "")
    world.rename(world.hosts[0], b"shop", b"store")
    check(world, STORE)


@pytest.mark.parametrize("mode", [0o700, 0o755], ids=["still closed", "opened"])
@pytest.mark.parametrize("closed", [b"shop", b"shop/sub"])
def test_a_rename_shows_no_excluded_file_to_more_users(closed: bytes, mode: int) -> None:
    world = shop(UNANCHORED, "")
    partial, whole = world.hosts
    world.touch(whole, whole.disk.chmod(closed, 0o700))
    settle(world)
    world.rename(partial, b"shop/sub", b"public")
    partial.disk.files[b"public"] = replace(partial.disk.files[b"public"], mode=mode)
    check(world, moved(SHOP, b"shop/sub", b"public"), b"shop/sub")
    assert whole.disk.files[b"public/b.iso"].mode == (0o644 if mode == 0o700 else 0o600)
    assert whole.disk.files[b"public/notes"].mode == 0o644
