"""A small change overtakes any transfer."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from l2sync.modtree import tree_path
from l2sync.node.send.batch_composer import BatchComposer
from l2sync.node.send.refused_paths import RefusedPaths
from tests.rig.world import MS, SECOND, World

from .test_world import contents, settled, started

RATE = 8_000_000
LOADS = {"one file": (1, 2_000_000), "several files": (4, 600_000), "many files": (450, 5_000)}


def two_hosts() -> World:
    world = started(2)
    world.write(world.hosts[0], b"media/first", b"a new directory would appear whole")
    assert world.run(30 * SECOND, lambda: world.same() and world.in_sync())
    world.hosts[0].node.outgoing_batches.pacing.limit(RATE // 8)
    return world


def begin_transfer(world: World, files: int, size: int) -> None:
    origin = world.hosts[0]
    origin.node.ctx.settings = replace(
        origin.node.ctx.settings, batch_entries=150, batch_bytes=700_000, push_bytes=100_000
    )
    for i in range(files):
        origin.disk.write(b"media/f%d" % i, Random(i).randbytes(size), world.now)
    world.touch(origin, tree_path(b"media"))


def small_change_takes(world: World, writer: int) -> int:
    begin = world.now
    world.write(world.hosts[writer], b"media/note", b"hello")
    assert world.run(30 * SECOND, lambda: all(b"media/note" in host.disk.files for host in world.hosts))
    return world.now - begin


@pytest.mark.sampled
@pytest.mark.slow
@pytest.mark.parametrize("writer", [0, 1], ids=["same host", "other host"])
@pytest.mark.parametrize("load", LOADS)
def test_five_bytes_overtake_a_transfer(load: str, writer: int) -> None:
    world = two_hosts()
    begin_transfer(world, *LOADS[load])
    world.run(200 * MS)
    assert small_change_takes(world, writer) < 100 * MS
    assert len(contents(world.hosts[1])) <= LOADS[load][0] + 1, "the transfer is still under way"


@pytest.mark.slow
def test_a_version_that_follows_one_without_a_lock_overtakes_the_transfer_too() -> None:
    world = two_hosts()
    origin, other = world.hosts
    begin_transfer(world, *LOADS["many files"])
    world.run(200 * MS)
    world.segment.partition([other.port])
    for content in (b"first", b"second"):
        world.write(origin, b"media/note", content)
        world.run(10 * MS)
    assert b"media/note" in origin.node.trees["www"].unsent.urgent
    world.segment.heal()
    assert world.run(SECOND, lambda: contents(other).get(b"media/note") == b"second")
    assert len(contents(other)) < 450, "the transfer is still under way"


@pytest.mark.deep
def test_the_transfer_loses_little_to_small_changes() -> None:
    def transfer_takes(changes: int) -> int:
        world = two_hosts()
        begin = world.now
        begin_transfer(world, 1, 2_000_000)
        for change in range(changes):
            world.run(150 * MS)
            world.write(world.hosts[0], b"note", b"%d" % change)
        assert world.run(30 * SECOND, lambda: b"media/f0" in world.hosts[1].disk.files)
        return world.now - begin

    assert transfer_takes(10) < 1.05 * transfer_takes(0)


@pytest.mark.deep
def test_a_batch_that_waits_long_for_its_turn_keeps_its_lock() -> None:
    world = two_hosts()
    receiver = world.hosts[1].node.cluster.cluster_state
    receiver.settings = replace(receiver.settings, claim_patience=6 * SECOND)
    world.hosts[0].node.outgoing_batches.pacing.limit(125_000)
    begin_transfer(world, 2, 1_000_000)
    assert world.run(30 * SECOND, lambda: b"media/f1" in world.hosts[1].disk.files)
    settled(world)
    assert not [note for host in world.hosts for note in host.notes if note.level == "warning"]


@pytest.mark.parametrize(("second_lock", "is_sent"), [((7, 1), False), ((7, 2), True)], ids=["same lock", "later lock"])
def test_a_contested_file_is_put_back_for_one_transfer_only(second_lock, is_sent, monkeypatch) -> None:
    """Else it would starve between a peer that keeps sending it and a user who keeps writing other files."""
    world = two_hosts()
    host = world.hosts[0]
    for path in (b"contested", b"other"):
        world.write(host, path, b"x")
    assert world.run(SECOND, world.same)
    (shared,) = host.node.trees.values()
    composer = BatchComposer(host.node.ctx, {}, RefusedPaths(), host.node.outgoing_batches.pacing)

    def next_batch(lock):
        monkeypatch.setattr(host.node.cluster.lock_manager, "sent_by_peers", lambda tree: {b"contested": lock})
        shared.unsent.named |= {b"contested": True, b"other": True}
        return [entry.path for entry in composer.compose(shared, world.now).entries]

    assert next_batch((7, 1)) == [b"other"]
    assert (b"contested" in next_batch(second_lock)) == is_sent
