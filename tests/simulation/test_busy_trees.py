"""A tree that never rests, because all hosts write logs and their disks are slow, still gets what a host has missed."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest

from l2sync.frames import Entries
from l2sync.modtree import unpack_entry
from l2sync.node.api import Commit, Committed, Prepare
from tests.rig.world import MS, SECOND, Host, World

from .test_order import FILES, cluster, current, deploy, files_in
from .test_world import settled

LARGE = 70_000
"""A batch with a file of this size isn't small: the disk stages it before the origin commits."""


class Busy:
    """Three hosts that each rewrite a log of ``size`` bytes. At every step, each link leads to a whole release."""

    def __init__(self, size: int, seed: int = 1) -> None:
        self.world, self._size = cluster(seed), size
        self.world.run(3 * SECOND)
        self.most_batches = 0
        self._free_at = dict.fromkeys(range(3), 0)
        self.world.observer = self._queue_at_disk
        self.run(3)

    def _queue_at_disk(self, host: Host, what: object) -> None:
        """A disk stages or commits one batch at a time."""
        host.slow = 0
        if isinstance(what, Committed):
            assert_whole(self.world)
            self.most_batches = max(self.most_batches, len(host.node.components.incoming_batches.batches))
        if isinstance(what, (Prepare, Commit)):
            self._free_at[host.number] = max(self._free_at[host.number], self.world.now) + 80 * MS
            host.slow = self._free_at[host.number] - self.world.now

    def run(self, seconds: int, until: Callable[[], bool] = lambda: False, uploads: bool = False) -> bool:
        world = self.world
        for _ in range(5 * seconds):
            for host in world.running():
                world.write(host, b"log%d" % host.number, b"x" * self._size + b"%d" % world.now)
                if uploads:
                    world.write(host, b"upload%d-%d" % (host.number, world.now), b"%d" % world.now)
            if world.run(200 * MS, until):
                return True
        return False


def assert_whole(world: World) -> None:
    for host in world.hosts:
        assert files_in(host, current(host)) == FILES, f"{host.name} serves a part of {current(host)}"


def pass_over_once(host: Host, path: bytes, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Let a host have no room for the next batch with this path. Returns a list that gets its number."""
    incoming, passed = host.node.components.incoming_batches, []
    take = incoming.entries

    def entries(peer, key, shared, message: Entries, now) -> None:
        with monkeypatch.context() as patch:
            if not passed and any(path in blob and unpack_entry(blob)[0].path == path for blob in message.entries):
                passed.append(key[1])
                patch.setattr("l2sync.node.receive.incoming_batches._MOST_BATCHES_PER_PEER", 0)
            take(peer, key, shared, message, now)

    monkeypatch.setattr(incoming, "entries", entries)
    return passed


@pytest.mark.slow
@pytest.mark.deep
@pytest.mark.parametrize("size", [100, LARGE])
@pytest.mark.parametrize(("fault", "number"), [("passed over", 2), ("restart", 0), ("cut", 2)])
def test_a_missed_deployment_arrives_while_logs_grow(size, fault, number, monkeypatch) -> None:
    busy = Busy(size)
    world = busy.world
    origin, late = world.hosts[1], world.hosts[number]
    if fault == "restart":
        world.kill(late)
    elif fault == "cut":
        world.segment.partition([late.port])
    else:
        pass_over_once(late, b"current", monkeypatch)
    deploy(world, origin, 2)
    busy.run(6)
    world.delete(origin, b"releases/1/0/f0")
    if fault == "restart":
        world.start(late)
    world.segment.heal()
    assert busy.run(60, lambda: current(late) == b"releases/2" and b"releases/1/0/f0" not in late.disk.files)


@pytest.mark.slow
@pytest.mark.parametrize("size", [100, pytest.param(LARGE, marks=pytest.mark.deep)])
def test_a_failed_path_is_tried_again_while_logs_grow(size: int) -> None:
    busy = Busy(size)
    origin, _, late = busy.world.hosts
    incoming = late.node.components.incoming_batches
    busy.world.write(origin, b"a/b/upload", Random(1).randbytes(30_000))

    def fail() -> bool:
        found = [one for one in incoming.batches.values() if any(e.path == b"a/b/upload" for e in one.relevant)]
        for batch in found:
            batch.failed[b"a/b/upload"] = "Input/output error"
        return bool(found)

    assert busy.run(10, fail)
    assert busy.run(30, lambda: b"a/b/upload" in late.node.ctx.trees["www"].pending.faults())
    assert busy.run(60, lambda: b"a/b/upload" in late.disk.files)


@pytest.mark.deep
@pytest.mark.slow
@pytest.mark.parametrize("size", [100, LARGE])
def test_the_backlog_of_a_slow_disk_is_bounded(size: int) -> None:
    busy = Busy(size)
    busy.run(15, uploads=True)
    assert busy.most_batches < 45
    settled(busy.world)
    assert busy.world.same()


@pytest.mark.slow
def test_a_deletion_waits_for_a_link_that_was_passed_over(monkeypatch) -> None:
    world = cluster()
    origin, _, late = world.hosts
    world.run(3 * SECOND)
    passed = pass_over_once(late, b"current", monkeypatch)
    deploy(world, origin, 2)
    assert world.run(SECOND, lambda: current(world.hosts[1]) == b"releases/2") and passed
    world.delete(origin, b"releases/1/0/f0")
    assert world.run(10 * SECOND, lambda: assert_whole(world) or world.same())


@pytest.mark.slow
def test_a_deletion_waits_for_a_link_that_waits_for_content() -> None:
    world = cluster()
    origin, other, late = world.hosts
    world.run(3 * SECOND)
    world.observer = lambda host, what: setattr(host, "slow", 8 * SECOND * (host is late and is_film(what)))

    def is_film(what: object) -> bool:
        return isinstance(what, Prepare) and any(entry.path == b"film" for entry in what.entries)

    world.write(origin, b"film", Random(1).randbytes(LARGE))
    deploy(world, origin, 2)
    assert world.run(7 * SECOND, lambda: current(other) == b"releases/2")
    world.delete(origin, b"releases/1/0/f0")
    assert world.run(20 * SECOND, lambda: assert_whole(world) or world.same())


@pytest.mark.slow
def test_a_flood_of_batches_that_form_no_group_is_slowed_down_and_none_is_passed_over() -> None:
    busy = Busy(100)
    world = busy.world
    for number in range(250):
        world.write(world.hosts[0], b"uploads/%d/file" % number, b"%d" % number)
        world.run(20 * MS)
    settled(world)
    assert not any(host.node.ctx.counters["batches_refused"] for host in world.hosts)


def test_versions_of_a_log_form_a_group_although_each_repeats_its_closed_directory() -> None:
    world = cluster()
    origin, _, late = world.hosts
    world.write(origin, b"logs/access", b"")
    settled(world)
    commits = []
    world.observer = lambda host, what: host is late and isinstance(what, Commit) and commits.append(what)
    late.slow = SECOND
    world.touch(origin, origin.disk.chmod(b"logs", 0o700))
    for number in range(10):
        world.run(50 * MS)
        world.write(origin, b"logs/access", b"%d" % number)
    settled(world)
    assert world.same() and len(commits) <= 3


def test_versions_of_a_log_do_not_queue_up_for_its_lock_in_the_express_lane() -> None:
    world = cluster()
    origin, _, late = world.hosts
    late.slow = SECOND
    for number in range(20):
        world.write(origin, b"log", b"x" * LARGE + b"%d" % number)
        world.run(40 * MS)
    assert origin.node.outgoing_batches.pending(origin.node.ctx.trees["www"]) == 3  # two batches, and the next version
    world.write(origin, b"note", b"small")
    assert world.run(100 * MS, lambda: b"note" in world.hosts[1].disk.files)
    late.slow = 0
    settled(world)
    assert world.same()
