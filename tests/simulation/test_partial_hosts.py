"""Hosts that exclude paths: they neither get nor delete them, and all trees come to rest."""

from __future__ import annotations

from random import Random

import pytest

from l2sync.base.time_units import DAY_S
from l2sync.frames import ALL_FEATURES, Verdict
from l2sync.frames.ping_extensions import PARTIAL_TREES
from l2sync.modtree.exclude_rules import ExcludeRules
from l2sync.node.api import DecideRequest, FlushRequest, UndoRequest, WhyRequest
from tests.rig.world import SECOND, Host, World

from .test_world import contents

FILM = b"site/media/film"
PART = {b"site/index": b"index", b"logs/today": b"log"}
WHOLE = PART | {FILM: b"film"}


def work(world: World) -> list[tuple[int, int]]:
    return [(host.node.ctx.counters["comparisons"], host.node.trees["www"].tree.changes) for host in world.running()]


def at_rest(world: World) -> None:
    """Run until all say that they are in sync, and check that they then do nothing more."""
    world.run(SECOND)
    assert world.run(40 * SECOND, world.in_sync), [host.node.status(world.now).reasons for host in world.running()]
    before = work(world)
    world.run(4 * SECOND)
    assert work(world) == before and world.in_sync()


def world_of(*excludes: str, wall: int | None = None) -> World:
    world = World(len(excludes))
    for path, data in WHOLE.items():
        world.hosts[0].disk.write(path, data, 5)
    for host, patterns in zip(world.hosts, excludes, strict=True):
        host.disk.exclude, host.wall = ExcludeRules(patterns.split()), wall
    world.start()
    at_rest(world)
    return world


def with_private_directory_replaced(pause: int) -> World:
    world = world_of("", "media/")
    whole, partial = world.hosts
    world.touch(whole, whole.disk.chmod(b"site", 0o700))
    at_rest(world)
    world.rename(partial, b"site/index", b"old/index")
    world.delete(partial, b"site")
    world.run(pause)
    world.touch(partial, partial.disk.mkdir(b"site", world.now))
    world.run(10 * SECOND)
    return world


def frames_during(world: World, host: Host, path: bytes, data: bytes) -> int:
    before = host.node.cluster.cluster_state.serial
    world.write(host, path, data)
    at_rest(world)
    return host.node.cluster.cluster_state.serial - before


def test_excluded_paths_travel_in_neither_direction() -> None:
    world = world_of("", "media/", "")
    first, partial, third = world.hosts
    assert contents(partial) == PART and b"site/media" not in partial.disk.files
    world.write(partial, FILM, b"local")
    at_rest(world)
    world.delete(partial, b"site/media")
    world.write(partial, b"new", b"new")
    at_rest(world)
    assert contents(first) == contents(third) == WHOLE | {b"new": b"new"}


def test_content_that_nobody_wants_is_not_sent() -> None:
    world, data = world_of("", "media/"), Random(1).randbytes(300_000)
    assert frames_during(world, world.hosts[0], FILM, data) < 30
    assert frames_during(world, world.hosts[0], b"wanted", data) > 200


def test_a_patch_of_an_excluded_file_holds_up_no_other() -> None:
    world, data = world_of("", "media/", ""), Random(1).randbytes(3_000_000)
    for end in (b"1", b"2"):
        world.write(world.hosts[0], FILM, data + end)
        at_rest(world)
    assert not world.hosts[1].node.ctx.counters["batches_without_base"]


def test_moves_across_the_boundary() -> None:
    world = world_of("", "media/")
    whole, partial = world.hosts
    world.rename(whole, FILM, b"film")
    world.rename(whole, b"site/index", b"site/media/index")
    at_rest(world)
    assert contents(partial) == {b"film": b"film", b"logs/today": b"log"}
    assert contents(whole) == contents(partial) | {b"site/media/index": b"index"}


@pytest.mark.parametrize("how", ["delete", "replace"])
def test_a_parent_that_goes_on_the_partial_host_stays_for_excluded_files(how: str) -> None:
    world = world_of("", "media/", "")
    first, partial, third = world.hosts
    world.delete(partial, b"site")
    if how == "replace":
        world.write(partial, b"site", b"a file")
    at_rest(world)
    assert b"site" not in partial.disk.files
    assert contents(first) == contents(third) == contents(partial) | {FILM: b"film"}
    assert (b"a file" in contents(first).values()) == (how == "replace")


def test_a_lingering_parent_outlasts_its_tombstone() -> None:
    world = world_of("", "media/", wall=1_700_000_000)
    world.delete(world.hosts[1], b"site")
    for _ in range(3):
        at_rest(world)
        for host in world.hosts:
            host.wall += 50 * DAY_S
        world.run(5 * SECOND)
    at_rest(world)
    assert contents(world.hosts[0])[FILM] == b"film" and b"site/index" not in world.hosts[0].disk.index


def test_hosts_with_different_parts_catch_up_with_each_other() -> None:
    world = world_of("", "media/", "logs/")
    whole, one, other = world.hosts
    world.kill(whole)
    world.segment.partition([one.port], [other.port])
    world.run(15 * SECOND)
    for host, path in ((one, b"logs/new"), (other, b"site/media/new"), (one, b"both"), (other, b"both")):
        world.write(host, path, host.name.encode())
    world.run(SECOND)
    world.segment.heal()
    at_rest(world)
    assert len(contents(one).items() & contents(other).items()) == 3  # with a conflict copy
    world.start(whole)
    at_rest(world)
    assert contents(whole) == contents(one) | contents(other) and len(contents(whole)) == 7


def test_a_new_whole_host_meets_only_a_partial_one() -> None:
    world = world_of("", "media/")
    first, new = world.hosts[0], world.add()
    world.write(first, FILM, b"written")
    at_rest(world)
    world.kill(first)
    world.run(15 * SECOND)
    new.disk.write(FILM, b"found", 2 * world.now)
    world.start(new)
    at_rest(world)
    assert contents(new) == PART | {FILM: b"found"}
    world.start(first)
    at_rest(world)
    assert contents(first) == contents(new) and contents(new)[FILM] == b"written"
    assert b"found" in contents(new).values()


@pytest.mark.parametrize("losers", [(0,), (1,), (0, 2)])
def test_a_lost_index_deletes_nothing(losers: tuple[int, ...]) -> None:
    world = world_of("", "media/", "")
    for number in losers:
        world.kill(host := world.hosts[number])
        host.disk.lose_state(world.rng.getrandbits(64))
        world.start(host)
    at_rest(world)
    assert list(map(contents, world.hosts)) == [WHOLE, PART, WHOLE]


def test_a_partial_host_does_not_vouch_for_files_after_a_lost_index() -> None:
    world = world_of("", "media/", "")
    first, _, third = world.hosts
    world.kill(third)
    world.delete(first, FILM)
    at_rest(world)
    world.kill(first)
    third.disk.lose_state(77 << 50)
    world.start(third)
    at_rest(world)
    world.start(first)
    assert world.run(30 * SECOND, lambda: third.node.trees["www"].question is not None)
    assert FILM not in contents(first)


@pytest.mark.parametrize("writer", ["online", "away"])
def test_a_partial_host_relays_an_opening_only_while_its_writer_is_away(writer: str) -> None:
    world = world_of("", "media/", "")
    first, _, third = world.hosts
    world.touch(first, first.disk.chmod(b"site", 0o700))
    at_rest(world)
    world.kill(third)
    world.delete(first, FILM)
    world.touch(first, first.disk.chmod(b"site", 0o750))
    at_rest(world)
    if writer == "away":
        world.kill(first)
    first.slow = 2 * SECOND
    world.start(third)
    assert world.run(60 * SECOND, lambda: third.disk.files[b"site"].mode == 0o750)
    assert (FILM in contents(third)) == (writer == "away")
    first.slow = 0
    if writer == "away":
        world.start(first)
    at_rest(world)
    assert FILM not in contents(third) and third.disk.files[b"site/media"].mode == 0o755


@pytest.mark.parametrize("pause", [0, SECOND], ids=["one scan", "two scans"])
def test_a_directory_in_place_of_a_private_one_shows_no_excluded_file(pause: int) -> None:
    world = with_private_directory_replaced(pause)
    at_rest(world)
    whole = world.hosts[0]
    assert [whole.disk.files[path].mode for path in (b"site", b"site/media", FILM)] == [0o755, 0o700, 0o644]
    assert b"old/index" in contents(whole)


@pytest.mark.parametrize("before", [0o700, 0o750], ids=oct)
def test_what_a_partial_host_excludes_is_confined_when_it_opens_the_directory(before: int) -> None:
    world = world_of("", "media/", "")
    first, partial, third = world.hosts
    world.touch(first, first.disk.chmod(b"site", before))
    at_rest(world)
    world.touch(partial, partial.disk.chmod(b"site", 0o755))
    at_rest(world)
    for files in (first.disk.files, third.disk.files):
        modes = [files[path].mode for path in (b"site", b"site/index", b"site/media", FILM)]
        assert modes == [0o755, 0o644, before, 0o644]


@pytest.mark.parametrize("hidden", [b"site/a/media", b"site/a/b/c/key.iso"])
def test_an_opening_confines_what_is_excluded_at_any_depth(hidden: bytes) -> None:
    world = world_of("", "/site/a/media *.iso")
    whole, partial = world.hosts
    world.touch(whole, whole.disk.write(hidden, b"secret", 5), whole.disk.chmod(b"site", 0o700))
    at_rest(world)
    world.touch(partial, partial.disk.chmod(b"site", 0o755))
    at_rest(world)
    assert [whole.disk.files[path].mode for path in (b"site", b"site/a", hidden)] == [0o755, 0o755, 0o600]


def test_a_file_in_place_of_a_private_directory_shows_no_excluded_file() -> None:
    world = world_of("", "media/")
    whole, partial = world.hosts
    world.touch(whole, whole.disk.chmod(b"site", 0o700))
    at_rest(world)
    world.delete(partial, b"site")
    world.write(partial, b"site", b"a file")
    at_rest(world)
    assert whole.disk.files[b"site"].mode == 0o700


def test_a_relayed_link_does_not_overtake_excluded_files() -> None:
    world = world_of("", "media/", "")
    first, _, third = world.hosts
    world.symlink(first, b"current", b"site")
    at_rest(world)
    world.kill(third)
    world.write(first, b"next/media/film", Random(1).randbytes(500_000))
    world.run(SECOND)
    world.symlink(first, b"current", b"next")
    world.run(SECOND)
    world.delete(first, b"site")
    at_rest(world)
    first.slow, old = 2 * SECOND, third.disk.tree()[b"current"]
    world.start(third)
    assert world.run(60 * SECOND, lambda: third.disk.tree()[b"current"] != old or b"site/index" not in third.disk.files)
    assert b"next/media/film" in contents(third)
    at_rest(world)


def test_a_restore_on_a_partial_host_brings_back_excluded_files() -> None:
    world = world_of("", "media/", "", wall=1_700_000_000)
    first, partial, _ = world.hosts
    for number in range(150):
        world.write(first, b"site/%d" % number, b"%d" % number)
    at_rest(world)
    before = contents(first)
    world.submit(first, DecideRequest(1, "www", Verdict.APPROVE, 60))
    world.delete(first, b"site")
    at_rest(world)
    world.submit(partial, DecideRequest(2, "www", Verdict.RESTORE))
    at_rest(world)
    assert contents(first) == before
    assert partial.answers[2].ok and "this host excludes" in partial.answers[2].detail


def test_a_local_change_is_not_undone_while_only_partial_hosts_could_replace_it() -> None:
    world = world_of("", "media/")
    receiver = world.add()
    receiver.disk.direction = "receive"
    world.start(receiver)
    at_rest(world)
    world.kill(world.hosts[0])
    world.write(receiver, FILM, b"local")
    world.run(15 * SECOND)
    world.submit(receiver, UndoRequest(1, "www", b""))
    world.run(SECOND)
    assert contents(receiver)[FILM] == b"local" and not receiver.answers[1].ok


@pytest.mark.parametrize("text", [b"\xff[\n\\\n!", b"*a" * 3000, b"*"], ids=["malformed", "long", "all"])
def test_any_patterns_of_a_peer_leave_the_others_alone(text: bytes) -> None:
    world = world_of("", "")
    faulty = world.add()
    faulty.disk.exclude = ExcludeRules(["media/"])
    faulty.disk.exclude.text = text
    world.start(faulty)
    world.run(5 * SECOND)
    world.write(world.hosts[0], b"new", b"new")
    world.run(5 * SECOND)
    assert contents(world.hosts[1]) == WHOLE | {b"new": b"new"}


def test_a_partial_host_gets_no_position_even_with_an_equal_tree() -> None:
    world = world_of("", "nothing/", "")
    for _ in range(5):
        lag = world.hosts[0].node.components.replication_lag.measure("www", world.now, world.now)
        world.run(SECOND)
    assert list(lag) == ["web2"]
    assert [bool(host.disk.positions) for host in world.hosts] == [True, False, True]


def test_flush_and_why() -> None:
    world = world_of("", "media/")
    world.write(world.hosts[0], FILM, b"again")
    world.run(SECOND // 100)
    for host in world.hosts:
        world.submit(host, FlushRequest(1, None))
        world.submit(host, WhyRequest(2, "www", FILM, SECOND))
        world.run(2 * SECOND)
        why = host.answers[2].data
        assert host.answers[1].ok and why.same_everywhere
        assert {node.name: node.state for node in why.nodes} == {"web0": "same", "web1": "excluded"}


def test_a_partial_host_names_an_agent_that_is_too_old() -> None:
    world = World(2)
    old, partial = world.hosts
    partial.disk.exclude = ExcludeRules(["media/"])
    world.start()
    old.node.ctx.features = ALL_FEATURES ^ PARTIAL_TREES
    world.run(10 * SECOND)
    assert "upgrade l2sync on web0" in " ".join(partial.node.status(world.now).reasons)


@pytest.mark.parametrize("pause", [0, SECOND], ids=["one scan", "two scans"])
@pytest.mark.parametrize("way", ["pattern removed", "relayed by a new host"])
def test_a_partial_host_s_opening_shows_no_excluded_file_later(pause: int, way: str) -> None:
    world = with_private_directory_replaced(pause)
    whole, partial = world.hosts
    world.kill(stopped := partial if way == "pattern removed" else whole)
    if stopped is partial:
        partial.disk.exclude = ExcludeRules([])
    else:
        world.start(world.add())
    world.run(15 * SECOND)
    world.start(stopped)
    world.run(30 * SECOND)
    assert FILM in contents(whole)
    for files in (host.disk.files for host in world.hosts):
        assert FILM not in files or not all(files[path].mode & 0o077 for path in (b"site", b"site/media", FILM))


def test_a_partial_host_opens_a_directory_of_which_it_excludes_nothing() -> None:
    world = world_of("", "media/")
    whole, partial = world.hosts
    for mode in (0o700, 0o755):
        world.touch(partial, partial.disk.chmod(b"logs", mode))
        at_rest(world)
    world.write(whole, b"logs/new", b"new")
    at_rest(world)
    for host in world.hosts:
        assert [host.disk.files[path].mode for path in (b"logs", b"logs/today", b"logs/new")] == [0o755, 0o644, 0o644]
