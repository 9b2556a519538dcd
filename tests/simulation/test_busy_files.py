"""A file that changes or vanishes while it is sent costs the other files of its batch nothing, and does not starve."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from unittest.mock import patch

import pytest

from l2sync.frames import Feature
from l2sync.modtree import Kind, TreePath
from l2sync.node.api import Observed
from tests.rig.simulated_disk import Node, SimDisk
from tests.rig.simulated_segment import Rules
from tests.rig.world import MS, SECOND, Host, World

from .swarm.busy import make_busy
from .swarm.plants import planted
from .swarm.run import run
from .test_world import contents, settled, started

SIZE = 600_000


def under_way(
    files: dict[bytes, bytes], change: Callable[[SimDisk], object], old_receiver: bool = False
) -> tuple[World, Host]:
    """Three hosts. The first sends the files, which a user has changed since their scan."""
    world = World(3, 1, Rules(loss=0.01))
    world.start()
    a, b, _ = world.hosts
    if old_receiver:
        assert b.node is not None
        b.node.ctx.features = Feature(0)
    world.run(3 * SECOND)
    settled(world)
    for path, data in files.items():
        a.disk.write(path, data, 5)
    scanned = a.disk.scan(None)
    change(a.disk)
    world.report(a, scanned)
    return world, a


def abandoned(host: Host) -> int:
    assert host.node is not None
    return host.node.counters["batches_abandoned"]


@pytest.mark.sampled
@pytest.mark.parametrize("old_receiver", [False, True])
@pytest.mark.parametrize("vanishes", [False, True])
def test_the_other_files_arrive(old_receiver: bool, vanishes: bool) -> None:
    rng = Random(0)
    files = {name: rng.randbytes(SIZE) for name in (b"a", b"b", b"c")}
    other = rng.randbytes(SIZE)
    world, a = under_way(
        files, lambda disk: disk.delete(b"b") if vanishes else disk.write(b"b", other, 9), old_receiver
    )
    settled(world, 3)
    assert contents(world.hosts[1]).keys() == files.keys() - ({b"b"} if vanishes else set())
    assert abandoned(a) == old_receiver


def test_a_chunk_that_two_files_have_is_read_from_the_one_that_stays() -> None:
    rng = Random(0)
    twin = rng.randbytes(SIZE)
    world, a = under_way({b"a": twin, b"b": twin, b"c": rng.randbytes(SIZE)}, lambda disk: disk.delete(b"a"))
    assert a.node is not None
    (batch,) = a.node.outgoing_batches.batches.values()
    settled(world, 3)
    assert batch.withdrawn == {TreePath(b"a")}
    assert contents(world.hosts[2])[b"b"] == twin


def test_a_link_waits_for_the_next_version_of_a_withdrawn_file() -> None:
    world = started(2)
    (a, b), rng = world.hosts, Random(0)
    for name in (b"release/a", b"release/b"):
        a.disk.write(name, rng.randbytes(SIZE), 5)
    a.disk.files[TreePath(b"current")] = Node(Kind.LINK, target=b"release")
    scanned = a.disk.scan(None)
    a.disk.write(b"release/a", rng.randbytes(SIZE), 9)
    with patch.object(a.disk, "scan", return_value=Observed(scanned.tree, ())):  # the next scan is slow
        world.report(a, scanned)
        world.run(SECOND)
    assert contents(b).keys() == {b"release/b"} and b"current" not in b.disk.files
    world.report(a, a.disk.scan(None))
    assert world.run(SECOND, lambda: b"current" in b.disk.files)
    assert contents(b) == contents(a)


@pytest.mark.system
def test_a_host_that_was_away_gets_what_it_missed_while_a_log_is_written() -> None:
    """Given a host that was cut off during a change, when a log gets ten lines a second, then it gets the change."""
    world = started(3)
    first, writer, away = world.hosts
    world.segment.partition([first.port, writer.port], [away.port])
    world.run(5 * SECOND)
    world.write(first, b"missed", b"while it was away")
    world.run(2 * SECOND)
    world.segment.heal()

    def write_line() -> None:
        world.write(writer, b"log", b"%d" % world.now)
        world.at(world.now + 100 * MS, write_line)

    write_line()
    assert world.run(10 * SECOND, lambda: b"missed" in contents(away))


@pytest.mark.seeds(deep=20)
def test_the_copies_of_a_busy_file_stay_recent(seed: int) -> None:
    assert run(make_busy(seed)).fault is None


@pytest.mark.deep
@pytest.mark.slow
@pytest.mark.parametrize(("bug", "promise"), [("keep-no-bytes", "starved"), ("give-up-batches", "given up")])
def test_the_judge_finds_a_planted_bug(bug: str, promise: str) -> None:
    with planted(bug):
        assert run(make_busy(0)).promise == promise
