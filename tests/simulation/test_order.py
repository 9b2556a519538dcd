"""A link or a rename becomes visible only after all that was complete on its origin when it was made."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from l2sync.modtree import Kind, tree_path
from l2sync.node.api import LockRequest, UnlockRequest
from l2sync.node.order.catch_up_responder import CatchUpResponder
from tests.rig.simulated_segment import Rules
from tests.rig.world import MS, SECOND, Host, World

from .test_segments import Segments
from .test_world import contents, settled, started

FILES = 20


def with_small_batches(world: World) -> World:
    for host in world.running():
        host.node.ctx.settings = replace(host.node.ctx.settings, batch_entries=4, batch_bytes=25_000)
    return world


def cluster(seed: int = 1, loss: float = 0.0) -> World:
    world = with_small_batches(started(3, seed, Rules(rate=50_000_000, loss=loss)))
    deploy(world, world.hosts[0], 1)
    settled(world)
    return world


def write_release(world: World, host: Host, place: bytes) -> None:
    for i in range(FILES):
        host.disk.write(b"%s/%d/f%d" % (place, i % 4, i), Random(place + b"%d" % i).randbytes(2000), world.now)
    world.touch(host, tree_path(place))


def deploy(world: World, host: Host, number: int) -> None:
    write_release(world, host, b"releases/%d" % number)
    world.symlink(host, b"current", b"releases/%d" % number)


def files_in(host: Host, place: bytes) -> int:
    below = place + b"/"
    return sum(path.startswith(below) and node.kind is Kind.FILE for path, node in host.disk.files.items())


def current(host: Host) -> bytes:
    return host.disk.files[b"current"].target


def serves_whole_releases(world: World, last: bytes, seconds: int = 60) -> None:
    """Run until all hosts are in sync with this release. At every step, each link leads to a whole one."""

    def switched() -> bool:
        for host in world.hosts:
            assert files_in(host, current(host)) == FILES, f"{host.name} serves a part of {current(host)}"
        return all(current(host) == last for host in world.hosts) and world.same()

    assert world.run(seconds * SECOND, switched)
    settled(world)
    assert not [note for host in world.hosts for note in host.notes if note.event == "peer_failed"]


@pytest.mark.system
@pytest.mark.parametrize("loss", [0.0, 0.1])
def test_a_link_follows_its_release(loss: float) -> None:
    world = cluster(loss=loss)
    deploy(world, world.hosts[0], 2)
    serves_whole_releases(world, b"releases/2")


def test_the_old_release_stays_until_the_link_has_left_it() -> None:
    world = cluster()
    deploy(world, world.hosts[0], 2)
    world.run(MS)
    world.delete(world.hosts[0], b"releases/1/0")
    serves_whole_releases(world, b"releases/2")


def test_a_host_with_a_slow_port_switches_later() -> None:
    world = cluster()
    world.segment.set_port(world.hosts[2].port, rate=1_000_000)
    deploy(world, world.hosts[0], 2)
    serves_whole_releases(world, b"releases/2")


@pytest.mark.parametrize("origin_stays", [pytest.param(True, marks=pytest.mark.system), False])
def test_a_host_that_returns_switches_when_it_has_the_release(origin_stays: bool) -> None:
    world = cluster()
    origin, _, away = world.hosts
    world.kill(away)
    deploy(world, origin, 2)
    world.run(MS)
    world.delete(origin, b"releases/1/0")
    settled(world)
    if not origin_stays:
        world.kill(origin)
    world.start(away)
    serves_whole_releases(world, b"releases/2")


def test_a_host_that_is_catching_up_takes_no_new_link_before_its_time() -> None:
    world = cluster()
    origin, _, away = world.hosts
    world.kill(away)
    write_release(world, origin, b"releases/2")
    settled(world)
    world.start(away)
    assert world.run(10 * SECOND, lambda: files_in(away, b"releases/2") > 0)
    world.symlink(origin, b"current", b"releases/2")
    serves_whole_releases(world, b"releases/2")


@pytest.mark.deep
def test_a_host_that_returns_switches_although_a_log_keeps_the_trees_apart() -> None:
    world = cluster()
    origin, _, away = world.hosts
    world.kill(away)
    deploy(world, origin, 2)
    settled(world)
    world.start(away)
    for line in range(70):
        if current(away) == b"releases/2":
            break
        world.write(origin, b"log", b"x" * line)
        world.run(100 * MS)
        assert files_in(away, current(away)) == FILES
    assert current(away) == b"releases/2"


def test_a_link_follows_what_another_host_has_built() -> None:
    world = cluster()
    builder, deployer, slow = world.hosts
    slow.slow = 300 * MS
    write_release(world, builder, b"releases/2")
    assert world.run(60 * SECOND, lambda: files_in(deployer, b"releases/2") == FILES)
    world.symlink(deployer, b"current", b"releases/2")
    serves_whole_releases(world, b"releases/2")


@pytest.mark.parametrize("compared_s_ago", [1, pytest.param(30, marks=pytest.mark.system)])
def test_a_link_follows_another_hosts_rename_that_was_deferred(
    monkeypatch: pytest.MonkeyPatch, compared_s_ago: int
) -> None:
    world = cluster()
    builder, deployer, behind = world.hosts
    state = behind.node.ctx.trees["www"].caught_up
    write_release(world, builder, b"stage")
    settled(world)
    state.missed(world.now)
    world.symlink(deployer, b"first", b"nothing")
    assert world.run(5 * SECOND, lambda: b"first" in behind.disk.files)
    world.run(compared_s_ago * SECOND)
    compare = CatchUpResponder.compare  # the builder replies late
    monkeypatch.setattr(
        CatchUpResponder, "compare", lambda one, *more: one.ctx is builder.node.ctx or compare(one, *more)
    )
    state.forget(builder.node.ctx.cluster.session)
    state.missed_at = world.now
    world.rename(builder, b"stage", b"live")
    assert world.run(SECOND, lambda: b"live" in deployer.disk.files)
    assert b"live" not in behind.disk.files
    world.symlink(deployer, b"current", b"live")
    assert world.run(5 * SECOND, lambda: current(behind) == b"live")
    assert files_in(behind, b"live") == FILES


@pytest.mark.parametrize("has_to_compare", [False, True])
def test_a_link_follows_a_batch_that_was_under_way_when_a_host_returned(has_to_compare: bool) -> None:
    world = started(3)
    builder, deployer, away = world.hosts
    world.kill(away)
    world.run(5 * SECOND)
    world.submit(deployer, LockRequest(1, "www", (tree_path(b"film"),)))
    assert world.run(SECOND, lambda: 1 in deployer.answers)
    world.write(builder, b"film", b"waits for the lock")
    world.run(SECOND)
    world.start(away)
    assert world.run(5 * SECOND, world.joined)
    if has_to_compare:
        world.symlink(deployer, b"first", b"nothing")
        assert world.run(5 * SECOND, lambda: b"first" in away.disk.files)
    world.run(4 * SECOND)
    world.submit(deployer, UnlockRequest(2, 1))
    assert world.run(SECOND, lambda: b"film" in deployer.disk.files)
    world.symlink(deployer, b"latest", b"film")
    assert world.run(5 * SECOND, lambda: b"latest" in away.disk.files)
    assert b"film" in away.disk.files


@pytest.mark.deep
def test_a_link_follows_its_release_across_segments() -> None:
    world = with_small_batches(Segments(rate=1_000_000))
    deploy(world, world.hosts[0], 1)
    settled(world)
    deploy(world, world.hosts[0], 2)
    serves_whole_releases(world, b"releases/2")


@pytest.mark.parametrize("locked", [b"", b"current", b"releases"])
@pytest.mark.parametrize("holder", [pytest.param(0, marks=pytest.mark.system), 1])
def test_a_link_follows_its_release_under_a_lock(locked: bytes, holder: int) -> None:
    world = cluster()
    host = world.hosts[holder]
    world.submit(host, LockRequest(1, "www", (tree_path(locked),)))
    assert world.run(SECOND, lambda: 1 in host.answers)
    deploy(world, world.hosts[0], 2)
    if holder:
        assert not world.run(3 * SECOND, lambda: current(world.hosts[2]) == b"releases/2")
        world.submit(host, UnlockRequest(2, 1))
    serves_whole_releases(world, b"releases/2")


@pytest.mark.deep
def test_a_link_waits_where_a_file_of_its_target_cannot_be_made() -> None:
    world = cluster()
    full = world.hosts[2]
    full.disk.cannot_apply[tree_path(b"releases/2/1/f1")] = "No space left on device"
    deploy(world, world.hosts[0], 2)
    world.run(8 * SECOND)
    assert (current(world.hosts[1]), current(full)) == (b"releases/2", b"releases/1")
    full.disk.cannot_apply.clear()
    settled(world, 90)


@pytest.mark.system
@pytest.mark.parametrize("returns", [False, True])
def test_a_renamed_file_follows_what_it_lists(returns: bool) -> None:
    world = cluster()
    origin, _, other = world.hosts
    if returns:
        world.kill(other)
    write_release(world, origin, b"pool")
    origin.disk.write(b"Index.tmp", b"the pool's files", world.now)
    world.rename(origin, b"Index.tmp", b"Index")
    if returns:
        settled(world)
        world.start(other)
    assert world.run(30 * SECOND, lambda: b"Index" in contents(other))
    assert files_in(other, b"pool") == FILES


@pytest.mark.parametrize("returns", [False, True])
def test_a_renamed_directory_appears_whole(returns: bool) -> None:
    world = cluster()
    origin, _, other = world.hosts
    write_release(world, origin, b"stage")
    world.run(10 * MS)
    if returns:
        world.kill(other)
    world.rename(origin, b"stage", b"live")
    if returns:
        settled(world)
        world.start(other)
    assert world.run(30 * SECOND, lambda: b"live" in other.disk.files)
    assert files_in(other, b"live") == FILES
    settled(world)


@pytest.mark.system
def test_a_rename_does_not_hide_that_the_index_was_rolled_back() -> None:
    world = cluster()
    host = world.hosts[0]
    backup = dict(host.disk.index), dict(host.disk.files), host.disk.counter
    world.write(host, b"later", b"written after the backup")
    settled(world)
    world.kill(host)
    host.disk.index, host.disk.files, host.disk.counter = backup
    host.disk.rename(b"releases/1/0/f0", b"moved")
    world.start(host)
    settled(world)
    assert any(note.event == "index_rolled_back" for note in host.notes)
