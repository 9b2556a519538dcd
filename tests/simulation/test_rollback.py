"""A host is rolled back to a snapshot, and saves before it hears its peers: no write replaces one that it never saw."""

from __future__ import annotations

import pytest

from l2sync.modtree.version import MOST_DOTS
from tests.rig.world import MS, SECOND

from .rollbacks import cluster, converged, roll_back, save
from .test_world import contents, settled


def cut_off_after_a_rollback(memory):
    """A cluster, and its host that has lost the save "reached all" and hears no peer."""
    world = cluster()
    host = world.hosts[0]
    snapshot = host.snapshot()
    save(world, host, b"index.html", b"reached all")
    settled(world)
    world.segment.partition([host.port])
    roll_back(world, host, snapshot, memory)
    return world, host


@pytest.mark.sampled
@pytest.mark.parametrize("memory", [False, True], ids=["disk", "memory"])
@pytest.mark.parametrize("saves", [1, 3, 30])
@pytest.mark.parametrize("offline_s", [0, 1, 20])
def test_saves_after_a_rollback_replace_no_save_that_was_rolled_back(memory, saves, offline_s):
    world, host = cut_off_after_a_rollback(memory)
    for number in range(saves):
        save(world, host, b"index.html", b"after %d" % number)
    world.run(offline_s * SECOND)
    world.segment.heal()
    assert converged(world) == [b"after %d" % (saves - 1), b"reached all"]


@pytest.mark.sampled
@pytest.mark.parametrize("memory", [False, True], ids=["disk", "memory"])
@pytest.mark.parametrize("seed", range(3))
def test_a_save_after_a_rollback_is_not_replaced_by_many_that_were_rolled_back(memory, seed):
    world = cluster(2, seed)
    host = world.hosts[0]
    snapshot = host.snapshot()
    for number in range(10):
        save(world, host, b"index.html", b"before %d" % number)
    settled(world)
    roll_back(world, host, snapshot, memory)
    save(world, host, b"index.html", b"after")
    assert converged(world) == [b"after", b"before 9"]


@pytest.mark.sampled
@pytest.mark.parametrize("size", [10, 100_000], ids=["few frames", "its serials overtake those rolled back"])
@pytest.mark.parametrize("seed", range(3))
def test_a_memory_rollback_that_no_peer_notices_loses_nothing(size, seed):
    world = cluster(3, seed)
    host = world.hosts[0]
    snapshot = host.snapshot()
    save(world, host, b"index.html", b"reached all")
    roll_back(world, host, snapshot, memory=True)
    for number in range(10):
        save(world, host, b"index.html", b"%d" % number * size)
    assert converged(world) == [b"9" * size, b"reached all"]


@pytest.mark.system
@pytest.mark.parametrize("memory", [False, True], ids=["disk", "memory"])
def test_the_only_peer_that_has_the_lost_save_may_return_much_later(memory):
    world = cluster(3)
    host, confirmer, other = world.hosts
    world.kill(other)
    world.run(5 * SECOND)
    snapshot = host.snapshot()
    save(world, host, b"index.html", b"reached one")
    settled(world)
    world.kill(confirmer)
    roll_back(world, host, snapshot, memory)
    world.start(other)
    for number in range(20):
        save(world, host, b"index.html", b"after %d" % number)
    assert converged(world) == [b"after 19"]
    world.start(confirmer)
    assert converged(world) == [b"after 19", b"reached one"]


@pytest.mark.sampled
@pytest.mark.parametrize("memory", [False, True], ids=["disk", "memory"])
@pytest.mark.parametrize(("before", "after"), [(1, 3), (3, 1), (2, 2)])
def test_a_snapshot_of_a_host_that_is_cut_off(memory, before, after):
    world = cluster()
    host = world.hosts[0]
    world.segment.partition([host.port])
    world.run(10 * SECOND)
    save(world, host, b"index.html", b"in the snapshot")
    snapshot = host.snapshot()
    for number in range(before):
        save(world, host, b"index.html", b"before %d" % number)
    world.segment.heal()
    converged(world)
    world.segment.partition([host.port])
    roll_back(world, host, snapshot, memory)
    for number in range(after):
        save(world, host, b"index.html", b"after %d" % number)
    world.run(10 * SECOND)
    world.segment.heal()
    assert converged(world) == [b"after %d" % (after - 1), b"before %d" % (before - 1)]


@pytest.mark.sampled
@pytest.mark.parametrize("end", ["clock jump", "shutdown", "kill", "error", "error and kill"])
@pytest.mark.parametrize("alone", [False, True], ids=["with a confirmer", "alone in the snapshot"])
@pytest.mark.parametrize(("before", "after"), [(1, 3), (3, 1), (2, 2)])
def test_saves_after_a_memory_rollback_outlast_the_end_of_the_session(end, alone, before, after):
    world = cluster()
    host = world.hosts[0]
    if alone:
        world.segment.partition([host.port])
        world.run(10 * SECOND)
        save(world, host, b"index.html", b"in the snapshot")
    snapshot = host.snapshot()
    for number in range(before):
        save(world, host, b"index.html", b"before %d" % number)
    world.segment.heal()
    converged(world)
    world.segment.partition([host.port])
    roll_back(world, host, snapshot, memory=True)
    for number in range(after):
        save(world, host, b"index.html", b"after %d" % number)
    if end == "clock jump":
        host.node.resumed("the time was set", world.now)
    elif end == "shutdown":
        host.node.leave(world.now)
    elif end != "kill":
        assert host.node.break_off(RuntimeError("a bug"), world.now, host.disk.name)
    world.carry_out(host)
    if end != "error":
        world.kill(host)
        world.start(host)
    world.run(10 * SECOND)
    world.report(host, host.disk.scan(None))  # as the agent does when it has read the index again
    world.segment.heal()
    assert converged(world) == [b"after %d" % (after - 1), b"before %d" % (before - 1)]


@pytest.mark.sampled
@pytest.mark.parametrize("delay_us", range(5000, 9000, 100))
def test_a_save_that_a_peer_has_deleted_does_not_return_with_its_killed_author(delay_us):
    world = cluster()
    host, peer = world.hosts
    world.write(host, b"job", b"done once")
    world.run(delay_us * 1000)
    world.kill(host)
    world.run(15 * SECOND)
    arrived = b"job" in contents(peer)
    if arrived:
        world.delete(peer, b"job")
        world.run(SECOND)
    world.start(host)
    assert converged(world) == [b"done once"] * (not arrived) + [b"edit 2"]


@pytest.mark.parametrize("alone", [False, True])
def test_a_snapshot_of_a_running_host_revives_nothing(alone):
    world = cluster()
    host = world.hosts[0]
    if alone:
        world.segment.partition([host.port])
        world.run(10 * SECOND)
    for number in range(3):
        save(world, host, b"index.html", b"in the snapshot %d" % number)
        save(world, host, b"obsolete", b"version %d" % number)
    snapshot = host.snapshot()
    save(world, host, b"index.html", b"newest")
    world.delete(host, b"obsolete")
    world.run(SECOND)
    world.segment.heal()
    converged(world)
    roll_back(world, host, snapshot, memory=False)
    assert converged(world) == [b"newest"]


@pytest.mark.parametrize("memory", [False, True], ids=["disk", "memory"])
def test_a_deletion_after_a_rollback_does_not_beat_the_save_that_was_rolled_back(memory):
    world, host = cut_off_after_a_rollback(memory)
    save(world, host, b"index.html", b"after")
    world.delete(host, b"index.html")
    world.run(10 * SECOND)
    world.segment.heal()
    assert converged(world) == [b"reached all"]


@pytest.mark.parametrize("memory", [False, True], ids=["disk", "memory"])
def test_a_rollback_without_saves_undoes_nothing_and_is_logged(memory):
    world = cluster()
    host = world.hosts[0]
    save(world, host, b"obsolete", b"deleted later")
    snapshot = host.snapshot()
    save(world, host, b"index.html", b"reached all")
    world.delete(host, b"obsolete")
    world.run(30 * SECOND)
    roll_back(world, host, snapshot, memory)
    assert converged(world) == [b"reached all"]
    assert any(note.event == "index_rolled_back" for note in host.notes)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(8))
def test_a_busy_file_gets_no_conflict_copy_from_partitions_and_restarts(seed):
    world = cluster(2 + seed % 2, seed)
    host, line = world.hosts[0], 0
    for _ in range(4):
        for step in ("cut", "heal", world.rng.choice(("restart", "restart peer"))):
            for _ in range(world.rng.choice((1, 3, 8))):
                line += 1
                world.write(host, b"index.html", b"line %d" % line)
                world.run(world.rng.choice((5 * MS + 600_000, 6 * MS, 700 * MS)))
            if step == "cut":
                world.segment.partition([host.port])
            elif step == "heal":
                world.segment.heal()
            else:
                restarted = world.hosts[step == "restart peer"]
                world.kill(restarted)
                world.start(restarted)
    assert converged(world) == [b"line %d" % line]
    assert not any(note.event == "index_rolled_back" for one in world.hosts for note in one.notes)


def test_a_peer_that_replies_late_does_not_starve_a_busy_file():
    world = cluster()
    host, slow = world.hosts
    slow.slow = 7 * SECOND
    for number in range(40):
        world.write(host, b"index.html", b"%d" % number * 100_000)
        world.run(SECOND)
    assert contents(slow)[b"index.html"] != b"edit 2"


def test_vectors_do_not_grow_while_the_hosts_stay_online():
    world = cluster(3)
    host = world.hosts[0]
    before = len(host.disk.index[b"index.html"].version.dots)
    for number in range(50):
        save(world, host, b"index.html", b"%d" % number)
        if number % 10 == 0:
            world.kill(world.hosts[2])
            world.run(5 * SECOND)
            world.start(world.hosts[2])
    assert len(host.disk.index[b"index.html"].version.dots) == before


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(3))
def test_a_peer_that_is_met_just_after_a_memory_rollback_is_no_confirmer(seed):
    world = cluster(3, seed)
    host, confirmer, other = world.hosts
    world.kill(other)
    world.run(5 * SECOND)
    save(world, host, b"missed", b"the other host asks for this")
    snapshot = host.snapshot()
    save(world, host, b"index.html", b"reached one")
    settled(world)
    world.kill(confirmer)
    # The other host replies while the confirmer still counts as online
    world.start(other)
    roll_back(world, host, snapshot, memory=True)
    assert converged(world) == [b"edit 2", b"the other host asks for this"]
    for number in range(3):
        save(world, host, b"index.html", b"after %d" % number)
    world.start(confirmer)
    assert converged(world) == [b"after 2", b"reached one", b"the other host asks for this"]


@pytest.mark.system
def test_a_job_that_rewrites_many_files_while_a_peer_is_away_leaves_no_conflict_copy():
    world = cluster()
    host, away = world.hosts
    paths = [b"index.html", b"a", b"b", b"c", b"obsolete"]

    def rewrite(number):
        for path in paths:
            host.disk.write(path, b"run %d" % number, world.now)
        world.touch(host, *paths)
        world.run(20 * MS)

    rewrite(0)
    settled(world)
    world.kill(away)
    world.run(5 * SECOND)
    for number in range(1, MOST_DOTS + 10):
        rewrite(number)
    world.delete(host, b"obsolete")
    world.run(SECOND)
    world.start(away)
    assert converged(world) == [b"run %d" % number] * 4
