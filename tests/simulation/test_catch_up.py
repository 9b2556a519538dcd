"""A comparison for a catch-up ends, whatever the sizes of the two hosts' directories, and is not repeated endlessly."""

from __future__ import annotations

from random import Random

import pytest

from l2sync.modtree import tree_path
from l2sync.node.order.catch_up_responder import CatchUpResponder
from tests.rig.world import SECOND

from .test_world import settled, started


@pytest.mark.system
@pytest.mark.parametrize(("at_origin", "behind"), [(1, 40), (40, 600)])
def test_a_host_catches_up_with_a_peer_whose_directory_is_smaller(at_origin, behind):
    world = started(2)
    origin, other = world.hosts
    for i in range(at_origin):
        world.write(origin, b"dir/shared%d" % i, b"small")
    assert world.run(5 * SECOND, world.same)
    settled(world)
    other.node.outgoing_batches.pacing.limit(10_000)
    for i in range(behind):
        other.disk.write(b"dir/local%d" % i, Random(i).randbytes(20_000), world.now)
    world.touch(other, tree_path(b"dir"))
    world.run(SECOND // 10)
    other.node.ctx.trees["www"].caught_up.missed(world.now)
    world.symlink(origin, b"link", b"dir")
    assert world.run(SECOND // 2, lambda: b"link" in other.disk.files)
    assert b"dir/local0" not in origin.disk.files


@pytest.mark.deep
def test_a_busy_tree_does_not_end_the_back_off(monkeypatch):
    world = started(2)
    origin, other = world.hosts
    settled(world)
    caught_up, compare, begun = other.node.ctx.trees["www"].caught_up, CatchUpResponder.compare, []

    def spoiled(responder, peer, shared, request, now):
        begun.append(request.first)
        caught_up.missed(now)
        compare(responder, peer, shared, request, now)

    with monkeypatch.context() as patch:
        patch.setattr(CatchUpResponder, "compare", spoiled)
        caught_up.missed(world.now)
        world.symlink(origin, b"link", b"log")
        for line in range(100):
            world.write(origin, b"log", b"%d" % line)
            world.run(SECOND // 20)
    assert 5 <= sum(begun) <= 15
    assert world.run(2 * SECOND, lambda: b"link" in other.disk.files)
